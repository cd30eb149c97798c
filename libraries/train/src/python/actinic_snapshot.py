"""Snapshots: copies of a state that later steps cannot change, and that another thread writes."""

from __future__ import annotations

import ctypes
import io
import pickle
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

# The classes of which each rank has only a shard, by their modules.
SHARDED_CLASSES = {"torch.distributed.tensor": "DTensor", "torch.distributed._shard.sharded_tensor": "ShardedTensor"}

Write = Callable[[Any], object]


@dataclass
class Snapshot:
    size: int
    # Passes the bytes of the part to its argument, piece by piece.
    write: Callable[[Write], object]


def memory_of(buffer: Any) -> memoryview:
    """The bytes of a contiguous tensor on the CPU. The view is valid only while the tensor lives."""
    return memoryview((ctypes.c_ubyte * buffer.nbytes).from_address(buffer.data_ptr()) if buffer.nbytes else bytearray()).cast("B")


def sharded_classes() -> tuple[type, ...]:
    return tuple(getattr(sys.modules[module], name) for module, name in SHARDED_CLASSES.items() if module in sys.modules)


def has_shards(state: Any) -> bool:
    """Whether the state has a sharded tensor, within any depth of mappings, lists and tuples."""
    classes = sharded_classes()
    pending, seen = [state], set()
    while classes and pending:
        value = pending.pop()
        if isinstance(value, classes):
            return True
        if isinstance(value, Mapping | list | tuple) and id(value) not in seen:
            seen.add(id(value))
            pending.extend(value.values() if isinstance(value, Mapping) else value)
    return False


class Staging:
    """The memory for copies of tensors. It is reused, since allocating it, and above all pinning it, takes longer than the copy."""

    def __init__(self) -> None:
        self.buffers: dict[tuple[int, bool], list[Any]] = {}

    def copy(self, tensors: Sequence[Any]) -> list[Any]:
        """The elements of each tensor, as a vector of bytes on the CPU. The next call overwrites them."""
        torch = sys.modules["torch"]
        unused, self.buffers = self.buffers, {}
        copies = []
        # Only in this mode can a buffer be changed, whatever the script's mode was at its allocation.
        with torch.inference_mode():
            for tensor in tensors:
                size, is_pinned = key = tensor.nbytes, tensor.is_cuda
                buffer = unused[key].pop() if unused.get(key) else torch.empty(size, dtype=torch.uint8, device="cpu", pin_memory=is_pinned)
                self.buffers.setdefault(key, []).append(buffer)
                buffer.view(tensor.dtype).view(tensor.shape).copy_(tensor, non_blocking=is_pinned)
                copies.append(buffer)
        for device in {tensor.device for tensor in tensors if tensor.is_cuda}:
            torch.cuda.current_stream(device).synchronize()
        return copies


class TorchPickler(pickle.Pickler):
    """Pickles a state in the form that `torch.load` reads, and collects the storages of its tensors."""

    def __init__(self, state: Any, protocol: int) -> None:
        self.file = io.BytesIO()
        super().__init__(self.file, protocol)
        self.torch = sys.modules["torch"]
        self.sharded_classes = sharded_classes()
        self.has_shards = False
        # By their identity: the number of the record, the type of the elements, and the storage.
        self.storages: dict[int, tuple[int, Any, Any]] = {}
        self.dump(state)

    def persistent_id(self, value: Any) -> Any:
        torch = self.torch
        if isinstance(value, torch.storage.TypedStorage):
            storage, dtype, kind = value._untyped_storage, value.dtype, getattr(torch, value._pickle_storage_type())
        elif isinstance(value, torch.UntypedStorage):
            storage, dtype, kind = value, torch.uint8, torch.UntypedStorage
        else:
            self.has_shards = self.has_shards or isinstance(value, self.sharded_classes)
            return None
        number, first_dtype, _ = self.storages.setdefault(storage._cdata, (len(self.storages), dtype, storage))
        if dtype != first_dtype and storage.nbytes() > 0:
            raise ValueError(f"the state has the same memory as {first_dtype} and as {dtype}; clone one of these tensors")
        return "storage", kind, str(number), torch.serialization.location_tag(storage), storage.nbytes() // dtype.itemsize


class Sink:
    """The file for PyTorch's writer. That writer can abort the process at an exception, so the first one is only kept."""

    def __init__(self, write: Write) -> None:
        self.target = write
        self.error: OSError | None = None

    def write(self, data: Any) -> None:
        try:
            if self.error is None:
                self.target(data)
        except OSError as error:
            self.error = error


def take(state: Any, staging: Staging, may_have_shards: bool) -> Snapshot:
    """A snapshot in the format of `torch.save`, or in that of `pickle` if the script does not use PyTorch."""
    if (torch := sys.modules.get("torch")) is None:
        data = pickle.dumps(state, pickle.HIGHEST_PROTOCOL)
        return Snapshot(len(data), lambda write: write(data))
    try:
        # By default, `torch.load` accepts only this protocol.
        pickler = TorchPickler(state, 2)
    except OverflowError:
        # The state has more than 4 GiB in one value that is no tensor.
        pickler = TorchPickler(state, 4)
    if pickler.has_shards and not may_have_shards:
        raise TypeError("an object in the state has a sharded tensor, of which rank 0 has only a part; save with `per_rank=True`")
    data = pickler.file.getvalue()
    buffers = staging.copy([torch.empty(0, dtype=torch.uint8, device=storage.device).set_(storage) for _, _, storage in pickler.storages.values()])

    def write_archive(write: Write) -> None:
        sink = Sink(write)
        archive = torch.PyTorchFileWriter(sink)
        archive.write_record("data.pkl", data, len(data))
        archive.write_record("byteorder", sys.byteorder, len(sys.byteorder))
        for number, buffer in enumerate(buffers):
            archive.write_record(f"data/{number}", buffer.untyped_storage(), buffer.nbytes)
        archive.write_end_of_file()
        if sink.error is not None:
            raise sink.error

    return Snapshot(len(data) + sum(buffer.nbytes for buffer in buffers), write_archive)
