"""Calls that overlap. Each has a channel and a thread; `control.rs` describes the orders that start and interrupt them.

Between its own requests, the main thread runs the event loop of all `async` methods, and the jobs of `on_main_thread`.
"""

from __future__ import annotations

import collections
import functools
import importlib
import select
import signal
import socket
import struct
import threading
from collections.abc import Awaitable, Callable
from typing import Any

import actinic_device
from actinic_calls import Calls
from actinic_channel import Channel

ORDER = struct.Struct("2Q")
OPEN, INTERRUPT, RELEASE = range(3)


def raise_in_thread(thread: int, exception: type[BaseException] | None) -> None:
    """The thread gets the exception when it next runs Python code. `None` withdraws one that has not arrived."""
    ctypes = importlib.import_module("ctypes")
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), exception and ctypes.py_object(exception))


async def outcome_of(result: Awaitable[Any]) -> tuple[Any, BaseException | None]:
    """A task that raises one of these exceptions would end the event loop."""
    try:
        return await result, None
    except (SystemExit, KeyboardInterrupt) as error:
        return None, error


class ThreadCalls(Calls):
    """Answers the requests of a further channel. Rust closes the channel after an interruption, so a late one hits no other call."""

    def __init__(self, channel: Channel, loop: Any) -> None:
        super().__init__(channel)
        self.loop = loop
        self.lock = threading.Lock()
        # What an interruption does at the moment.
        self.on_interrupt: Callable[[], Any] | None = None
        self.was_interrupted = False

    def interrupt(self) -> None:
        with self.lock:
            if self.on_interrupt and not self.was_interrupted:
                self.was_interrupted = True
                self.on_interrupt()

    def set_interruptible(self, is_interruptible: bool) -> None:
        thread = threading.get_ident()
        with self.lock:
            self.on_interrupt = functools.partial(raise_in_thread, thread, KeyboardInterrupt) if is_interruptible else None
        if self.was_interrupted:
            raise_in_thread(thread, None)

    def wait_for(self, future: Any, on_interrupt: Callable[[], Any]) -> Any:
        """A thread that waits runs no Python code, so the interruption goes to the work that it waits for."""
        with self.lock:
            earlier, self.on_interrupt = self.on_interrupt, on_interrupt
        try:
            return future.result()
        finally:
            self.on_interrupt = earlier

    def complete(self, result: Any) -> Any:
        if not isinstance(result, Awaitable):
            return result
        future = importlib.import_module("asyncio").run_coroutine_threadsafe(outcome_of(result), self.loop)
        value, error = self.wait_for(future, future.cancel)
        if error:
            raise error
        return value


class Job:
    """A function that waits for the main thread."""

    def __init__(self, function: Callable[[], Any]) -> None:
        self.function = function
        self.future: Any = importlib.import_module("concurrent.futures").Future()
        self.is_interrupted = False

    def interrupt(self) -> None:
        if not self.future.cancel():
            self.is_interrupted = True
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)


class Threads:
    def __init__(self, control: socket.socket, loop: Any, requests: socket.socket) -> None:
        self.control = control
        self.loop = loop
        self.requests = requests
        self.channels: dict[int, ThreadCalls] = {}
        self.current = threading.local()
        self.jobs: collections.deque[Job] = collections.deque()
        self.running: Job | None = None
        self.has_work = importlib.import_module("asyncio").Event()
        loop.add_reader(requests, self.has_work.set)
        threading.Thread(target=self.follow_orders, name="actinic-control", daemon=True).start()

    def follow_orders(self) -> None:
        while True:
            order, files, _, _ = socket.recv_fds(self.control, ORDER.size, 2)
            if not order:
                return
            kind, number = ORDER.unpack(order)
            if kind == OPEN:
                self.channels[number] = ThreadCalls(Channel(socket.socket(fileno=files[0]), files[1]), self.loop)
                threading.Thread(target=self.serve, args=(number,), name=f"actinic-call-{number}", daemon=True).start()
            elif kind == INTERRUPT and (calls := self.channels.get(number)):
                calls.interrupt()
            elif kind == RELEASE:
                actinic_device.HELD.pop(number, None)

    def serve(self, number: int) -> None:
        calls = self.current.calls = self.channels[number]
        try:
            while calls.answer_next():
                pass
        except ConnectionError:
            # The Rust program has ended, and so does this process.
            pass
        finally:
            del self.channels[number]
            calls.channel.close()

    def on_main_thread(self, function: Callable[[], Any]) -> Any:
        job = Job(function)
        self.jobs.append(job)
        self.loop.call_soon_threadsafe(self.has_work.set)
        calls: ThreadCalls | None = getattr(self.current, "calls", None)
        return calls.wait_for(job.future, job.interrupt) if calls else job.future.result()

    def take_interruption(self) -> bool:
        """Whether a signal is meant for the job that runs now."""
        if self.running is None or not self.running.is_interrupted:
            return False
        self.running = None
        return True

    def run(self, job: Job) -> None:
        try:
            try:
                self.running = job
                if not job.future.set_running_or_notify_cancel():
                    return
                result = job.function()
            finally:
                self.running = None
        except BaseException as error:  # noqa: BLE001 (the waiting thread raises it)
            job.future.set_exception(error)
        else:
            job.future.set_result(result)

    def serve_until_request(self) -> None:
        """Runs on the main thread, until the first channel has a request or has ended."""
        while not select.select([self.requests], [], [], 0)[0]:
            self.loop.run_until_complete(self.has_work.wait())
            self.has_work.clear()
            while self.jobs:
                self.run(self.jobs.popleft())
