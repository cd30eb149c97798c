"""The `nn.Module` of a policy, on its device. `torch.rs` has the Rust side. Arrays between the two are flat."""

from __future__ import annotations

import functools
import importlib
from collections.abc import Callable, Sequence
from typing import Any

np: Any = importlib.import_module("numpy")
torch: Any = importlib.import_module("torch")


def check_state(name: str, tensor: Any) -> None:
    """A policy stores the `state_dict` as finite numbers of `float32`."""
    if not torch.is_tensor(tensor) or tensor.is_complex() or tensor.dtype == torch.float64:
        raise TypeError(f"`{name}` of the `state_dict` must be a tensor that `float32` can hold")
    numbers = tensor.float()
    if not numbers.isfinite().all() or not torch.equal(numbers.to(tensor.dtype), tensor):
        raise ValueError(f"`{name}` has numbers that are no finite `float32`; register a constant with `persistent=False`")


class Module:
    def __init__(self, construct: Callable[[tuple[int, ...], int], Any]) -> None:
        self.construct = construct

    def create(self, shape: list[int], outputs: int, device: str, seed: int) -> list[tuple[str, list[int]]]:
        """Returns the layout."""
        self.shape = tuple(shape)
        self.output_count = outputs
        self.device = device
        torch.manual_seed(seed)
        module = self.construct(self.shape, outputs)
        if not isinstance(module, torch.nn.Module):
            raise TypeError(f"the network must be an `nn.Module`, not a {type(module).__name__}")
        self.module = module.to(device).eval()
        # This also gives lazy layers their shapes.
        with torch.no_grad():
            self.forward(torch.zeros((2, *self.shape), device=device))
        state = self.module.state_dict()
        for name, tensor in state.items():
            check_state(name, tensor)
        return [(name, list(tensor.shape)) for name, tensor in state.items()]

    def forward(self, features: Any) -> tuple[Any, Any]:
        """The outputs and the values."""
        batch = len(features)
        results = self.module(features)
        is_pair = isinstance(results, (tuple, list)) and len(results) == 2 and all(map(torch.is_tensor, results))
        if not is_pair:
            raise TypeError("`forward` must return two tensors: the outputs and the values")
        outputs, values = results
        if outputs.shape != (batch, self.output_count) or values.shape not in ((batch,), (batch, 1)):
            found = f"{list(outputs.shape)} and {list(values.shape)}"
            raise ValueError(f"`forward` must return the shapes [{batch}, {self.output_count}] and [{batch}], not {found}")
        return outputs.float(), values.float().reshape(batch)

    def to_device(self, *arrays: Any) -> Any:
        """Joins flat arrays of one type. The copy to a GPU starts from pinned memory, so it does not wait for earlier kernels."""
        dtype = getattr(torch, arrays[0].dtype.name)
        joined = torch.empty(sum(map(len, arrays)), dtype=dtype, pin_memory=self.device == "cuda")
        np.concatenate(arrays, out=joined.numpy())
        return joined.to(self.device, non_blocking=True)

    def to_host(self, tensors: Sequence[Any]) -> Any:
        """Joins tensors into a flat array of `float32`, with one wait for the device."""
        joined = torch.cat([tensor.detach().reshape(-1).float() for tensor in tensors]).to("cpu", non_blocking=True)
        if self.device == "cuda":
            torch.cuda.current_stream().synchronize()
        return joined.numpy()

    def fill(self, tensors: Sequence[Any], array: Any) -> None:
        """The inverse of `to_host`."""
        parts = self.to_device(array).split([tensor.numel() for tensor in tensors])
        for tensor, part in zip(tensors, parts, strict=True):
            tensor.detach().copy_(part.view(tensor.shape))

    def parameters(self) -> Any:
        return self.to_host(list(self.module.state_dict().values()))

    def set_parameters(self, array: Any) -> None:
        self.fill(list(self.module.state_dict().values()), array)

    def outputs(self, features: Any) -> Any:
        with torch.no_grad():
            outputs, _ = self.forward(self.to_device(features).view(-1, *self.shape))
        return self.to_host([outputs])


def constructor(target: Any, args: Any, apply: Callable[[Any, Any], Any]) -> Callable[[tuple[int, ...], int], Any]:
    return lambda shape, outputs: apply(functools.partial(target, shape, outputs), args)


def adapt(target: Any, args: Any, apply: Callable[[Any, Any], Any]) -> Module:
    return Module(constructor(target, args, apply))
