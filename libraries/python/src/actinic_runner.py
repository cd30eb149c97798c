"""The main thread of the child process: it creates one object, and calls its methods. `channel.rs` describes the messages.

The socket arrives as standard input, and moves to another descriptor before any code of the user runs.
"""

from __future__ import annotations

import contextlib
import fcntl
import functools
import importlib
import os
import select
import signal
import socket
import sys
import threading
from collections.abc import Awaitable, Callable
from typing import Any

from actinic_calls import Calls, apply
from actinic_channel import Channel
from actinic_codec import encode
from actinic_loader import load_callable
from actinic_threads import Threads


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


class Runner(Calls):
    """Answers the requests of the first channel."""

    def __init__(self) -> None:
        connection = socket.socket(fileno=os.dup(0))
        with open(os.devnull, "rb") as nothing:
            os.dup2(nothing.fileno(), 0)
        _, (memory, lifeline, self.control), _, _ = socket.recv_fds(connection, 8, 3)
        os.set_inheritable(lifeline, False)
        os.set_inheritable(self.control, False)
        end_with(lifeline)
        super().__init__(Channel(connection, memory))
        self.threads: Threads | None = None
        self.is_interruptible = False
        self.may_ask = False
        self.asking = threading.Lock()
        signal.signal(signal.SIGINT, self.on_interrupt)

    def on_interrupt(self, _signal: int, _frame: object) -> None:
        if self.is_interruptible or (self.threads and self.threads.take_interruption()):
            self.is_interruptible = False
            raise KeyboardInterrupt

    def set_interruptible(self, is_interruptible: bool) -> None:
        self.is_interruptible = is_interruptible

    @functools.cached_property
    def loop(self) -> Any:
        """One for all calls, since locks and connections belong to their loop."""
        asyncio = importlib.import_module("asyncio")
        loop = asyncio.new_event_loop()
        asyncio.set_event_loop(loop)
        return loop

    def complete(self, result: Any) -> Any:
        if not isinstance(result, Awaitable):
            return result
        asyncio = importlib.import_module("asyncio")
        task = asyncio.ensure_future(result, loop=self.loop)
        try:
            return self.loop.run_until_complete(task)
        finally:
            if task.cancel():
                self.loop.run_until_complete(asyncio.wait([task]))

    def create(self, code: dict[str, Any], args: Any) -> None:
        target = load_callable(code)
        if code["adapter"] is None:
            Calls.target = apply(target, args)
        else:
            Calls.target = importlib.import_module(code["adapter"]).adapt(target, args, apply)
        if type(Calls.target).__name__ == "coroutine":
            Calls.target = self.complete(Calls.target)

    def run(self, code: dict[str, Any], args: Any) -> Any:
        self.may_ask = True
        try:
            return self.complete(apply(load_callable(code), args))
        finally:
            with self.asking:
                self.may_ask = False

    def allow_threads(self) -> None:
        self.threads = Threads(socket.socket(fileno=self.control), self.loop, self.channel.socket)

    def ask(self, question: Any) -> Any:
        with self.asking:
            if not self.may_ask or self.channel.is_in_fork():
                raise RuntimeError("only the process of a `PythonProgram` can ask its Rust program, and only while it runs")
            encoded = encode({"Ask": question})
            # An exception within the exchange would leave the answer unread.
            was_interruptible, self.is_interruptible = self.is_interruptible, False
            try:
                self.channel.send(self.channel.write(encoded))
                if (message := self.channel.receive()) is None:
                    raise SystemExit("the Rust program has ended")
                with contextlib.closing(message):
                    answer = message.read()
            finally:
                self.is_interruptible = was_interruptible
        if "Err" in answer:
            raise RuntimeError(answer["Err"])
        return answer["Ok"]


RUNNERS: list[Runner] = []


def ask(question: Any) -> Any:
    """Returns the answer of the Rust program; see `PythonProgram`."""
    return RUNNERS[0].ask(question)


def on_main_thread(function: Callable[[], Any]) -> Any:
    """Runs a function on the thread that has created the object, and returns its result; see `PythonProcess::call_shared`."""
    threads = RUNNERS[0].threads
    if threads is None or threading.current_thread() is threading.main_thread():
        return function()
    return threads.on_main_thread(function)


def main() -> None:
    runner = Runner()
    RUNNERS.append(runner)
    runner.channel.send(runner.channel.write(encode({"Ok": None})))
    while runner.answer_next():
        if runner.threads:
            runner.threads.serve_until_request()
    # Before the interpreter removes its modules, which a `__del__` may use.
    Calls.target = runner.items = None
