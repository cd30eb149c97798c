"""`actinic-models measure` for Ray Serve: MiniLM in sentence-transformers, alone and behind HTTP, with the same texts and clients.

usage: ../local_ray.py ray_serve.py [TEXTS [ROUNDS]]
"""

import base64
import http.client
import itertools
import json
import re
import socket
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import ray  # type: ignore[import-not-found]
import sentence_transformers  # type: ignore[import-not-found]
from ray import serve

MODEL = "sentence-transformers/all-MiniLM-L6-v2"
BATCH = 32
ONGOING = 3 * BATCH


def load() -> Any:
    return sentence_transformers.SentenceTransformer(MODEL, device="cpu")


class Embedder:
    def __init__(self) -> None:
        self.model = load()

    def encode(self, texts: list[str]) -> list[str]:
        return [base64.b64encode(vector.tobytes()).decode() for vector in self.model.encode(texts, batch_size=BATCH)]

    @serve.batch(max_batch_size=BATCH)  # type: ignore[untyped-decorator]
    async def one(self, texts: list[str]) -> list[str]:
        return self.encode(texts)

    async def __call__(self, request: Any) -> list[str]:
        texts = await request.json()
        return [await self.one(texts[0])] if len(texts) == 1 else self.encode(texts)


def send(port: int, requests: list[list[str]]) -> None:
    connection = http.client.HTTPConnection("127.0.0.1", port)
    for texts in requests:
        connection.request("POST", "/", json.dumps(texts))
        assert len(json.loads(connection.getresponse().read())) == len(texts)


def main(count: int = 1_024, rounds: int = 5) -> None:
    prose = Path(__file__).parents[2].joinpath("LICENSE-APACHE").read_text()
    clauses = [" ".join(words) for words in map(str.split, re.split("[.,;]", prose)) if len(words) > 4]
    texts = list(itertools.islice(itertools.cycle(clauses), count))
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    ray.init(_node_ip_address="127.0.0.1", include_dashboard=False, log_to_driver=False, logging_level="ERROR")
    quiet = {"enable_access_log": False, "log_level": "ERROR"}
    serve.start(http_options={"port": port}, logging_config=quiet)
    # Ray gives PyTorch as many threads as the replica has CPUs.
    options = {"num_cpus": ray.cluster_resources()["CPU"]}
    serve.run(serve.deployment(max_ongoing_requests=ONGOING, ray_actor_options=options, logging_config=quiet)(Embedder).bind())
    bare = load()

    def seconds(texts: list[str], size: int) -> float:
        began = time.perf_counter()
        requests = [texts[at : at + (size or BATCH)] for at in range(0, len(texts), size or BATCH)]
        if size == 0:
            for batch in requests:
                bare.encode(batch, batch_size=BATCH)
        else:
            clients = ONGOING // size
            with ThreadPoolExecutor(clients) as pool:
                list(pool.map(lambda at: send(port, requests[at::clients]), range(clients)))
        return time.perf_counter() - began

    rows = {"the model alone": 0, "Ray Serve, 32 texts a request": BATCH, "Ray Serve, 1 text a request": 1}
    for size in rows.values():
        seconds(texts[:BATCH], size)
    times = [[seconds(texts, size) for size in rows.values()] for _ in range(rounds)]
    for at, name in enumerate(rows):
        share = statistics.median(round_[0] / round_[at] for round_ in times)
        print(f"{name:32}{count / statistics.median(round_[at] for round_ in times):9.1f}{100 * share:12.1f} %")
    ray.shutdown()


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
