"""Python's end of a channel. `channel.rs` describes the messages."""

from __future__ import annotations

import mmap
import os
import socket
import struct
import weakref
from typing import Any, NamedTuple

from actinic_codec import Reader, Writer
from actinic_memory import Buffer, ended_loans, transfer

NOTICE = struct.Struct("2Q")
COUNTS = struct.Struct("3Q")
ENTRY = struct.Struct("4Q")
FILES_MAX = 16
# From this total size on, the buffers of a message are written into the object store.
STORED_BYTES_MIN = 1 << 20
ALIGNMENT_BYTES = 64
# For what Rust adds to the meta part before it stores the value.
SPARE_BYTES = 4096
IN_CHANNEL, IN_DRAFT = 0, 1

CHANNELS: weakref.WeakSet[Channel] = weakref.WeakSet()


def leave_channels() -> None:
    """A fork that returns from a call must not answer it."""
    for channel in CHANNELS:
        channel.socket.close()
        channel.memory = -1


os.register_at_fork(after_in_child=leave_channels)


class Received:
    """A message from Rust."""

    def __init__(self, meta: bytes, buffers: list[Buffer], files: list[int]) -> None:
        self.meta = meta
        self.buffers = buffers
        self.files = files

    def read(self) -> Any:
        return Reader(self.meta, self.buffers).read()

    def close(self) -> None:
        self.buffers.clear()
        while self.files:
            os.close(self.files.pop())


class Written(NamedTuple):
    """A message whose buffers are in their places. It does not refer to its value."""

    meta: bytearray
    entries: list[bytes]
    head_offset: int


class Channel:
    def __init__(self, connection: socket.socket, memory: int) -> None:
        self.socket = connection
        self.memory = memory
        os.set_inheritable(memory, False)
        connection.set_inheritable(False)
        CHANNELS.add(self)

    def is_in_fork(self) -> bool:
        return self.memory < 0

    def close(self) -> None:
        self.socket.close()
        os.close(self.memory)

    def wait(self) -> tuple[int, int, list[int]] | None:
        """The next notice with its files, or `None` at the end."""
        notice, files, _, _ = socket.recv_fds(self.socket, NOTICE.size, FILES_MAX)
        if not notice:
            return None
        offset, size = NOTICE.unpack(notice)
        return offset, size, files

    def receive(self) -> Received | None:
        """The next message, or `None` at the end."""
        if (notice := self.wait()) is None:
            return None
        offset, size, files = notice
        head = bytearray(size)
        transfer(os.preadv, self.memory, head, offset)
        count, _, _ = COUNTS.unpack_from(head)
        meta_offset = COUNTS.size + count * ENTRY.size
        sources = [self.memory, *files]
        buffers = [Buffer(sources[source], *rest) for source, *rest in ENTRY.iter_unpack(head[COUNTS.size : meta_offset])]
        return Received(bytes(memoryview(head)[meta_offset:]), buffers, files)

    def write(self, writer: Writer) -> Written:
        """Writes the buffers of a message: into the object store if they are large and it has room, and otherwise into the file."""
        if sum(map(len, writer.buffers)) >= STORED_BYTES_MIN and (written := self.write_into_draft(writer)):
            return written
        entries = []
        offset = 0
        for buffer in writer.buffers:
            transfer(os.pwritev, self.memory, buffer.on_host() if hasattr(buffer, "on_host") else buffer, offset)
            entries.append(ENTRY.pack(IN_CHANNEL, offset, len(buffer), 0))
            offset += len(buffer)
        return Written(writer.meta, entries, offset)

    def write_into_draft(self, writer: Writer) -> Written | None:
        offsets = []
        end = len(writer.meta) + SPARE_BYTES
        for buffer in writer.buffers:
            offsets.append(end + -end % ALIGNMENT_BYTES)
            end = offsets[-1] + len(buffer)
        self.send_head(COUNTS.pack(0, 0, end), 0)
        if (notice := self.wait()) is None:
            raise SystemExit("the Rust program has ended")
        start, _, files = notice
        if not files:
            return None
        try:
            for buffer, offset in zip(writer.buffers, offsets):
                write_buffer(files[0], buffer, start + offset)
        finally:
            os.close(files[0])
        entries = [ENTRY.pack(IN_DRAFT, offset, len(buffer), 0) for buffer, offset in zip(writer.buffers, offsets)]
        return Written(writer.meta, entries, 0)

    def send(self, message: Written) -> None:
        """Also returns the loans that have ended. So the caller drops the arguments and the result first."""
        loans = ended_loans()
        counts = COUNTS.pack(len(message.entries), len(loans), 0)
        self.send_head(b"".join([counts, *message.entries, struct.pack(f"{len(loans)}Q", *loans), message.meta]), message.head_offset)

    def send_head(self, head: bytes, offset: int) -> None:
        transfer(os.pwritev, self.memory, head, offset)
        self.socket.sendall(NOTICE.pack(offset, len(head)))


def write_buffer(file: int, buffer: Any, offset: int) -> None:
    """PyTorch copies a tensor straight from its device into a mapping."""
    if not hasattr(buffer, "copy_into"):
        transfer(os.pwritev, file, buffer, offset)
        return
    before = offset % mmap.ALLOCATIONGRANULARITY
    flags = mmap.MAP_SHARED | getattr(mmap, "MAP_POPULATE", 0)
    mapping = mmap.mmap(file, before + len(buffer), flags=flags, offset=offset - before)
    buffer.copy_into(memoryview(mapping)[before:])
