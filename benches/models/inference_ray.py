"""`bench/inference` for Ray Data. For each kind of input, it prints the rows a second, and those of the model alone in the same actor.

usage: ../local_ray.py inference_ray.py SIZE DEVICE BLOCKS WARM_UP_BLOCKS SECONDS KIND...
"""

import json
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

import numpy as np  # type: ignore[import-not-found]
import ray  # type: ignore[import-not-found]
from inference_inputs import BLOCKS, Inputs


class Step:
    """On a GPU, one thread copies a batch on a stream of its own while another runs the model."""

    def __init__(self, kind: str, size: str, device: str, reference: str, seconds: float) -> None:
        import torch  # type: ignore[import-not-found]
        from inference_models import Model

        self.model = Model(kind, size, device)
        self.model.write_reference(reference, seconds)
        self.turn = threading.Lock()
        self.copies = torch.cuda.Stream() if device == "cuda" else None

    def __call__(self, table: Any) -> dict[str, Any]:
        import torch

        array = table["input"].chunk(0).flatten().to_numpy().reshape(len(table), -1)
        inputs = torch.from_numpy(array)
        if self.copies is not None:
            with torch.cuda.stream(self.copies):
                inputs = inputs.pin_memory().to("cuda")
        with self.turn:
            return {"scores": self.model.compute(inputs).float().cpu().numpy()}


def measure(kind: str, size: str, device: str, blocks: int, warm_up: int, seconds: float) -> dict[str, float]:
    tables = [ray.put(table) for table in Inputs(kind, size).tables()]
    threads = 3 if device == "cuda" else 1
    pool = ray.data.ActorPoolStrategy(
        size=1, max_tasks_in_flight_per_actor=2 * threads, max_concurrent_calls_per_actor=threads, enable_true_multi_threading=True
    )
    with tempfile.NamedTemporaryFile() as file:
        scored = ray.data.from_arrow_refs([tables[at % BLOCKS] for at in range(blocks)]).map_batches(
            Step,
            fn_constructor_args=(kind, size, device, file.name, seconds / 2),
            batch_size=None,
            batch_format="pyarrow",
            compute=pool,
            num_gpus=1 if device == "cuda" else 0,
        )
        times: list[float] = []
        results = []
        for batch in scored.iter_batches(batch_size=None):
            times.append(time.perf_counter())
            results.append(batch["scores"])
            if len(times) > warm_up + 1 and times[-1] - times[warm_up] > seconds:
                break
        reference = json.loads(Path(file.name).read_text(encoding="utf-8"))
    expected = np.array(reference["expected"])
    expected_blocks = expected.reshape(BLOCKS, -1, expected.shape[1])
    for scores in results:
        # The blocks can end in any order.
        errors = abs(expected_blocks - scores[:, : expected.shape[1]]).max((1, 2))
        assert errors.min() <= 0.08 * abs(expected).max(), errors
    rows = (len(times) - warm_up - 1) * len(results[0])
    return {"rate": rows / (times[-1] - times[warm_up]), "alone": reference["rate"]}


def main(size: str, device: str, blocks: str, warm_up: str, seconds: str, *kinds: str) -> None:
    environment = {"env_vars": {"PYTHONPATH": ":".join(sys.path)}}
    ray.init(_node_ip_address="127.0.0.1", include_dashboard=False, log_to_driver=False, logging_level="ERROR", runtime_env=environment)
    ray.data.DataContext.get_current().enable_progress_bars = False
    figures = [measure(kind, size, device, int(blocks), int(warm_up), float(seconds)) for kind in kinds]
    ray.shutdown()
    print(json.dumps(figures))


if __name__ == "__main__":
    main(*sys.argv[1:])
