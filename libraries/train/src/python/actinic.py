"""The object `worker` of a training loop: `from actinic import worker`. The Rust type `PythonLoop` describes it.

Under the trainer, `worker` asks the Rust program of its rank. In a script that runs alone or under `torchrun`, it does the work itself.
"""

from __future__ import annotations

import atexit
import fcntl
import functools
import hashlib
import importlib
import operator
import os
import pathlib
import struct
import sys
import tempfile
import threading
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Any, SupportsFloat

import actinic_files
import actinic_snapshot
from actinic_files import Checkpoint, Window
from actinic_snapshot import Snapshot, Staging

OPERATIONS = {"sum": "Sum", "mean": "Sum", "min": "Min", "max": "Max", "product": "Product"}

# As in `trainer/part.rs`: `save` waits for the commit of a state up to this size.
SMALL_BYTES_MAX = 1 << 20
# The statistics of batch normalisation differ between the ranks, and PyTorch itself replaces them with those of rank 0.
OWN_STATISTICS = ("running_mean", "running_var")
OUTLINE_NUMBERS = 16
# The head of a frame; see `pipe.rs`.
FRAME = struct.Struct("q")
# The most that Linux allows by default.
PIPE_BYTES = 1 << 20


def load(checkpoint: str | os.PathLike[str] | bytes, rank: int = 0) -> Any:
    """The state in a checkpoint of a script, of the trainer or of a search's winner. It can run code, so load only what you trust."""
    return actinic_files.open_checkpoint(checkpoint if isinstance(checkpoint, bytes) else pathlib.Path(checkpoint)).state_of(rank)


def number(name: str, value: Any) -> float:
    try:
        return float(value.item() if hasattr(value, "item") else value)
    except (TypeError, ValueError, RuntimeError):
        raise TypeError(f"the metric {name!r} must be one number, and is {value!r:.100}") from None


def to_floats(metrics: Mapping[str, SupportsFloat]) -> dict[str, float]:
    return {name: number(name, value) for name, value in metrics.items()}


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
        is_valid = column.is_valid().to_numpy(zero_copy_only=False)
        integers = column.drop_null().to_numpy()
        if (converted[is_valid].astype(integers.dtype) != integers).any():
            raise ValueError(f"the column `{name}` has an integer that {dtype} cannot hold; ask for another `dtype`, or cast the column")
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


