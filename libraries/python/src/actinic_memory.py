"""The buffers of a message from Rust. A small one is copied, and a large one is mapped where it lies in the object store.

A mapping is private: a write changes only this process's copy of the page. Rust *lends* the memory, and keeps it pinned until a later
message returns the number of the loan.
"""

from __future__ import annotations

import collections
import functools
import importlib
import mmap
import os
import select
import threading
import weakref
from collections.abc import Callable
from typing import Any

# The numbers of the loans that have ended.
ENDED: collections.deque[int] = collections.deque()


def transfer(system_call: Callable[[int, list[memoryview], int], int], file: int, data: Any, offset: int) -> None:
    """Repeats `os.preadv` or `os.pwritev`, since one call copies at most 2 GiB."""
    rest = memoryview(data)
    while rest:
        size = system_call(file, [rest], offset)
        if size == 0:
            raise EOFError("the message in shared memory is incomplete")
        rest, offset = rest[size:], offset + size


@functools.cache
def libc() -> Any:
    """Python's own `mmap` keeps a descriptor open for each mapping, so a list of a thousand arrays would use up all descriptors."""
    ctypes = importlib.import_module("ctypes")
    library = ctypes.CDLL(None, use_errno=True)
    library.mmap.argtypes = [ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_int64]
    library.mmap.restype = ctypes.c_ssize_t
    library.munmap.argtypes = [ctypes.c_void_p, ctypes.c_size_t]
    return library


class Loan:
    """Memory that Rust keeps unchanged as long as this object exists."""

    def __init__(self, number: int) -> None:
        self.unmap: Callable[[], Any] | None = None
        self.end = functools.partial(ENDED.append, number)

    def map(self, file: int, offset: int, size: int) -> Any:
        """A writable buffer, which keeps this loan."""
        ctypes = importlib.import_module("ctypes")
        before = offset % mmap.PAGESIZE
        address = libc().mmap(None, before + size, mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_PRIVATE, file, offset - before)
        if address == -1:
            raise MemoryError(f"cannot map {size} bytes of the object store: {os.strerror(ctypes.get_errno())}")
        self.unmap = functools.partial(libc().munmap, address, before + size)
        memory = (ctypes.c_ubyte * size).from_address(address + before)
        memory.loan = self
        FORKS.mapped[id(self)] = self
        return memory

    def __del__(self) -> None:
        if self.unmap:
            self.unmap()
        self.end()


class Forks:
    """Keeps the loans that a fork has inherited, such as a worker of a `DataLoader`, until that fork has ended."""

    def __init__(self) -> None:
        self.mapped: weakref.WeakValueDictionary[int, Loan] = weakref.WeakValueDictionary()
        # By the reading end of a pipe, whose other end only the fork has.
        self.inherited: dict[int, list[Loan]] = {}
        self.writing_end: int | None = None
        self.lock = threading.Lock()
        os.register_at_fork(before=self.before, after_in_parent=self.after_in_parent, after_in_child=self.after_in_child)

    def before(self) -> None:
        self.lock.acquire()
        if loans := [loan for reference in self.mapped.valuerefs() if (loan := reference())]:
            reading_end, self.writing_end = os.pipe()
            self.inherited[reading_end] = loans

    def after_in_parent(self) -> None:
        if self.writing_end is not None:
            os.close(self.writing_end)
        self.after_in_child()

    def after_in_child(self) -> None:
        self.writing_end = None
        self.lock.release()

    def forget_ended(self) -> None:
        with self.lock:
            pipes = select.poll()
            for reading_end in self.inherited:
                pipes.register(reading_end)
            for reading_end, _ in pipes.poll(0):
                del self.inherited[reading_end]
                os.close(reading_end)


FORKS = Forks()


def ended_loans() -> list[int]:
    if FORKS.inherited:
        FORKS.forget_ended()
    numbers = []
    # Other threads take numbers, too.
    try:
        while ENDED:
            numbers.append(ENDED.popleft())
    except IndexError:
        pass
    return numbers


class Buffer:
    """A range of a file. `loan` is 0 if the range must be copied."""

    def __init__(self, file: int, offset: int, size: int, loan: int) -> None:
        self.file = file
        self.offset = offset
        self.size = size
        self.loan = Loan(loan) if loan else None

    def memory(self) -> Any:
        """The contents, as a writable buffer. It can be requested once."""
        loan, self.loan = self.loan, None
        if loan:
            return loan.map(self.file, self.offset, self.size)
        memory = bytearray(self.size)
        transfer(os.preadv, self.file, memory, self.offset)
        return memory
