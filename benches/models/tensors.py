"""The objects of `src/tensors.rs`."""

from __future__ import annotations

import importlib
import sys
from typing import Any

torch: Any = importlib.import_module("torch")


class Weights:
    """Layers of bf16. Each number equals the count of steps."""

    def __init__(self, device: str, layers: int, width: int) -> None:
        self.device = device
        self.layers = {f"layer{index}": torch.zeros(width, width, dtype=torch.bfloat16, device=device) for index in range(layers)}

    def wait(self) -> None:
        if self.device == "cuda":
            torch.cuda.synchronize()

    def step(self, is_in_place: bool = False) -> None:
        for name, layer in self.layers.items():
            self.layers[name] = layer.add_(1) if is_in_place else layer + 1
        self.wait()

    def state_dict(self) -> dict[str, Any]:
        return self.layers

    def load(self, layers: dict[str, Any]) -> None:
        for name, layer in self.layers.items():
            layer.copy_(layers[name])
        self.wait()

    def steps(self) -> list[float]:
        """The distinct numbers, in a sample from all parts of each layer."""
        return sorted({number for layer in self.layers.values() for number in layer[::97, ::89].float().unique().tolist()})

    def devices_of(self, layers: dict[str, Any]) -> list[str]:
        return sorted({layer.device.type for layer in layers.values()})

    def allocated_bytes(self) -> int:
        if self.device == "cuda":
            return int(torch.cuda.memory_allocated())
        return sum(tensor.nbytes for tensors in sys.modules["actinic_device"].HELD.values() for tensor in tensors)

    def look_up(self, token: int) -> float:
        """On a GPU, a token beyond the table is a device-side assert."""
        return float(torch.nn.functional.embedding(torch.tensor([token], device=self.device), self.layers["layer0"]).sum())

    def allocate(self, size: int) -> None:
        torch.empty(size, dtype=torch.uint8, device=self.device)


class Samples:
    """Tensors of each type and layout, which two processes compute alike."""

    def __init__(self, device: str) -> None:
        self.device = device

    def all(self) -> dict[str, Any]:
        torch.manual_seed(1)
        numbers = (torch.rand(600, 1000) * 100).to(self.device)
        names = ["float64", "float32", "float16", "bfloat16", "float8_e4m3fn", "complex64", "int64", "int8", "uint8", "uint16", "bool"]
        model = torch.nn.Sequential(torch.nn.Linear(8, 4), torch.nn.BatchNorm1d(4)).to(self.device, torch.bfloat16)
        return {
            **{name: numbers.to(getattr(torch, name)) for name in names},
            **model.state_dict(),
            "transposed": numbers.T,
            "strided": numbers[3:50:7, ::5],
            "expanded": numbers[0].expand(3, 1000),
            "conjugate": torch.complex(numbers, numbers).conj(),
            "scalar": numbers[0, 0],
            "empty": numbers[:0],
            "with gradient": model[0].weight * 2,
            "parameter": model[0].weight,
            "sparse": torch.eye(50, device=self.device).to_sparse(),
        }

    def small(self) -> Any:
        return torch.tensor([[1.5, -2.0]], dtype=torch.bfloat16, device=self.device), torch.tensor([True, False], device=self.device)

    def differences(self, received: dict[str, Any], device: str) -> list[str]:
        """The names of the tensors that have changed, or are not on `device`."""

        def form(tensor: Any) -> Any:
            dense = tensor.detach().to_dense().resolve_conj().cpu().contiguous()
            return tensor.dtype, tensor.layout, tensor.shape, dense.flatten().view(torch.uint8).numpy().tobytes()

        expected = self.all()
        if list(received) != list(expected):
            return ["the order of the keys"]
        changed = [name for name, tensor in received.items() if form(tensor) != form(expected[name])]
        return changed + [name for name, tensor in received.items() if not tensor.is_sparse and tensor.device.type != device]
