"""Reads checkpoints, and writes those of a script that runs without the trainer. `trainer/manifest.rs` describes the formats."""

from __future__ import annotations

import importlib
import io
import json
import os
import pathlib
import pickle
import struct
import zlib
from collections.abc import Callable
from typing import Any

from actinic_snapshot import Snapshot

FORMAT = 2
FORMAT_1_HEADER_BYTES = 13
TRAILER = struct.Struct("<II")
CHUNK_BYTES = 8 << 20
# Bytes in MessagePack begin with a marker, and a length of this size.
LENGTH_BYTES = {0xC4: 1, 0xC5: 2, 0xC6: 4}
DAMAGED = "the checkpoint is damaged, or is not from a loop in Python"

# Returns the bytes with this start and length.
Read = Callable[[int, int], bytes]


class Window(io.RawIOBase):
    """A file with `size` bytes of a source, from `start` on."""

    def __init__(self, source: Read, start: int, size: int) -> None:
        self.source = source
        self.start = start
        self.size = size
        self.position = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self.position = offset + (0, self.position, self.size)[whence]
        return self.position

    def readinto(self, buffer: Any) -> int:
        target = memoryview(buffer).cast("B")[: max(self.size - self.position, 0)]
        for at in range(0, len(target), CHUNK_BYTES):
            chunk = target[at : at + CHUNK_BYTES]
            chunk[:] = self.source(self.start + self.position + at, len(chunk))
        self.position += len(target)
        return len(target)

    def slice(self, start: int, size: int) -> Window:
        if not 0 <= start <= start + size <= self.size:
            raise ValueError(DAMAGED)
        return Window(self.source, self.start + start, size)

    def bytes_at(self, start: int, size: int) -> bytes:
        return self.slice(start, size).read(size) or b""


def window_of(source: pathlib.Path | bytes) -> Window:
    if isinstance(source, bytes):
        return Window(lambda start, size: source[start : start + size], 0, len(source))

    def read(start: int, size: int) -> bytes:
        with source.open("rb") as file:
            if not os.path.samestat(os.fstat(file.fileno()), first):
                raise RuntimeError(f"{source} was replaced while it was read; read it again")
            file.seek(start)
            return file.read(size)

    first = source.stat()
    return Window(read, 0, first.st_size)


class Checkpoint:
    """The parts of a checkpoint, in the order of the ranks. They are read on demand."""

    def __init__(self, encoding: str, per_rank: bool, parts: list[Window]) -> None:
        self.encoding = encoding
        self.per_rank = per_rank
        self.parts = parts

    def state_of(self, rank: int) -> Any:
        if not 0 <= rank < len(self.parts):
            raise IndexError(f"the checkpoint has the states of {len(self.parts)} ranks, and none of rank {rank}")
        if self.encoding == "dcp":
            return importlib.import_module("actinic_dcp").whole_state(self)
        part, start = self.parts[rank], 0
        if self.encoding == "value":
            if (length_bytes := LENGTH_BYTES.get(part.bytes_at(0, 1)[0])) is None:
                raise ValueError(DAMAGED)
            start = 1 + length_bytes
        file = io.BufferedReader(part.slice(start, part.size - start))
        # `torch.save` writes a ZIP archive.
        if file.peek(2).startswith(b"PK"):
            return importlib.import_module("torch").load(file, map_location="cpu", weights_only=False)
        return pickle.load(file)


def manifest_of(file: Window) -> Any:
    """`None` unless the file has the current format."""
    if file.bytes_at(0, 1)[0] != FORMAT:
        return None
    size, checksum = TRAILER.unpack(file.bytes_at(file.size - TRAILER.size, TRAILER.size))
    text = file.bytes_at(file.size - TRAILER.size - size, size)
    if zlib.crc32(text) != checksum:
        raise ValueError(DAMAGED)
    return json.loads(text)


def open_checkpoint(source: pathlib.Path | bytes) -> Checkpoint:
    """Opens a checkpoint of any format, or the bare result of `torch.save` or `pickle`."""
    file = window_of(source)
    if (manifest := manifest_of(file)) is None:
        if file.bytes_at(0, 1) == b"\x01":
            return Checkpoint("value", False, [file.slice(FORMAT_1_HEADER_BYTES, file.size - FORMAT_1_HEADER_BYTES)])
        return Checkpoint("python", False, [file])
    parts, start = [], 1
    for part in manifest["parts"][: len(manifest["parts"]) - len(manifest["files"])]:
        parts.append(file.slice(start, part["bytes"]))
        start += part["bytes"]
    for name in manifest["files"]:
        if isinstance(source, bytes):
            raise ValueError("the checkpoint has parts in other files; pass its path instead of its bytes")  # noqa: TRY004
        parts.append(window_of(source.with_name(name)))
    return Checkpoint(manifest["encoding"], manifest["per_rank"], parts)


def write_part(path: pathlib.Path, snapshot: Snapshot) -> dict[str, int]:
    """Returns the part's entry for the manifest."""
    entry = {"bytes": 0, "checksum": 0}
    with path.open("wb") as file:

        def write(data: Any) -> None:
            entry["bytes"] += file.write(data)
            entry["checksum"] = zlib.crc32(data, entry["checksum"])

        snapshot.write(write)
        file.flush()
        os.fsync(file.fileno())
    return entry


def part_names(path: pathlib.Path) -> list[str]:
    """The files that the checkpoint at `path` needs."""
    manifest = manifest_of(window_of(path)) if path.exists() and path.stat().st_size else None
    return list(manifest["files"]) if manifest else []


def replace(path: pathlib.Path, snapshot: Snapshot) -> None:
    """Replaces the checkpoint at `path` so that a crash leaves the old or the new one. Then it removes the parts of the old one."""
    replaced = part_names(path)
    unfinished = path.with_name(f"{path.name}.tmp")
    write_part(unfinished, snapshot)
    unfinished.replace(path)
    if not replaced:
        return
    # A power cut must not keep the removal and lose the rename.
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)
    for name in replaced:
        path.with_name(name).unlink(missing_ok=True)


def write_per_rank(path: pathlib.Path, step: int, encoding: str, snapshot: Snapshot, rank: int, gather: Callable[[Any], list[Any]]) -> None:
    """Writes the part of each rank beside `path`, and commits them. `gather` returns a value of each rank, to all ranks."""
    # Two sets of names take turns, so the parts of a failed save are overwritten by the next one.
    turn = "b" if f"{path.name}.a0" in part_names(path) else "a"
    entries = gather(write_part(path.with_name(f"{path.name}.{turn}{rank}"), snapshot))
    if rank == 0:
        files = [f"{path.name}.{turn}{other}" for other in range(len(entries))]
        text = json.dumps({"step": step, "encoding": encoding, "per_rank": True, "parts": entries, "files": files}).encode()
        content = bytes([FORMAT]) + text + TRAILER.pack(len(text), zlib.crc32(text))
        replace(path, Snapshot(len(content), lambda write: write(content)))
    gather(None)
