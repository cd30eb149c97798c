"""Runs the graph in each given file with Ray or Dask, and prints its seconds and its result.

usage: KERNEL=kernel.so futures.py Ray|Dask CPUS FILE...
"""

import ctypes
import functools
import operator
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy  # type: ignore[import-not-found]


def work(number: int, rounds: int, words: int, *inputs: Any) -> Any:
    """Call the kernel in C. `cdll` keeps the library that it has loaded."""
    output = numpy.empty(words, numpy.uint64)
    pointers = (ctypes.c_void_p * len(inputs))(*(one.ctypes.data for one in inputs))
    sizes = map(ctypes.c_uint64, (number, rounds, words, len(inputs)))
    ctypes.cdll[os.environ["KERNEL"]].work(*sizes, pointers, ctypes.c_void_p(output.ctypes.data))
    return output


def run(file: str, submit: Callable[..., Any], get: Callable[[list[Any]], list[Any]]) -> None:
    first, *lines = (line.split() for line in Path(file).read_text().splitlines())
    words = int(first[1]) // 8
    tasks = [(int(line[1]), [int(word) for word in line[3:]]) for line in lines]
    last_reader = {one: number for number, (_, inputs) in enumerate(tasks) for one in inputs}
    outputs: dict[int, Any] = {}
    began = time.perf_counter()
    for number, (rounds, inputs) in enumerate(tasks):
        values = [outputs.pop(one) if last_reader[one] == number else outputs[one] for one in inputs]
        outputs[number] = submit(number, rounds, words, *values)
    result = functools.reduce(operator.xor, (int(output[0]) for output in get(list(outputs.values()))))
    print(time.perf_counter() - began, result, flush=True)


def main(system: str, cpus: str, *files: str) -> None:
    if system == "Ray":
        import ray  # type: ignore[import-not-found]

        ray.init(num_cpus=int(cpus), include_dashboard=False, log_to_driver=False, logging_level="ERROR")
        remote = ray.remote(work)
        for file in files:
            run(file, remote.remote, ray.get)
    else:
        from distributed import Client  # type: ignore[import-not-found]

        with Client(n_workers=int(cpus), threads_per_worker=1, host="127.0.0.1", dashboard_address=None) as client:
            for file in files:
                run(file, functools.partial(client.submit, work, pure=False), client.gather)


if __name__ == "__main__":
    main(*sys.argv[1:])
