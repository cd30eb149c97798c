"""The object `worker` of a training loop: `from actinic import worker`. The Rust type `PythonLoop` describes it.

Under the trainer, `worker` asks the Rust program of its rank. In a script that runs alone or under `torchrun`, it does the work itself.
"""

from __future__ import annotations

import importlib
import io
import operator
import os
import pathlib
import pickle
import sys
import warnings
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, SupportsFloat

OPERATIONS = {"sum": "Sum", "mean": "Sum", "min": "Min", "max": "Max", "product": "Product"}

# A checkpoint of the trainer begins with its version, a checksum and its step. Then come bytes in MessagePack: a marker, and a length.
CHECKPOINT_VERSION = b"\x01"
CHECKPOINT_HEADER_BYTES = 13
LENGTH_BYTES = {0xC4: 1, 0xC5: 2, 0xC6: 4}


def dump(state: Any) -> bytes:
    if (torch := sys.modules.get("torch")) is None:
        return pickle.dumps(state, pickle.HIGHEST_PROTOCOL)
    file = io.BytesIO()
    torch.save(state, file)
    return file.getvalue()


def load(checkpoint: str | os.PathLike[str] | bytes) -> Any:
    """The state in a checkpoint of a script, of the trainer or of a search's winner. It can run code, so load only what you trust."""
    data = checkpoint if isinstance(checkpoint, bytes) else pathlib.Path(checkpoint).read_bytes()
    if data.startswith(CHECKPOINT_VERSION):
        marker = data[CHECKPOINT_HEADER_BYTES] if len(data) > CHECKPOINT_HEADER_BYTES else None
        if marker not in LENGTH_BYTES:
            raise ValueError("the checkpoint is damaged, or is not from a loop in Python")
        data = data[CHECKPOINT_HEADER_BYTES + 1 + LENGTH_BYTES[marker] :]
    # `torch.save` writes a ZIP archive.
    if data.startswith(b"PK"):
        return importlib.import_module("torch").load(io.BytesIO(data), map_location="cpu", weights_only=False)
    return pickle.loads(data)


def number(name: str, value: Any) -> float:
    try:
        return float(value.item() if hasattr(value, "item") else value)
    except (TypeError, ValueError, RuntimeError):
        raise TypeError(f"the metric {name!r} must be one number, and is {value!r:.100}") from None


def numbers(column: Any, name: str, dtype: Any) -> Any:
    """A matrix with a row for each row of a column of Arrow."""
    types = importlib.import_module("pyarrow").types
    if types.is_list(column.type) or types.is_large_list(column.type) or types.is_fixed_size_list(column.type):
        if column.null_count > 0 or len(column.value_lengths().unique()) > 1:
            raise ValueError(f"the column `{name}` has a null or lists of different lengths")
        return numbers(column.flatten(), name, dtype).reshape(len(column), -1)
    kinds = (types.is_integer, types.is_floating, types.is_decimal, types.is_boolean, types.is_null)
    if not any(is_kind(column.type) for is_kind in kinds):
        raise TypeError(f"the column `{name}` has the type {column.type}, and an array needs numbers")
    if column.null_count > 0 and dtype.kind != "f":
        raise ValueError(f"the column `{name}` has a null, which does not fit {dtype}")
    values = column.to_numpy(zero_copy_only=False)
    converted = values.astype(dtype)
    if dtype.kind != "f" and (converted != values).any():
        raise ValueError(f"the column `{name}` has a value that does not fit {dtype}")
    if dtype.kind == "f" and types.is_integer(column.type):
        exact_max = 2 ** (importlib.import_module("numpy").finfo(dtype).nmant + 1)
        if (abs(converted) > exact_max).any():
            warnings.warn(f"{dtype} rounds the large integers of the column `{name}`; `batch.rows` has them exactly", stacklevel=1)
    return converted.reshape(-1, 1)


