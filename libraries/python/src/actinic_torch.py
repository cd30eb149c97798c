"""The tensors of PyTorch as parts of messages, and the probe of CUDA. PyTorch is imported only when a tensor of it arrives."""

from __future__ import annotations

import importlib
import io
import sys
from typing import Any

# In place of an element type: the bytes are those of `torch.save`.
SAVED = "saved"


def torch() -> Any:
    return importlib.import_module("torch")


def is_of_torch(value: Any) -> bool:
    """The `state_dict` of a quantised layer also contains element types."""
    module = sys.modules.get("torch")
    return isinstance(value, (getattr(module, "Tensor", ()), getattr(module, "dtype", ())))


def is_dense(value: Any) -> bool:
    """Whether the value is described by its type, its shape and its numbers."""
    if not isinstance(value, torch().Tensor):
        return False
    if type(value).__torch_dispatch__ is not torch().Tensor.__torch_dispatch__:
        raise TypeError(f"a {type(value).__qualname__} cannot be sent to Rust; send a plain tensor, such as its `full_tensor()`")
    return bool(value.layout == torch().strided and not value.is_quantized and not value.is_nested)


def type_name(tensor: Any) -> str:
    return str(tensor.dtype).removeprefix("torch.")


class TensorBuffer:
    """The numbers of a dense tensor on any device. They are copied once, when their place is known."""

    def __init__(self, tensor: Any) -> None:
        self.tensor = tensor.detach()

    def __len__(self) -> int:
        return int(self.tensor.nbytes)

    def copy_into(self, memory: Any) -> None:
        torch().frombuffer(memory, dtype=self.tensor.dtype).view(self.tensor.shape).copy_(self.tensor)

    def on_host(self) -> bytearray:
        memory = bytearray(len(self))
        if memory:
            self.copy_into(memory)
        return memory


def save(value: Any) -> bytes:
    file = io.BytesIO()
    torch().save(value.detach() if isinstance(value, torch().Tensor) else value, file)
    return file.getvalue()


def from_memory(name: str, shape: list[int], memory: Any) -> Any:
    """A tensor on the CPU that uses `memory` without a copy."""
    if name == SAVED:
        return torch().load(io.BytesIO(memory), map_location="cpu", weights_only=True)
    dtype = getattr(torch(), name)
    if len(memory) == 0:
        return torch().empty(0, dtype=dtype, device="cpu").view(shape)
    return torch().frombuffer(memory, dtype=dtype).view(shape)


def has_cuda_failed() -> bool:
    """Whether CUDA has had a permanent error, such as a device-side assert. Each later call of CUDA in this process returns that error."""
    cuda = getattr(sys.modules.get("torch"), "cuda", None)
    if cuda is None or not cuda.is_initialized():
        return False
    try:
        # Unlike `synchronize`, this does not wait for a kernel, which could itself wait for another rank.
        cuda.current_stream().query()
    except RuntimeError:
        return True
    return False
