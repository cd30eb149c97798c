"""Records trajectories of Gymnasium's classic control problems to gymnasium.jsonl, one episode a line.

    pip install gymnasium && python record.py

Each problem has an episode with random actions, and one with a controller that reaches its other kind of end or its limits.
"""
import json
import pathlib

import gymnasium
import numpy as np

CONTROLLERS = {
    "CartPole-v1": lambda s: int(0.05 * s[0] + 0.2 * s[1] + 3 * s[2] + s[3] > 0),
    "Pendulum-v1": lambda s: np.array([3 * np.sign(s[1])], dtype=np.float32),
    "Acrobot-v1": lambda s: 2 if s[3] > 0 else 0,
    "MountainCar-v0": lambda s: 2 if s[1] >= 0 else 0,
}


def numbers(values):
    return [float(f"{value:.8g}") for value in np.ravel(values)]


def episode(name, seed, controller):
    env = gymnasium.make(name)
    env.reset(seed=seed)
    env.action_space.seed(seed)
    steps = []
    while not (steps and any(steps[-1][-2:])):
        state = np.array(env.unwrapped.state)
        action = controller(state) if controller else env.action_space.sample()
        observation, reward, terminated, truncated, _ = env.step(action)
        steps.append([numbers(state), numbers(action), numbers(observation), numbers(reward)[0], bool(terminated), truncated])
    return {"gymnasium": gymnasium.__version__, "env": name, "steps": steps}


with open(pathlib.Path(__file__).with_name("gymnasium.jsonl"), "w") as file:
    for name, controller in CONTROLLERS.items():
        for seed, policy in enumerate([None, controller]):
            print(json.dumps(episode(name, seed, policy), separators=(",", ":")), file=file)
