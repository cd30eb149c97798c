"""The child process: it creates one object, and calls its methods. `channel.rs` describes the messages.

The socket arrives as standard input, and moves to another descriptor before any code of the user runs.
"""

from __future__ import annotations

import fcntl
import functools
import importlib
import itertools
import os
import select
import signal
import socket
import struct
import sys
import threading
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any

from actinic_codec import Reader, Writer

MESSAGE_CHARS_MAX = 4_000
TRACEBACK_CHARS_MAX = 12_000
# A traceback begins after the frames of these modules.
HIDDEN_FRAMES = ("actinic_runner", "asyncio.", "importlib", "runpy")
NUMBER = struct.Struct("Q")


def end_with(lifeline: int) -> None:
    """Kills this process group when the other end of the pipe is closed."""

    def kill_at_end(timeout: float | None) -> None:
        if select.select([lifeline], [], [], timeout)[0]:
            os.killpg(0, signal.SIGKILL)

    if sys.platform == "linux":
        fcntl.fcntl(lifeline, fcntl.F_SETOWN, -os.getpgrp())
        fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)
        kill_at_end(0)
    else:
        threading.Thread(target=kill_at_end, args=(None,), daemon=True).start()


class Channel:
    def __init__(self) -> None:
        self.socket = socket.socket(fileno=os.dup(0))
        with open(os.devnull, "rb") as nothing:
            os.dup2(nothing.fileno(), 0)
        _, (self.memory, lifeline), _, _ = socket.recv_fds(self.socket, 1, 2)
        os.set_inheritable(self.memory, False)
        os.set_inheritable(lifeline, False)
        end_with(lifeline)
        os.register_at_fork(after_in_child=self.leave)

    def leave(self) -> None:
        """A fork that returns from a call must not answer it."""
        self.socket.close()
        self.memory = -1

    def wait(self) -> int | None:
        """The size of the next request's head, or `None` at the end."""
        size = self.socket.recv(NUMBER.size)
        return int(NUMBER.unpack(size)[0]) if size else None

    def notify(self, head_bytes: int) -> None:
        self.socket.sendall(NUMBER.pack(head_bytes))

    def copy(self, transfer: Callable[[int, list[memoryview], int], int], data: Any, offset: int) -> None:
        """One system call copies at most 2 GiB."""
        rest = memoryview(data)
        while rest:
            size = transfer(self.memory, [rest], offset)
            if size == 0:
                raise EOFError("the message in shared memory is incomplete")
            rest, offset = rest[size:], offset + size

    def load(self, head_bytes: int) -> Any:
        head = bytearray(head_bytes)
        self.copy(os.preadv, head, 0)
        (count,) = NUMBER.unpack_from(head)
        sizes = struct.unpack_from(f"{count}Q", head, NUMBER.size)
        offsets = list(itertools.accumulate(sizes, initial=head_bytes))
        meta = bytes(head[NUMBER.size * (1 + count) :])
        return Reader(meta, sizes, lambda index, target: self.copy(os.preadv, target, offsets[index])).read()

    def store(self, value: Any) -> int:
        """Returns the size of the head."""
        writer = Writer()
        writer.write(value, -1)
        count = len(writer.buffers)
        head = struct.pack(f"{1 + count}Q", count, *map(len, writer.buffers)) + writer.meta
        offset = 0
        for data in (head, *writer.buffers):
            self.copy(os.pwritev, data, offset)
            offset += len(data)
        return len(head)


def store_modules(modules: dict[str, str]) -> str:
    """Writes the sources into a folder that is named by their content, so that processes with equal sources share it."""
    import hashlib
    import tempfile

    try:
        temporary = tempfile.gettempdir()
    except FileNotFoundError:
        temporary = "/dev/shm"
    own = os.path.join(temporary, f"actinic-python-{os.geteuid()}")
    os.makedirs(own, mode=0o700, exist_ok=True)
    if (found := os.lstat(own)).st_uid != os.geteuid() or found.st_mode & 0o077:
        # Another user could replace the sources there.
        own = tempfile.mkdtemp(prefix="actinic-python-", dir=temporary)
    folder = os.path.join(own, hashlib.sha256(repr(sorted(modules.items())).encode()).hexdigest()[:32])
    os.makedirs(folder, exist_ok=True)
    for name, source in modules.items():
        if not name.isidentifier():
            raise ValueError(f"{name!r} cannot be the name of a module; use letters, digits and `_`")
        # Always, so that a cleaner of old files leaves it.
        descriptor, unfinished = tempfile.mkstemp(dir=folder)
        with open(descriptor, "wb") as file:
            file.write(source.encode())
        os.replace(unfinished, os.path.join(folder, f"{name}.py"))
    return folder


def load_callable(code: dict[str, Any]) -> Any:
    sys.path[:0] = code["folders"]
    modules = code["modules"] | ({} if code["source"] is None else {code["module"]: code["source"]})
    if modules:
        sys.path.insert(0, store_modules(modules))
        # For the interpreters that this one starts.
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [sys.path[0], os.environ.get("PYTHONPATH")]))
    if code["class"] == "__main__":
        return functools.partial(run_as_main, code["module"])
    return functools.reduce(getattr, code["class"].split("."), importlib.import_module(code["module"]))


