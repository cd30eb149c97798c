"""The pool of ../src/pool.rs in Ray Data. It prints the share of the time in which the actors work, from the first call to the last.

usage: ray_pool.py CSV ACTORS BATCH_ROWS SECONDS_PER_BATCH
"""

import importlib
import sys
import time
from typing import Any


class Model:
    def __init__(self, seconds: float) -> None:
        self.seconds = seconds

    def __call__(self, _batch: Any) -> dict[str, list[float]]:
        began = time.time()
        time.sleep(self.seconds)
        return {"began": [began], "ended": [time.time()]}


def main(path: str, actors: str, batch_rows: str, seconds: str) -> None:
    ray = importlib.import_module("ray")
    ray.init(include_dashboard=False, log_to_driver=False, logging_level="ERROR")
    ray.data.DataContext.get_current().enable_progress_bars = False
    pool = ray.data.ActorPoolStrategy(size=int(actors))
    # By default, the file would be too few blocks for the pool.
    prompts = ray.data.read_csv(path, override_num_blocks=16 * int(actors))
    calls = prompts.map_batches(Model, fn_constructor_args=(float(seconds),), batch_size=int(batch_rows), compute=pool, num_cpus=0.1).take_all()
    span = max(call["ended"] for call in calls) - min(call["began"] for call in calls)
    print("RESULT", sum(call["ended"] - call["began"] for call in calls) / span / int(actors))


if __name__ == "__main__":
    main(*sys.argv[1:])
