"""Tensors that stay on their devices. `kept.rs` describes their life.

The *holder* copies the tensors of a result into one block of memory for each device, so that later changes of a model do not change the
result. A *place* describes the blocks. A reader on the same machine maps a block by CUDA's IPC, copies its tensors within the GPU, and
unmaps it. So a reader never depends on the holder after its call has begun.

The calls of CUDA's driver replace those of `torch.multiprocessing`, whose count of readers never reaches zero if a reader is killed.
"""

from __future__ import annotations

import functools
import importlib
import math
import os
from typing import Any

from actinic_torch import torch, type_name

# The alignment of CUDA's own allocations.
ALIGNMENT_BYTES = 256
HANDLE_BYTES = 64
LAZY_ENABLE_PEER_ACCESS = 1
THIS_PROCESS = os.urandom(16)

# The tensors of the results that this process holds, by the keys that Rust has given them.
HELD: dict[int, list[Any]] = {}


class Unreachable(Exception):
    """The tensors cannot be read where they lie. Rust then fetches them through the object store."""


@functools.cache
def this_machine() -> str:
    with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
        return file.read()


class Driver:
    """CUDA's driver. Each method needs a current context, and raises `Unreachable` for an error."""

    def __init__(self) -> None:
        self.c: Any = importlib.import_module("ctypes")
        self.handle_type: Any = type("Handle", (self.c.Structure,), {"_fields_": [("bytes", self.c.c_ubyte * HANDLE_BYTES)]})
        try:
            self.library = self.c.CDLL("libcuda.so.1")
        except OSError as error:
            raise Unreachable from error

    def call(self, name: str, *arguments: Any) -> None:
        if code := getattr(self.library, name)(*arguments):
            raise Unreachable(f"{name} has returned {code}")

    def export(self, address: int) -> tuple[bytes, int]:
        """The handle of the allocation that contains the address, and the offset within it."""
        base, size, handle = self.c.c_uint64(), self.c.c_size_t(), self.handle_type()
        self.call("cuMemGetAddressRange_v2", self.c.byref(base), self.c.byref(size), self.c.c_uint64(address))
        self.call("cuIpcGetMemHandle", self.c.byref(handle), base)
        return bytes(handle), address - base.value

    def open(self, handle: bytes) -> int:
        base = self.c.c_uint64()
        self.call("cuIpcOpenMemHandle_v2", self.c.byref(base), self.handle_type.from_buffer_copy(handle), LAZY_ENABLE_PEER_ACCESS)
        return int(base.value)

    def copy(self, tensor: Any, address: int, stream: Any) -> None:
        target, source = self.c.c_uint64(tensor.data_ptr()), self.c.c_uint64(address)
        self.call("cuMemcpyDtoDAsync_v2", target, source, self.c.c_size_t(tensor.nbytes), self.c.c_void_p(stream.cuda_stream))

    def close(self, base: int) -> None:
        self.call("cuIpcCloseMemHandle", self.c.c_uint64(base))


@functools.cache
def driver() -> Driver:
    return Driver()


def hold(key: int, tensors: list[Any]) -> dict[str, Any]:
    """Keeps a copy of the tensors, and returns their place."""
    sizes: dict[Any, int] = {}
    offsets = []
    for tensor in tensors:
        offsets.append(sizes.get(tensor.device, 0))
        sizes[tensor.device] = offsets[-1] + math.ceil(tensor.nbytes / ALIGNMENT_BYTES) * ALIGNMENT_BYTES
    blocks = {device: torch().empty(size, dtype=torch().uint8, device=device) for device, size in sizes.items()}
    copies = []
    rows = []
    for tensor, offset in zip(tensors, offsets):
        memory = blocks[tensor.device][offset : offset + tensor.nbytes]
        copies.append(memory.view(tensor.dtype).view(tensor.shape).copy_(tensor.detach()))
        rows.append((str(tensor.device), offset, type_name(tensor), list(tensor.shape)))
    HELD[key] = copies
    exports = {str(device): export(block) for device, block in blocks.items()}
    return {"process": THIS_PROCESS, "key": key, "tensors": rows, "blocks": exports}


def export(block: Any) -> dict[str, Any] | None:
    """Waits until the block is filled. `None` if other processes cannot map it, as with PyTorch's expandable segments."""
    if not block.is_cuda:
        return None
    with torch().cuda.device(block.device):
        torch().cuda.current_stream().synchronize()
        try:
            handle, offset = driver().export(block.data_ptr())
        except Unreachable:
            return None
    return {"machine": this_machine(), "handle": handle, "offset": offset}


def held(place: dict[str, Any]) -> list[Any] | None:
    return HELD.get(place["key"]) if place["process"] == THIS_PROCESS else None


def read(place: dict[str, Any], fetched: list[Any] | None) -> list[Any]:
    """The tensors of a place, as copies that belong to the caller. Those of a GPU arrive on the current GPU, if there is one."""
    rows = place["tensors"]
    if not rows:
        return []
    if (own := held(place)) is not None:
        return [tensor.clone() for tensor in own]
    if fetched is not None:
        has_gpu = any(device.startswith("cuda") for device in place["blocks"]) and is_gpu_available()
        return [tensor.cuda() if has_gpu and device.startswith("cuda") else tensor for tensor, (device, *_) in zip(fetched, rows)]
    return read_by_ipc(rows, place["blocks"])


def is_gpu_available() -> bool:
    try:
        return bool(torch().cuda.is_available())
    except ModuleNotFoundError:
        return False


def read_by_ipc(rows: list[Any], blocks: dict[str, Any]) -> list[Any]:
    if not all(block and block["machine"] == this_machine() for block in blocks.values()) or not is_gpu_available():
        raise Unreachable
    tensors = [torch().empty(shape, dtype=getattr(torch(), name), device="cuda") for _, _, name, shape in rows]
    stream = torch().cuda.current_stream()
    # This also makes the context current on a new thread.
    stream.synchronize()
    for device, block in blocks.items():
        base = driver().open(block["handle"])
        try:
            for tensor, (source, offset, _, _) in zip(tensors, rows):
                if source == device and tensor.nbytes:
                    driver().copy(tensor, base + block["offset"] + offset, stream)
        finally:
            stream.synchronize()
            driver().close(base)
    return tensors
