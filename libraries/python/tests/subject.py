"""The objects of the tests."""

import asyncio
import ctypes
import dataclasses
import multiprocessing
import os
import pathlib
import signal
import subprocess
import sys
import threading
import time


@dataclasses.dataclass
class Point:
    x: int
    y: float


def square(number):
    return number * number


class Subject:
    def __init__(self, total=0, note=None):
        if total < 0:
            raise ValueError("the total is negative")
        self.total = total
        self.note = note
        self.kept = []
        self.barriers = {}

    def __del__(self):
        if getattr(self, "note", None):
            pathlib.Path(self.note).write_text("dropped")

    def add(self, amount, times=1):
        self.total += amount * times
        return self.total

    def echo(self, value):
        return value

    def evaluate(self, expression, value=None):
        return eval(expression, globals() | {"self": self, "value": value})

    def keep(self, array):
        array += 1
        self.kept.append(array)
        return self.kept

    def divide(self, by):
        return self.total // by

    def chatter(self):
        print("a line from print")
        os.write(1, b"a line from C\n")
        print("a warning", file=sys.stderr)
        return sys.stdin.read()

    def family(self):
        """The ids of this process, of a program that it starts, and of a fork with all its descriptors."""
        self.helper = subprocess.Popen(["sleep", "600"])
        fork = ctypes.PyDLL(None).fork()
        if fork == 0:
            time.sleep(600)
            os._exit(0)
        return os.getpid(), self.helper.pid, fork

    def crash(self):
        os.kill(os.getpid(), signal.SIGKILL)

    def sleep(self, mark=None):
        if mark:
            pathlib.Path(mark).touch()
        time.sleep(600)

    def hang(self, mark=None):
        """Blocks in C with the interpreter's lock, so no Python code runs any more."""
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        if mark:
            pathlib.Path(mark).touch()
        ctypes.PyDLL(None).sleep(600)

    def crash_once(self, mark):
        if not os.path.exists(mark):
            pathlib.Path(mark).touch()
            self.crash()
        return os.getpid()

    def fill(self, gate):
        """Builds a table on its first use. An interruption would leave it half full."""
        if not self.kept:
            self.kept.append(1)
            pathlib.Path(gate, "began").touch()
            while not os.path.exists(f"{gate}/open"):
                time.sleep(0.01)
            self.kept.append(2)
        return sum(self.kept)

    def eat(self, most):
        while len(self.kept) << 24 < most:
            self.kept.append(b"x" * (1 << 24))
            time.sleep(0.005)

    def squares_in_a_pool(self, count):
        with multiprocessing.get_context("spawn").Pool(1) as pool:
            return pool.map(square, range(count))

    async def add_later(self, amount):
        await asyncio.sleep(0.001)
        return self.add(amount)

    def count(self, end):
        try:
            yield from range(end)
            raise ValueError("no more")
        finally:
            self.total += 100

    async def count_later(self, end):
        for number in range(end):
            yield await self.add_later(number)

    def place_of(self, array):
        """The file and the offset of the array's memory."""
        address = array.ctypes.data
        for line in pathlib.Path("/proc/self/maps").read_text().splitlines():
            addresses, _, offset, *_, file = line.split()
            start, end = (int(number, 16) for number in addresses.split("-"))
            if start <= address < end:
                return file, int(offset, 16) + address - start

    def meet(self, guests):
        return self.barriers.setdefault(guests, threading.Barrier(guests)).wait()

    def meet_twice(self, guests):
        yield self.meet(guests)
        yield self.meet(guests)

    async def meet_later(self, guests):
        arrival = len(self.kept)
        self.kept.append(asyncio.get_running_loop())
        while self.kept.count(asyncio.get_running_loop()) < guests:
            await asyncio.sleep(0.001)
        return arrival

    def is_main_after_a_hop(self):
        def is_main():
            return threading.current_thread() is threading.main_thread()

        return not is_main() and sys.modules["actinic_runner"].on_main_thread(is_main)

    def spin(self, mark=None):
        if mark:
            pathlib.Path(mark).touch()
        while True:
            time.sleep(0.001)

    def sleep_on_main(self, mark=None):
        sys.modules["actinic_runner"].on_main_thread(lambda: self.sleep(mark))

    async def sleep_later(self, mark=None):
        if mark:
            pathlib.Path(mark).touch()
        await asyncio.sleep(600)

    async def exit_later(self):
        sys.exit(3)
