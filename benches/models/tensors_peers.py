"""Moves the weights of `tensors.py` between two processes with `torch.multiprocessing` or Ray, and prints the seconds of each round.

usage: tensors_peers.py new|shared|ray DEVICE LAYERS WIDTH ROUNDS

With `new`, each step makes new tensors. With `shared`, a step changes them in place, so `torch.multiprocessing` moves them to shared memory
only once, and the reader sees each later change.
"""

from __future__ import annotations

import importlib
import json
import os
import sys
import time
from typing import Any

from tensors import Weights


def read(arguments: tuple[str, int, int], requests: Any, answers: Any) -> None:
    weights = Weights(*arguments)
    answers.put(None)
    while (layers := requests.get()) is not None:
        weights.load(layers)
        del layers
        answers.put(None)
    answers.put(weights.steps())


def with_torch(arguments: tuple[str, int, int], rounds: int, is_in_place: bool) -> tuple[list[float], list[float]]:
    context = importlib.import_module("torch.multiprocessing").get_context("spawn")
    requests, answers = context.SimpleQueue(), context.SimpleQueue()
    reader = context.Process(target=read, args=(arguments, requests, answers))
    reader.start()
    weights = Weights(*arguments)
    answers.get()
    seconds = []
    for _ in range(rounds):
        weights.step(is_in_place)
        began = time.perf_counter()
        requests.put(weights.state_dict())
        answers.get()
        seconds.append(time.perf_counter() - began)
    requests.put(None)
    steps = answers.get()
    reader.join()
    return seconds, steps


def with_ray(arguments: tuple[str, int, int], rounds: int) -> tuple[list[float], list[float]]:
    ray: Any = importlib.import_module("ray")
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [os.path.dirname(__file__), os.environ.get("PYTHONPATH")]))
    ray.init(include_dashboard=False, object_store_memory=4 << 30, log_to_driver=False)
    actor = ray.remote(num_cpus=0, num_gpus=0.5 if arguments[0] == "cuda" else 0)(Weights)
    writer, reader = actor.remote(*arguments), actor.remote(*arguments)
    ray.get(reader.wait.remote())
    seconds = []
    for _ in range(rounds):
        ray.get(writer.step.remote())
        began = time.perf_counter()
        ray.get(reader.load.remote(writer.state_dict.remote()))
        seconds.append(time.perf_counter() - began)
    return seconds, ray.get(reader.steps.remote())


def main() -> None:
    peer, device, layers, width, rounds = sys.argv[1:]
    arguments = (device, int(layers), int(width))
    seconds, steps = with_ray(arguments, int(rounds)) if peer == "ray" else with_torch(arguments, int(rounds), peer == "shared")
    if steps != [int(rounds)]:
        sys.exit(f"the reader has the weights of the steps {steps}")
    print(json.dumps(seconds))


if __name__ == "__main__":
    main()
