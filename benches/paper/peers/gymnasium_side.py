"""Steps for each second of Gymnasium's environments with random actions: vectorised as arrays where it has that, else one by one."""
import json
import sys
import time

import gymnasium


def rate(name):
    count = 1024 if gymnasium.spec(name).vector_entry_point else 16
    envs = gymnasium.make_vec(name, count)
    envs.reset(seed=0)
    actions = [envs.action_space.sample() for _ in range(64)]
    steps, began = 0, time.perf_counter()
    while time.perf_counter() - began < 1:
        for action in actions:
            envs.step(action)
        steps += count * len(actions)
    return steps / (time.perf_counter() - began)


print(json.dumps([rate(name) for name in sys.argv[1:]]))