class Batch:
    """The rows of one rank in one step. `weight` is their part of the step's rows; with 0, they belong to another rank."""

    def __init__(self, rows: Any, weight: float) -> None:
        self.rows = rows
        self.weight = weight

    def __len__(self) -> int:
        return int(self.rows.num_rows)

    def numpy(self, columns: str | Sequence[str], dtype: Any = "float32") -> Any:
        """These columns as a matrix, in this order. A column of lists gives several. One name gives a vector, unless it has lists."""
        np = importlib.import_module("numpy")
        names = [columns] if isinstance(columns, str) else columns
        for name in names:
            if name not in self.rows.column_names:
                raise KeyError(f"the dataset has no column `{name}`, only {self.rows.column_names}")
        matrix = np.hstack([numbers(self.rows[name].combine_chunks(), name, np.dtype(dtype)) for name in names])
        is_vector = isinstance(columns, str) and self.rows[columns].type.num_fields == 0
        return matrix[:, 0] if is_vector else matrix


class UnderTrainer:
    """Asks the Rust program of this rank."""

    def ask(self, question: Any) -> Any:
        # The processes of a data loader import this module too, but have no runner.
        if (runner := sys.modules.get("actinic_runner")) is None:
            raise RuntimeError("only the process of a rank can use `worker`, and not one that it has started")
        return runner.ask(question)

    def send(self, step: int, metrics: dict[str, float], state: bytes | None) -> None:
        self.ask({"Report": {"step": step, "metrics": metrics, "state": state}})

    def saved_state(self) -> Any:
        return self.ask("Restore")

    def combine(self, operation: str, kind: str, values: Any) -> Any:
        return self.ask({"Allreduce": (operation, {kind: values})})

    def count(self, dataset: str) -> int:
        return int(self.ask({"Rows": dataset}))

    def batch(self, dataset: str, batch: int, seed: int, step: int) -> Batch:
        stream, weight = self.ask({"Batch": ({"dataset": dataset, "batch": batch, "seed": seed}, step)})
        return Batch(importlib.import_module("pyarrow").ipc.open_stream(stream).read_all(), weight)


class Alone:
    """Does the work of the trainer in a script that runs alone, or under `torchrun`."""

    def __init__(self) -> None:
        self.file = os.environ.get("ACTINIC_CHECKPOINT")
        self.has_warned = False
        self.tables: dict[str, Any] = {}
        # For each dataset: the last seed, and its order of the rows.
        self.orders: dict[str, tuple[int, Any]] = {}

    def send(self, step: int, metrics: dict[str, float], state: bytes | None) -> None:
        if Worker.rank == 0:
            print(f"step {step}:", *(f"{name} {value:.6g}" for name, value in metrics.items()), flush=True)
        if state is not None and self.file:
            unfinished = pathlib.Path(f"{self.file}.tmp")
            unfinished.write_bytes(state)
            unfinished.replace(self.file)
        elif state is not None and not self.has_warned:
            self.has_warned = True
            print("actinic: `worker.save` keeps nothing; set ACTINIC_CHECKPOINT to the path of a file", file=sys.stderr)

    def saved_state(self) -> Any:
        return self.file if self.file and os.path.exists(self.file) else None

    def combine(self, operation: str, kind: str, values: Any) -> Any:
        if Worker.size == 1:
            return values if kind == "Float" else values.copy()
        torch = importlib.import_module("torch")
        if not torch.distributed.is_initialized():
            torch.distributed.init_process_group("gloo")
        device = "cuda" if torch.distributed.get_backend() == "nccl" else "cpu"
        tensor = torch.tensor(values, dtype=torch.float64 if kind == "Float" else None, device=device)
        torch.distributed.all_reduce(tensor, getattr(torch.distributed.ReduceOp, operation.upper()))
        return tensor.item() if kind == "Float" else tensor.cpu().numpy()

    def table(self, dataset: str) -> Any:
        if dataset not in self.tables:
            folder = os.environ.get("ACTINIC_DATASETS")
            if not folder or not pathlib.Path(folder, dataset).exists():
                raise RuntimeError(f"set ACTINIC_DATASETS to a folder that has the files of Parquet in `{dataset}`")
            self.tables[dataset] = importlib.import_module("pyarrow.parquet").read_table(pathlib.Path(folder, dataset)).combine_chunks()
        return self.tables[dataset]

    def count(self, dataset: str) -> int:
        return int(self.table(dataset).num_rows)

    def batch(self, dataset: str, batch: int, seed: int, step: int) -> Batch:
        np = importlib.import_module("numpy")
        if self.orders.get(dataset, (None,))[0] != seed:
            self.orders[dataset] = seed, np.random.default_rng(seed).permutation(self.count(dataset))
        of_step = self.orders[dataset][1][step * batch : (step + 1) * batch]
        own = np.array_split(of_step, Worker.size)[Worker.rank]
        return Batch(self.table(dataset).take(own if len(own) else of_step[:1]), len(own) / len(of_step))


