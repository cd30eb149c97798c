"""The server of `bench/serving` in Ray Serve, in its mode for high throughput. Clients connect to the replica, without the proxy.

It prints the URL, and serves until its input ends.

usage: ../local_ray.py serving_ray.py SIZE DEVICE BATCH CLIENTS
"""

import asyncio
import importlib
import json
import os
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import numpy as np  # type: ignore[import-not-found]


def main(size: str, device: str, batch: str, clients: str) -> None:
    # Ray reads these at its import, and its processes inherit them.
    os.environ.update(RAY_SERVE_THROUGHPUT_OPTIMIZED="1", PYTHONPATH=os.pathsep.join(sys.path))
    ray = importlib.import_module("ray")
    serve = importlib.import_module("ray.serve")

    class Classifier:
        def __init__(self) -> None:
            self.model = importlib.import_module("inference_models").Model("tokens", size, device)
            self.thread = ThreadPoolExecutor(1)

        @serve.batch(max_batch_size=int(batch), batch_wait_timeout_s=0, max_concurrent_batches=2)  # type: ignore[untyped-decorator]
        async def predict(self, texts: list[list[int]]) -> Any:
            scores = await asyncio.wrap_future(self.thread.submit(self.model.score, np.array(texts)))
            return scores.tolist()

        async def __call__(self, request: Any) -> Any:
            return json.dumps(await self.predict(await request.json()))

    with socket.create_server(("127.0.0.1", 0)) as free:
        proxy_port = free.getsockname()[1]
    ray.init(_node_ip_address="127.0.0.1", include_dashboard=False, log_to_driver=False, logging_level="ERROR")
    quiet = {"enable_access_log": False, "log_level": "ERROR"}
    serve.start(http_options={"host": "127.0.0.1", "port": proxy_port}, logging_config=quiet)
    options = {"num_gpus": 1 if device == "cuda" else 0}
    serve.run(serve.deployment(max_ongoing_requests=2 * int(clients), ray_actor_options=options, logging_config=quiet)(Classifier).bind())
    print(f"http://127.0.0.1:{port_of_replica(ray, serve, proxy_port)}/", flush=True)
    sys.stdin.read()
    ray.shutdown()


def port_of_replica(ray: Any, serve: Any, proxy_port: int) -> int:
    controller = serve.context._get_global_client()._controller
    for _ in range(100):
        for group in ray.get(controller.get_target_groups.remote()):
            if group.protocol == "HTTP" and group.targets and group.targets[0].port != proxy_port:
                return int(group.targets[0].port)
        time.sleep(0.1)
    raise TimeoutError("the replica of Ray Serve has no port of its own")


if __name__ == "__main__":
    main(*sys.argv[1:])
