"""The storage of `torch.distributed.checkpoint` in a checkpoint of the trainer. PyTorch decides which rank writes and reads which shard.

A part has the bytes of this rank's items, then a pickled `Index` as a tuple, then the length of that pickle in eight bytes, little-endian.
"""

from __future__ import annotations

import io
import pickle
import struct
from collections.abc import Callable
from typing import Any, NamedTuple

import torch  # type: ignore[import-not-found]
import torch.distributed.checkpoint as dcp  # type: ignore[import-not-found]
from actinic_files import Checkpoint, Window
from actinic_snapshot import Snapshot, Staging, Write, memory_of

LENGTH = struct.Struct("<Q")


class Index(NamedTuple):
    # Each `WriteItem`, with the number of its bytes.
    items: list[tuple[Any, int]]
    # The path of each item in the nested state, by the item's name.
    paths: Any


def completed(result: Any) -> Any:
    future = torch.futures.Future()
    future.set_result(result)
    return future


def take(plan: Any, planner: Any, staging: Staging) -> Snapshot:
    tensors = [item for item in plan.items if item.tensor_data is not None]
    others = [item for item in plan.items if item.tensor_data is None]
    buffers = staging.copy([planner.resolve_data(item).detach() for item in tensors])
    pieces = [*map(memory_of, buffers), *(planner.resolve_data(item).getvalue() for item in others)]
    index = Index(list(zip(tensors + others, map(len, pieces), strict=True)), plan.planner_data)

    def write_items(write: Write) -> None:
        encoded = pickle.dumps(tuple(index))
        for piece in (*pieces, encoded, LENGTH.pack(len(encoded))):
            write(piece)

    return Snapshot(sum(map(len, pieces)), write_items)


class Storage:
    """What the writer and the reader have in common: they need no path, and leave the plans as they are."""

    def reset(self, checkpoint_id: Any = None) -> None:
        if checkpoint_id is not None:
            raise ValueError("the trainer chooses the files of a checkpoint; pass no `checkpoint_id`")

    def prepare_local_plan(self, plan: Any) -> Any:
        return plan

    def prepare_global_plan(self, plans: Any) -> Any:
        return plans

    @classmethod
    def validate_checkpoint_id(cls, checkpoint_id: Any) -> bool:
        return False


class Writer(Storage, dcp.StorageWriter):  # type: ignore[misc]
    def __init__(self, save: Callable[[Callable[[Staging], Snapshot]], None]) -> None:
        self.save = save

    def set_up_storage_writer(self, is_coordinator: bool, *args: Any, **kwargs: Any) -> None:
        pass

    def write_data(self, plan: Any, planner: Any) -> Any:
        self.save(lambda staging: take(plan, planner, staging))
        return completed([])

    def finish(self, metadata: Any, results: Any) -> None:
        """The indices of the parts have all of the metadata, and the trainer commits them."""


class Reader(Storage, dcp.StorageReader):  # type: ignore[misc]
    def __init__(self, checkpoint: Checkpoint) -> None:
        if checkpoint.encoding != "dcp":
            raise ValueError("the checkpoint was not saved with `worker.storage_writer`; read it with `worker.restore`")
        self.metadata = dcp.Metadata({}, planner_data={})
        # The bytes of each item and its description, by its name and its offsets in the whole tensor.
        self.items: dict[tuple[str, Any], tuple[Window, Any]] = {}
        for part in checkpoint.parts:
            (length,) = LENGTH.unpack(part.bytes_at(part.size - LENGTH.size, LENGTH.size))
            index = Index(*pickle.loads(part.bytes_at(part.size - LENGTH.size - length, length)))
            self.metadata.planner_data.update(index.paths or {})
            start = 0
            for item, size in index.items:
                self.add(item, part.slice(start, size))
                start += size

    def add(self, item: Any, window: Window) -> None:
        name, data, entries = item.index.fqn, item.tensor_data, self.metadata.state_dict_metadata
        if data is None:
            entries[name] = dcp.BytesStorageMetadata()
        else:
            entries.setdefault(name, dcp.TensorStorageMetadata(data.properties, data.size, [])).chunks.append(data.chunk)
        self.items[name, data and data.chunk.offsets] = window, data

    def read_metadata(self, *args: Any, **kwargs: Any) -> Any:
        return self.metadata

    def set_up_storage_reader(self, metadata: Any, is_coordinator: bool, *args: Any, **kwargs: Any) -> None:
        pass

    def read_data(self, plan: Any, planner: Any) -> Any:
        for request in plan.items:
            window, data = self.items[request.storage_index.fqn, request.storage_index.offset]
            if data is None:
                planner.load_bytes(request, io.BytesIO(window.bytes_at(0, window.size)))
                continue
            saved = torch.empty(data.chunk.sizes, dtype=data.properties.dtype, device="cpu")
            window.slice(0, saved.nbytes).readinto(memory_of(saved))
            wanted = tuple(slice(start, start + length) for start, length in zip(request.storage_offsets, request.lengths, strict=True))
            target = planner.resolve_tensor(request).detach()
            target.copy_(saved[wanted])
            planner.commit_tensor(request, target)
        return completed(None)


def whole_state(checkpoint: Checkpoint) -> Any:
    """The saved state, with whole tensors on the CPU in place of shards."""
    reader = Reader(checkpoint)
    flat = {
        name: torch.empty(entry.size, dtype=entry.properties.dtype, device="cpu") if hasattr(entry, "chunks") else None
        for name, entry in reader.metadata.state_dict_metadata.items()
    }
    planner = dcp.DefaultLoadPlanner(flatten_state_dict=False, flatten_sharded_tensors=False)
    planner.set_up_planner(flat, reader.metadata)
    reader.read_data(planner.create_local_plan(), planner)
    paths = reader.metadata.planner_data
    return dcp._nested_dict.unflatten_state_dict(flat, paths) if paths else flat
