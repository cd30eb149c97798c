"""The requests that any thread of the child process can answer, and the description of their exceptions."""

from __future__ import annotations

import abc
import itertools
import sys
import traceback
from collections.abc import AsyncIterator, Iterator
from typing import Any, ClassVar

import actinic_device
from actinic_channel import Channel, Received, Written
from actinic_codec import OnDevice, encode
from actinic_torch import has_cuda_failed

MESSAGE_CHARS_MAX = 4_000
TRACEBACK_CHARS_MAX = 12_000
# A traceback begins after the frames of these modules.
HIDDEN_FRAMES = ("actinic_calls", "actinic_loader", "actinic_runner", "actinic_threads", "asyncio.", "concurrent.", "importlib", "runpy")


def apply(function: Any, args: Any) -> Any:
    if args is None:
        return function()
    if type(args) is list:
        return function(*args)
    if type(args) is dict:
        return function(**args)
    raise TypeError("the arguments must be a tuple, a struct or a map; write one argument as `(value,)`")


def describe(error: BaseException) -> dict[str, Any]:
    frames = error.__traceback__
    while frames and frames.tb_frame.f_globals.get("__name__", "").startswith(HIDDEN_FRAMES):
        frames = frames.tb_next
    text = "".join(traceback.format_exception(type(error), error, frames)).rstrip()
    if len(text) > TRACEBACK_CHARS_MAX:
        text = f"{text[: TRACEBACK_CHARS_MAX // 2]}\n...\n{text[-TRACEBACK_CHARS_MAX // 2 :]}"
    try:
        message = str(error)[:MESSAGE_CHARS_MAX]
    except Exception:  # noqa: BLE001 (the code of the user can raise anything)
        message = "(its `__str__` has failed)"
    missing = error.name if isinstance(error, ModuleNotFoundError) else None
    return {
        "class": type(error).__name__,
        "message": printable(message),
        "traceback": printable(text),
        "missing": (printable(missing), printable(sys.executable)) if missing else None,
        "has_cuda_failed": has_cuda_failed(),
    }


def printable(text: str) -> str:
    return text.encode(errors="backslashreplace").decode()


class Calls(abc.ABC):
    """Answers the requests of one channel. A request is the name of a method, and its arguments."""

    # The user's object, which all channels share.
    target: ClassVar[Any] = None

    def __init__(self, channel: Channel) -> None:
        self.channel = channel
        self.items: Any = None

    @abc.abstractmethod
    def complete(self, result: Any) -> Any:
        """Awaits the result if it is awaitable."""

    @abc.abstractmethod
    def set_interruptible(self, is_interruptible: bool) -> None:
        """A request gets at most one `KeyboardInterrupt`, and none while it uses the channel."""

    def call(self, method: str, args: Any) -> Any:
        return self.complete(apply(getattr(Calls.target, method), args))

    def hold(self, method: str, args: Any, key: int) -> OnDevice:
        return OnDevice(key, self.call(method, args))

    def fetch(self, place: dict[str, Any]) -> list[Any] | None:
        return actinic_device.held(place)

    def open(self, method: str, args: Any) -> None:
        items = self.call(method, args)
        self.items = aiter(items) if hasattr(items, "__aiter__") else iter(items)

    def next(self) -> list[Any]:
        """A list of the next item, or an empty one at the end."""
        if isinstance(self.items, Iterator):
            return list(itertools.islice(self.items, 1))
        return list(self.complete(next_of(self.items)))

    def close(self) -> None:
        items, self.items = self.items, None
        if close := getattr(items, "aclose", None) or getattr(items, "close", None):
            self.complete(close())

    def answer_next(self) -> bool:
        """Waits for a request, and answers it. `False` at the end of the channel."""
        if (message := self.channel.receive()) is None:
            return False
        self.channel.send(self.answer(message))
        return True

    def answer(self, message: Received) -> Written:
        try:
            try:
                self.set_interruptible(True)
                request, *arguments = message.read()
                message.close()
                result = encode({"Ok": getattr(self, request)(*arguments)})
            finally:
                self.set_interruptible(False)
            return self.channel.write(result)
        except actinic_device.Unreachable:
            return self.channel.write(encode("Unreachable"))
        except BaseException as error:
            if self.channel.is_in_fork():
                raise
            return self.channel.write(encode({"Err": describe(error)}))
        finally:
            message.close()


async def next_of(items: AsyncIterator[Any]) -> list[Any]:
    try:
        return [await anext(items)]
    except StopAsyncIteration:
        return []