def outline(state: Any) -> Any:
    """What ranks with the same state have in common. An array counts by a few of its numbers, so no large copy is needed."""
    if isinstance(state, Mapping):
        return sorted((repr(key), repr(outline(value))) for key, value in state.items() if not str(key).endswith(OWN_STATISTICS))
    if isinstance(state, list | tuple):
        return [outline(item) for item in state]
    if isinstance(state, bool | int | float | str | bytes):
        return state
    with suppress(AttributeError, TypeError, RuntimeError, NotImplementedError):
        flat = state.reshape(-1)
        return tuple(state.shape), flat[:: len(flat) // OUTLINE_NUMBERS + 1].tolist()
    return type(state).__name__


def send_through(descriptor: int, snapshot: Snapshot) -> None:
    """Writes a snapshot to the pipe of the rank. If the rank closes the pipe, it reports the reason itself."""

    def send(*pieces: Any) -> None:
        # Without a buffer, a fork of the script has nothing that it could write again.
        for piece in pieces:
            rest = memoryview(piece)
            while rest:
                rest = rest[os.write(descriptor, rest) :]

    try:
        snapshot.write(lambda data: send(FRAME.pack(len(data)), data) if len(data) else None)
        send(FRAME.pack(0))
    except Exception:  # noqa: BLE001 (the rank must not wait for the rest)
        text = traceback.format_exc().encode(errors="backslashreplace")
        with suppress(BrokenPipeError):
            send(FRAME.pack(-len(text)), text)
    finally:
        os.close(descriptor)


def temporary_folder() -> tempfile.TemporaryDirectory[str]:
    try:
        return tempfile.TemporaryDirectory(prefix="actinic-")
    except FileNotFoundError:
        # A container can have a read-only file system.
        return tempfile.TemporaryDirectory(prefix="actinic-", dir="/dev/shm")


class UnderTrainer:
    """Asks the Rust program of this rank."""

    def ask(self, question: Any) -> Any:
        # The processes of a data loader import this module too, but have no runner.
        if (runner := sys.modules.get("actinic_runner")) is None:
            raise RuntimeError("only the process of a rank can use `worker`, and not one that it has started")
        return runner.ask(question)

    def report(self, step: int, metrics: dict[str, float]) -> None:
        self.ask({"Report": {"step": step, "metrics": metrics}})

    def save(self, step: int, metrics: dict[str, float], encoding: str, per_rank: bool, snapshot: Snapshot) -> None:
        with temporary_folder() as folder:
            path = os.path.join(folder, "state")
            os.mkfifo(path)
            # Opening one end of a pipe blocks until the other end is open, so this process has both for a moment.
            with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb"), open(path, "wb") as pipe:
                with suppress(AttributeError, OSError):
                    fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
                self.ask({"Save": {"step": step, "metrics": metrics, "kind": {"encoding": encoding, "per_rank": per_rank}, "pipe": path}})
                descriptor = os.dup(pipe.fileno())
        threading.Thread(target=send_through, args=(descriptor, snapshot), name="actinic-checkpoint").start()

    def wait_for_save(self) -> None:
        self.ask("WaitForSave")

    def read(self, rank: int, start: int, size: int) -> Any:
        return self.ask({"Read": {"rank": rank, "start": start, "len": size}})

    def checkpoint(self) -> Checkpoint | None:
        if (manifest := self.ask("Manifest")) is None:
            return None
        parts = [Window(functools.partial(self.read, rank), 0, part["bytes"]) for rank, part in enumerate(manifest["parts"])]
        return Checkpoint(manifest["encoding"], manifest["per_rank"], parts)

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
        self.file = pathlib.Path(file).absolute() if (file := os.environ.get("ACTINIC_CHECKPOINT")) else None
        self.writer = ThreadPoolExecutor(1, "actinic-checkpoint")
        self.writing: Future[None] | None = None
        atexit.register(self.check_last_save, os.getpid())
        self.has_warned = False
        self.tables: dict[str, Any] = {}
        # For each dataset: the last seed, and its order of the rows.
        self.orders: dict[str, tuple[int, Any]] = {}

    def report(self, step: int, metrics: dict[str, float]) -> None:
        if Worker.rank == 0:
            print(f"step {step}:", *(f"{name} {value:.6g}" for name, value in metrics.items()), flush=True)

    def save(self, step: int, metrics: dict[str, float], encoding: str, per_rank: bool, snapshot: Snapshot) -> None:
        self.report(step, metrics)
        if self.file and per_rank:
            actinic_files.write_per_rank(self.file, step, encoding, snapshot, Worker.rank, self.gather)
        elif self.file:
            self.writing = self.writer.submit(actinic_files.replace, self.file, snapshot)
        elif Worker.rank == 0 and not self.has_warned:
            self.has_warned = True
            print("actinic: `worker.save` keeps nothing; set ACTINIC_CHECKPOINT to the path of a file", file=sys.stderr)

    def wait_for_save(self) -> None:
        writing, self.writing = self.writing, None
        if writing is not None:
            writing.result()

    def check_last_save(self, process: int) -> None:
        """An exception at the exit would leave the status 0. A fork has no thread that writes."""
        if os.getpid() == process and self.writing is not None and (error := self.writing.exception()):
            print(f"actinic: cannot save the last checkpoint to {self.file}: {error}", file=sys.stderr, flush=True)
            sys.stdout.flush()
            os._exit(1)

    def checkpoint(self) -> Checkpoint | None:
        self.wait_for_save()
        return actinic_files.open_checkpoint(self.file) if self.file and self.file.exists() else None

    def joined_torch(self) -> Any:
        """PyTorch, with a process group."""
        torch = importlib.import_module("torch")
        if not torch.distributed.is_initialized():
            torch.distributed.init_process_group("gloo")
        return torch

    def gather(self, value: Any) -> list[Any]:
        values = [value] * Worker.size
        if Worker.size > 1:
            self.joined_torch().distributed.all_gather_object(values, value)
        return values

    def combine(self, operation: str, kind: str, values: Any) -> Any:
        if Worker.size == 1:
            return values if kind == "Float" else values.copy()
        torch = self.joined_torch()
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

    def __init__(self) -> None:
        self._staging = Staging()
        # `dcp.async_save` saves on a thread of its own.
        self._saving = threading.Lock()

    def epoch(self, dataset: str, batch: int, seed: int = 0, skip: int = 0) -> Epoch:
        """Shuffles a dataset by `seed`, and cuts it into steps of `batch` rows for all ranks together. It omits the first `skip` steps."""
        return Epoch(dataset, operator.index(batch), operator.index(seed), operator.index(skip))

    def report(self, step: int, metrics: Mapping[str, SupportsFloat]) -> None:
        """Sends the metrics of rank 0 to the caller of the trainer. Other ranks may omit the call."""
        backend.report(operator.index(step), to_floats(metrics))

    def save(self, step: int, metrics: Mapping[str, SupportsFloat], state: Any, *, per_rank: bool = False) -> None:
        """As `report`, with a checkpoint. The state has all that the loop needs to continue: its position, model and optimiser.

        The state of rank 0 is saved for all ranks, so the other ranks pass the same state or omit the call. With `per_rank`, or if the
        state has a `DTensor`, each rank saves its own.
        """
        per_rank = per_rank or actinic_snapshot.has_shards(state)
        if not per_rank and self.size > 1 and isinstance(backend, UnderTrainer):
            digest = hashlib.blake2b(repr(outline(state)).encode(), digest_size=4).digest()
            backend.ask({"Compare": {"step": operator.index(step), "hash": int.from_bytes(digest, "little")}})
        if per_rank or self.rank == 0:
            take = functools.partial(actinic_snapshot.take, state, may_have_shards=per_rank or self.size == 1)
            self._save(operator.index(step), to_floats(metrics), "python", per_rank, take)
        else:
            self.report(step, metrics)

    def wait_for_save(self) -> None:
        """Waits until the last state that this rank has saved is committed. A script need not call it before it ends."""
        backend.wait_for_save()

    def restore(self, default: Any = None) -> Any:
        """This rank's state in the checkpoint from which this group starts, or `default` if the training begins."""
        if (checkpoint := backend.checkpoint()) is None:
            return default
        if not checkpoint.per_rank or checkpoint.encoding == "dcp":
            return checkpoint.state_of(0)
        if len(checkpoint.parts) != self.size:
            raise ValueError(
                f"the checkpoint has a state for each of {len(checkpoint.parts)} ranks, and the group has {self.size}; "
                "divide these states with `worker.restore_rank`, or save a sharded model with `worker.storage_writer`"
            )
        return checkpoint.state_of(self.rank)

    @property
    def saved_ranks(self) -> int:
        """The number of ranks that have a state in the checkpoint from which this group starts."""
        checkpoint = backend.checkpoint()
        return 0 if checkpoint is None else len(checkpoint.parts)

    def restore_rank(self, rank: int) -> Any:
        """The state that `rank` has saved in the checkpoint from which this group starts."""
        if (checkpoint := backend.checkpoint()) is None:
            raise IndexError("the group has started without a checkpoint")
        return checkpoint.state_of(operator.index(rank))

    def storage_writer(self, step: int, metrics: Mapping[str, SupportsFloat]) -> Any:
        """For `torch.distributed.checkpoint.save`, which then makes a checkpoint with the shards of all ranks."""
        save = functools.partial(self._save, operator.index(step), to_floats(metrics), "dcp", True)
        return importlib.import_module("actinic_dcp").Writer(save)

    def storage_reader(self) -> Any:
        """For `torch.distributed.checkpoint.load`, in a group of any size. `None` if the training begins."""
        checkpoint = backend.checkpoint()
        return checkpoint and importlib.import_module("actinic_dcp").Reader(checkpoint)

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

    def _save(self, step: int, metrics: dict[str, float], encoding: str, per_rank: bool, take: Callable[[Staging], Snapshot]) -> None:
        with self._saving:
            # The previous snapshot has the same memory.
            backend.wait_for_save()
            snapshot = take(self._staging)
            backend.save(step, metrics, encoding, per_rank, snapshot)
            if not per_rank and snapshot.size <= SMALL_BYTES_MAX:
                backend.wait_for_save()


worker = Worker()
