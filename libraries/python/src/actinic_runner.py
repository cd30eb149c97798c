"""The child process: it creates one object, and calls its methods. `channel.rs` describes the messages.

The socket arrives as standard input, and moves to another descriptor before any code of the user runs.
"""

from __future__ import annotations

import fcntl
import functools
import importlib
import itertools
import linecache
import os
import select
import signal
import socket
import struct
import sys
import threading
import traceback
import types
from collections.abc import Callable
from typing import Any

from actinic_codec import Reader, Writer

MESSAGE_CHARS_MAX = 4_000
TRACEBACK_CHARS_MAX = 12_000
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


def load_class(code: dict[str, Any]) -> Any:
    sys.path[:0] = code["folders"]
    name, source = code["module"], code["source"]
    if source is not None:
        file = f"<source of {code['class']}>"
        # For tracebacks and `inspect`.
        linecache.cache[file] = (len(source), None, source.splitlines(keepends=True), file)
        sys.modules[name] = types.ModuleType(name)
        sys.modules[name].__file__ = file
        exec(compile(source, file, "exec", dont_inherit=True), vars(sys.modules[name]))
    return functools.reduce(getattr, code["class"].split("."), importlib.import_module(name))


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
    while frames and frames.tb_frame.f_globals is globals():
        frames = frames.tb_next
    text = "".join(traceback.format_exception(type(error), error, frames)).rstrip()
    if len(text) > TRACEBACK_CHARS_MAX:
        text = f"{text[: TRACEBACK_CHARS_MAX // 2]}\n...\n{text[-TRACEBACK_CHARS_MAX // 2 :]}"
    try:
        message = str(error)[:MESSAGE_CHARS_MAX]
    except Exception:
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
    def __init__(self) -> None:
        self.channel = Channel()
        self.target: Any = None
        self.is_interruptible = False
        signal.signal(signal.SIGINT, self.on_interrupt)

    def on_interrupt(self, _signal: int, _frame: object) -> None:
        if self.is_interruptible:
            self.is_interruptible = False
            raise KeyboardInterrupt

    def run(self, head_bytes: int) -> Any:
        callee, args = self.channel.load(head_bytes)
        if type(callee) is str:
            return apply(getattr(self.target, callee), args)
        self.target = apply(load_class(callee), args)
        return None

    def answer(self, head_bytes: int) -> int:
        try:
            try:
                self.is_interruptible = True
                return self.channel.store({"Ok": self.run(head_bytes)})
            finally:
                self.is_interruptible = False
        except BaseException as error:
            if self.channel.memory < 0:
                raise
            return self.channel.store({"Err": describe(error)})


def main() -> None:
    runner = Runner()
    runner.channel.notify(0)
    while (head_bytes := runner.channel.wait()) is not None:
        runner.channel.notify(runner.answer(head_bytes))
    # Before the interpreter removes its modules, which a `__del__` may use.
    runner.target = None
