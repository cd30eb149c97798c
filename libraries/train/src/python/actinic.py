"""The object `worker` of a training loop: `from actinic import worker`. The Rust type `PythonLoop` describes it."""

from __future__ import annotations

import importlib
import io
import operator
import os
import pickle
import sys
from collections.abc import Mapping
from typing import Any, SupportsFloat

OPERATIONS = {"sum": "Sum", "mean": "Sum", "min": "Min", "max": "Max", "product": "Product"}


def ask(question: Any) -> Any:
    """The processes of a data loader import this module too, but have no runner."""
    if (runner := sys.modules.get("actinic_runner")) is None:
        raise RuntimeError("only the process of a rank can use `worker`, and not one that it has started")
    return runner.ask(question)


def dump(state: Any) -> bytes:
    if (torch := sys.modules.get("torch")) is None:
        return pickle.dumps(state, pickle.HIGHEST_PROTOCOL)
    file = io.BytesIO()
    torch.save(state, file)
    return file.getvalue()


def load(data: bytes) -> Any:
    # `torch.save` writes a ZIP archive.
    if data.startswith(b"PK"):
        return importlib.import_module("torch").load(io.BytesIO(data), map_location="cpu", weights_only=False)
    return pickle.loads(data)


def number(name: str, value: Any) -> float:
    try:
        return float(value.item() if hasattr(value, "item") else value)
    except (TypeError, ValueError, RuntimeError):
        raise TypeError(f"the metric {name!r} must be one number, and is {value!r:.100}") from None


def reduce_array(operation: str, value: Any) -> Any:
    array = importlib.import_module("numpy").asarray(value)
    if array.dtype.kind not in "biuf" or array.dtype == "uint64":
        raise TypeError(f"allreduce cannot combine values of the type {array.dtype}")
    kind, dtype = ("I64", "int64") if array.dtype.kind != "f" else ("F32", "float32") if array.itemsize <= 4 else ("F64", "float64")
    return ask({"Allreduce": (operation, {kind: array.astype(dtype, copy=False).reshape(-1)})}).reshape(array.shape)


class Worker:
    """One rank of a training. All ranks must make the same calls of `allreduce` in the same order."""

    rank = int(os.environ["RANK"])
    size = int(os.environ["WORLD_SIZE"])

    def report(self, step: int, metrics: Mapping[str, SupportsFloat]) -> None:
        """Sends the metrics of rank 0 to the caller of the trainer. Other ranks may omit the call."""
        self._send(step, metrics, None)

    def save(self, step: int, metrics: Mapping[str, SupportsFloat], state: Any) -> None:
        """As `report`, with a checkpoint. The state has all that the loop needs to continue: its position, model and optimiser."""
        self._send(step, metrics, dump(state) if self.rank == 0 else None)

    def restore(self, default: Any = None) -> Any:
        """The state of the checkpoint from which this group starts, or `default` if the training begins."""
        data = ask("Restore")
        return default if data is None else load(data)

    def allreduce(self, value: Any, op: str = "sum") -> Any:
        """Returns the combined numbers, arrays or tensors of all ranks, in 32 or 64 bits. `value` does not change."""
        if op not in OPERATIONS:
            raise ValueError(f"allreduce has no operation {op!r}; use one of {', '.join(OPERATIONS)}")
        torch = sys.modules.get("torch")
        if isinstance(value, int | float):
            # An `int` on one rank and a `float` on another are one operation, as with a sum that starts at 0.
            result = ask({"Allreduce": (OPERATIONS[op], {"Float": float(value)})})
            if abs(value) > 2**53 and isinstance(value, int):
                raise OverflowError("allreduce cannot keep an `int` of this size exact; pass an array of int64")
            result = int(result) if isinstance(value, int) and result.is_integer() else result
        elif torch is not None and isinstance(value, torch.Tensor):
            own = value.detach().cpu()
            own = own.float() if own.dtype == torch.bfloat16 else own
            result = torch.from_numpy(reduce_array(OPERATIONS[op], own.numpy())).to(value.device)
        else:
            result = reduce_array(OPERATIONS[op], value)
        return result / self.size if op == "mean" else result

    def _send(self, step: int, metrics: Mapping[str, SupportsFloat], state: bytes | None) -> None:
        numbers = {name: number(name, value) for name, value in metrics.items()}
        ask({"Report": {"step": operator.index(step), "metrics": numbers, "state": state}})


worker = Worker()
