"""Steps that observe or disturb the threads that convert their batches."""

import sys
import threading
import time
import traceback

import numpy as np
import pandas as pd
import pyarrow as pa


def ready_batches():
    """The converted batches that wait for the main thread, or run there."""
    stacks = (traceback.extract_stack(frame) for frame in sys._current_frames().values())
    return sum(any(frame.name == "on_main_thread" for frame in stack) for stack in stacks)


class Watcher:
    """Its second batch waits for the next one, for at most these seconds."""

    def __init__(self, seconds):
        self.seconds = seconds
        self.thread = threading.get_ident()
        self.batches = 0

    def __call__(self, _batch):
        assert threading.get_ident() == self.thread
        self.batches += 1
        deadline = time.monotonic() + self.seconds
        while (ready := ready_batches()) < 2 and self.batches == 2 and time.monotonic() < deadline:
            time.sleep(0.002)
        return {"ready": [ready]}


class Reuser:
    """Returns the same buffer for each batch."""

    def __init__(self, kind):
        self.kind = kind
        self.buffer = [0] if kind == "list" else np.zeros(1, "int64")

    def __call__(self, batch):
        self.buffer[0] = int(batch["value"][0])
        # In this time, the next batch arrives. It then starts before this result is converted.
        time.sleep(0.01)
        columns = {"value": self.buffer}
        if self.kind == "frame":
            return pd.DataFrame(columns, copy=False)
        return pa.table(columns) if self.kind == "table" else columns


def add_one(batch):
    batch["value"] += 1
    return batch


def embed(df, log):
    import torch

    with open(log, "a") as file:
        print(df.value[0], file=file)
    return {"embedded": torch.embed(df.value.tolist())}
