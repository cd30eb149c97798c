"""Moves the columns of a step between NumPy and PyTorch, so that a GPU computes during the copies.

The thread of a call copies between pinned memory and the GPU, on a stream that runs no kernels. The main thread only queues copies within
the GPU. So the user's code never has a tensor that the other stream uses.

Nothing here uses `non_blocking` or `record_stream`. With those, PyTorch calls CUDA when it frees the tensor. After a permanent error, that
aborts the process before it can report the error, and the guilty batch would run again.
"""

from __future__ import annotations

import functools
import importlib
import sys
from typing import Any


def torch() -> Any:
    return importlib.import_module("torch")


def is_tensor(values: Any) -> bool:
    return isinstance(values, getattr(sys.modules.get("torch"), "Tensor", ()))


@functools.cache
def copy_stream(gpu: int) -> Any:
    """One for all batches, since PyTorch reuses memory only within a stream."""
    return torch().cuda.Stream(gpu)


def pinned_like(tensor: Any) -> Any:
    return torch().empty(tensor.shape, dtype=tensor.dtype, device="cpu", pin_memory=True)


def record_event(device: Any) -> Any:
    """An event behind the kernels that this thread has queued."""
    event = torch().cuda.Event(blocking=True)
    event.record(torch().cuda.current_stream(device))
    return event


def upload(array: Any) -> Any:
    """Copies an array to the first GPU, without waiting for its kernels."""
    pinned = pinned_like(torch().from_numpy(array))
    # PyTorch's own copy would start a pool of threads for this thread.
    pinned.numpy()[...] = array
    with torch().cuda.stream(copy_stream(0)):
        return pinned.to("cuda:0")


class Inputs:
    """The arrays of numbers or truth values, as tensors."""

    def __init__(self, arrays: dict[str, Any], has_gpu: bool) -> None:
        convert = upload if has_gpu else torch().from_numpy
        self.tensors = {name: convert(array) for name, array in arrays.items() if array.dtype.kind in "biuf"}
        self.has_gpu = has_gpu
        self.taken: Any = None

    def take(self) -> dict[str, Any]:
        """Runs on the main thread."""
        if not self.has_gpu:
            return self.tensors
        clones = {name: tensor.clone() for name, tensor in self.tensors.items()}
        self.taken = record_event(0)
        return clones

    def wait(self) -> None:
        """After this, the next upload may reuse the memory of the tensors."""
        if self.taken is not None:
            self.taken.synchronize()


class Output:
    """A copy of a tensor, on its device. The constructor runs on the main thread, and does not wait for a GPU."""

    def __init__(self, tensor: Any) -> None:
        tensor = tensor.detach()
        tensor = tensor.dequantize() if tensor.is_quantized else tensor.to_dense()
        dtype = tensor.dtype
        if tensor.is_floating_point() and dtype not in (torch().float16, torch().float32, torch().float64):
            # Arrow has no bf16 and no floats of 8 bits. `float32` holds all their values.
            dtype = torch().float32
        self.tensor = tensor.to(dtype=dtype, copy=True, memory_format=torch().contiguous_format)
        self.computed = record_event(tensor.device) if tensor.is_cuda else None

    def to_numpy(self) -> Any:
        """Waits for the kernels of this tensor, but not for those of the next batch."""
        if self.computed is None:
            return self.tensor.numpy(force=True)
        self.computed.synchronize()
        with torch().cuda.stream(copy_stream(self.tensor.device.index)):
            return pinned_like(self.tensor).copy_(self.tensor).numpy()
