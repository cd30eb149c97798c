"""The model of ../src/serve.rs in Ray Serve, at the given port. It prints READY, and ends when its input closes."""

import asyncio
import sys
import time

import ray
from ray import serve

SETTINGS = dict(
    num_replicas=2,
    max_ongoing_requests=64,
    ray_actor_options={"num_cpus": 0},
    logging_config={"enable_access_log": False},
)


@serve.deployment(**SETTINGS)
class Single:
    async def double(self, number):
        return 2 * number

    async def __call__(self, request):
        return await self.double(await request.json())


@serve.deployment(**SETTINGS)
class Batched:
    @serve.batch(max_batch_size=64, batch_wait_timeout_s=0)
    async def double(self, numbers):
        return [2 * number for number in numbers]

    async def __call__(self, request):
        return await self.double(await request.json())


async def rate(handle):
    async def client():
        for number in range(40):
            assert await handle.double.remote(number) == 2 * number

    began = time.perf_counter()
    await asyncio.gather(*(client() for _ in range(64)))
    return 64 * 40 / (time.perf_counter() - began)


ray.init(include_dashboard=False, log_to_driver=False, logging_level="ERROR")
serve.start(http_options={"port": int(sys.argv[1])}, logging_config={"enable_access_log": False, "log_level": "ERROR"})
single = serve.run(Single.bind(), name="single", route_prefix="/single")
serve.run(Batched.bind(), name="batched", route_prefix="/batched")
print(f"{'Ray Serve, handle, 64 at a time':<44} {asyncio.run(rate(single)):>9.0f}/s\nREADY", flush=True)
sys.stdin.read()
ray.shutdown()