def switch_off(names: list[str]) -> None:
    """Passes `--no-NAME` to each parser of `argparse` that has this option. Another parser would refuse it."""
    parser_class = importlib.import_module("argparse").ArgumentParser
    parse = parser_class.parse_known_args

    def parse_with_negations(parser: Any, args: Any = None, namespace: Any = None) -> Any:
        options = parser._option_string_actions
        negations = [f"--no-{name}" for name in names if f"--no-{name}" in options]
        for name in names:
            if f"--no-{name}" not in negations and parser.get_default(name.replace("-", "_")) is True:
                print(f"actinic: `{name}` is false, but stays true, since the script has no option --no-{name}", file=sys.stderr)
        return parse(parser, [*negations, *(sys.argv[1:] if args is None else args)], namespace)

    parser_class.parse_known_args = parse_with_negations


def run_as_main(module: str, /, *arguments: Any, **options: Any) -> None:
    """As `python -m`. The options become a command line for `argparse`."""
    sys.argv[1:] = map(str, arguments)
    for name, value in options.items():
        if value is True or isinstance(value, list):
            sys.argv += [f"--{name}", *map(str, [] if value is True else value)]
        elif value is not False and value is not None:
            # With a space, `-1e-05` would be another option.
            sys.argv.append(f"--{name}={value}")
    if names := [name for name, value in options.items() if value is False]:
        switch_off(names)
    try:
        importlib.import_module("runpy").run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as end:
        if end.code:
            raise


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
    }


def printable(text: str) -> str:
    return text.encode(errors="backslashreplace").decode()


class Runner:
    """Each public method carries out the request with its name."""

    def __init__(self) -> None:
        self.channel = Channel()
        self.target: Any = None
        self.items: Any = None
        self.is_interruptible = False
        self.may_ask = False
        self.asking = threading.Lock()
        signal.signal(signal.SIGINT, self._on_interrupt)

    def _on_interrupt(self, _signal: int, _frame: object) -> None:
        if self.is_interruptible:
            self.is_interruptible = False
            raise KeyboardInterrupt

    @functools.cached_property
    def _loop(self) -> Any:
        """One for all calls, since locks and connections belong to their loop."""
        asyncio = importlib.import_module("asyncio")
        loop = asyncio.new_event_loop()
        asyncio.set_event_loop(loop)
        return loop

    def _complete(self, result: Any) -> Any:
        if not isinstance(result, Awaitable):
            return result
        asyncio = importlib.import_module("asyncio")
        task = asyncio.ensure_future(result, loop=self._loop)
        try:
            return self._loop.run_until_complete(task)
        finally:
            if task.cancel():
                self._loop.run_until_complete(asyncio.wait([task]))

    def create(self, code: dict[str, Any], args: Any) -> None:
        target = load_callable(code)
        if code["adapter"] is None:
            self.target = apply(target, args)
        else:
            self.target = importlib.import_module(code["adapter"]).adapt(target, args, apply)
        if type(self.target).__name__ == "coroutine":
            self.target = self._complete(self.target)

    def run(self, code: dict[str, Any], args: Any) -> Any:
        self.may_ask = True
        try:
            return self._complete(apply(load_callable(code), args))
        finally:
            with self.asking:
                self.may_ask = False

    def call(self, method: str, args: Any) -> Any:
        return self._complete(apply(getattr(self.target, method), args))

    def open(self, method: str, args: Any) -> None:
        items = self.call(method, args)
        self.items = aiter(items) if hasattr(items, "__aiter__") else iter(items)

    def next(self) -> list[Any]:
        """A list of the next item, or an empty one at the end."""
        if isinstance(self.items, Iterator):
            return list(itertools.islice(self.items, 1))
        return list(self._complete(next_of(self.items)))

    def close(self) -> None:
        items, self.items = self.items, None
        if close := getattr(items, "aclose", None) or getattr(items, "close", None):
            self._complete(close())

    def _ask(self, question: Any) -> Any:
        with self.asking:
            if not self.may_ask or self.channel.memory < 0:
                raise RuntimeError("only the process of a `PythonProgram` can ask its Rust program, and only while it runs")
            head_bytes = self.channel.store({"Ask": question})
            # An exception within the exchange would leave the answer unread.
            was_interruptible, self.is_interruptible = self.is_interruptible, False
            try:
                self.channel.notify(head_bytes)
                if (answer_bytes := self.channel.wait()) is None:
                    raise SystemExit("the Rust program has ended")
                answer = self.channel.load(answer_bytes)
            finally:
                self.is_interruptible = was_interruptible
        if "Err" in answer:
            raise RuntimeError(answer["Err"])
        return answer["Ok"]

    def _answer(self, head_bytes: int) -> int:
        try:
            try:
                self.is_interruptible = True
                request, *arguments = self.channel.load(head_bytes)
                return self.channel.store({"Ok": getattr(self, request)(*arguments)})
            finally:
                self.is_interruptible = False
        except BaseException as error:
            if self.channel.memory < 0:
                raise
            return self.channel.store({"Err": describe(error)})


async def next_of(items: AsyncIterator[Any]) -> list[Any]:
    try:
        return [await anext(items)]
    except StopAsyncIteration:
        return []


def ask(question: Any) -> Any:
    """Returns the answer of the Rust program; see `PythonProgram`."""
    return RUNNERS[0]._ask(question)


RUNNERS: list[Runner] = []


def main() -> None:
    runner = Runner()
    RUNNERS.append(runner)
    runner.channel.notify(0)
    while (head_bytes := runner.channel.wait()) is not None:
        runner.channel.notify(runner._answer(head_bytes))
    # Before the interpreter removes its modules, which a `__del__` may use.
    runner.target = runner.items = None