backend = UnderTrainer() if "ACTINIC_TRAINER" in os.environ else Alone()


class Epoch:
    """The batches of this rank in one epoch."""

    def __init__(self, dataset: str, batch: int, seed: int, skip: int) -> None:
        if batch < 1 or not 0 <= seed < 2**64 or skip < 0:
            raise ValueError("an epoch needs a batch of at least one row, and no negative `seed` or `skip`")
        self.settings = dataset, batch, seed
        self.steps = range(skip, -(-backend.count(dataset) // batch))

    def __len__(self) -> int:
        return len(self.steps)

    def __iter__(self) -> Iterator[Batch]:
        return (backend.batch(*self.settings, step) for step in self.steps)


def reduce_array(operation: str, value: Any) -> Any:
    array = importlib.import_module("numpy").asarray(value)
    if array.dtype.kind not in "biuf" or array.dtype == "uint64":
        raise TypeError(f"allreduce cannot combine values of the type {array.dtype}")
    kind, dtype = ("I64", "int64") if array.dtype.kind != "f" else ("F32", "float32") if array.itemsize <= 4 else ("F64", "float64")
    return backend.combine(operation, kind, array.astype(dtype, copy=False).reshape(-1)).reshape(array.shape)


class Worker:
    """One rank of a training. All ranks must make the same calls of `allreduce` in the same order."""

    rank = int(os.environ.get("RANK", "0"))
    size = int(os.environ.get("WORLD_SIZE", "1"))

    def epoch(self, dataset: str, batch: int, seed: int = 0, skip: int = 0) -> Epoch:
        """Shuffles a dataset by `seed`, and cuts it into steps of `batch` rows for all ranks together. It omits the first `skip` steps."""
        return Epoch(dataset, operator.index(batch), operator.index(seed), operator.index(skip))

    def report(self, step: int, metrics: Mapping[str, SupportsFloat]) -> None:
        """Sends the metrics of rank 0 to the caller of the trainer. Other ranks may omit the call."""
        self._send(step, metrics, None)

    def save(self, step: int, metrics: Mapping[str, SupportsFloat], state: Any) -> None:
        """As `report`, with a checkpoint. The state has all that the loop needs to continue: its position, model and optimiser."""
        self._send(step, metrics, dump(state) if self.rank == 0 else None)

    def restore(self, default: Any = None) -> Any:
        """The state of the checkpoint from which this group starts, or `default` if the training begins."""
        data = backend.saved_state()
        return default if data is None else load(data)

    def allreduce(self, value: Any, op: str = "sum") -> Any:
        """Returns the combined numbers, arrays or tensors of all ranks, in 32 or 64 bits. `value` does not change."""
        if op not in OPERATIONS:
            raise ValueError(f"allreduce has no operation {op!r}; use one of {', '.join(OPERATIONS)}")
        torch = sys.modules.get("torch")
        if isinstance(value, int | float):
            # An `int` on one rank and a `float` on another are one operation, as with a sum that starts at 0.
            result = backend.combine(OPERATIONS[op], "Float", float(value))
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
        backend.send(operator.index(step), {name: number(name, value) for name, value in metrics.items()}, state)


worker = Worker()
