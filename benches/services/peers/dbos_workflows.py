"""The workflow of ../src/postgres/workflows.rs in DBOS. Prints the workflows per second.

Arguments: a schema, and the numbers of workflows, of threads in each process, and of processes. POSTGRES_URL names
the database. The workflows run directly, without a queue.
"""

import multiprocessing
import os
import sys
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing.synchronize import Barrier, Lock

from dbos import DBOS  # type: ignore[import-not-found]

TIMEOUT_S = 300
started: Barrier


def refuse_sockets(event: str, arguments: tuple[object, ...]) -> None:
    """Let Python contact nothing. The connections to the database are those of libpq."""
    if event in ("socket.connect", "socket.sendto"):
        raise RuntimeError(f"DBOS must contact only the database, but not {arguments[1]}")


def add(number: int, more: int) -> int:
    """Do the work of a step."""
    return number + more


step = DBOS.step()(add)


def three_steps(number: int) -> int:
    """Pass each result to the next step."""
    return int(step(step(step(number, 1), 2), 3))


workflow = DBOS.workflow()(three_steps)


def launch(schema: str, threads: int, migrating: Lock, barrier: Barrier) -> None:
    """Start DBOS in this process, without its console and its telemetry."""
    global started
    started = barrier
    sys.addaudithook(refuse_sockets)
    config = {
        "name": "benchmark",
        "system_database_url": os.environ["POSTGRES_URL"].replace("postgres://", "postgresql://", 1),
        "dbos_system_schema": schema,
        "sys_db_pool_size": threads + 2,
        "executor_id": str(os.getpid()),
        "enable_otlp": False,
        "log_level": "ERROR",
    }
    with migrating:
        DBOS(config=config)
        DBOS.launch()


def measure(count: int, threads: int) -> tuple[float, float]:
    """Run workflows after a warm-up, and check their results. Return the times of the start and the end."""
    try:
        with ThreadPoolExecutor(threads) as pool:
            list(pool.map(workflow, range(2 * threads)))
            started.wait(TIMEOUT_S)
            began = time.monotonic()
            results = list(pool.map(workflow, range(count)))
            ended = time.monotonic()
    finally:
        DBOS.destroy()
    if results != [number + 6 for number in range(count)]:
        raise RuntimeError("a workflow of DBOS has a wrong result")
    return began, ended


def main(schema: str, count: int, threads: int, processes: int) -> None:
    """Measure in all processes at once."""
    context = multiprocessing.get_context("spawn")
    each = -(-count // processes)
    arguments = (schema, threads, context.Lock(), context.Barrier(processes))
    with ProcessPoolExecutor(processes, context, launch, arguments) as pool:
        starts, ends = zip(*pool.map(measure, [each] * processes, [threads] * processes))
    print(each * processes / (max(ends) - min(starts)))


if __name__ == "__main__":
    main(sys.argv[1], *map(int, sys.argv[2:]))
