"""Environments that show what they get, and Gymnasium's own vector environment as the reference."""

import gymnasium
import numpy as np
from gymnasium.spaces import Box, Dict, Discrete, MultiBinary, MultiDiscrete, Text, Tuple, flatten

SPACES = {
    "offset": Discrete(3, start=-1),
    "bounds": Box(np.array([-1.0, 0.0, -np.inf]), np.array([1.0, 5.0, np.inf]), dtype=np.float64),
    "combinations": Tuple((MultiDiscrete([2, 3], start=[1, 0]), MultiBinary(1))),
    "mixed": Dict(push=Box(-2, 2, (1, 2)), gear=Tuple((Discrete(3, start=1),)), on=Box(0, 1, (), np.uint8)),
    "text": Text(3),
}


class Mirror(gymnasium.Env):
    """Observes its last action, in an array that it reuses."""

    def __init__(self, space, fails=False):
        self.observation_space = self.action_space = SPACES[space]
        self.fails = fails
        self.array = np.zeros(3)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.array[:] = 0
        return self.array if self.action_space is SPACES["bounds"] else self.observation_space.sample(), {}

    def step(self, action):
        if self.fails:
            raise RuntimeError("the robot has fallen")
        assert action in self.action_space, action
        if self.action_space is SPACES["bounds"]:
            self.array[:] = action
            action = self.array
        return action, 1, False, False, {}


gymnasium.register("Mirror-v0", Mirror, disable_env_checker=True)


class Masked(gymnasium.Env):
    """Allows only 1 for the first part of its action, and 0 or 2 for the second."""

    action_space = MultiDiscrete([2, 3])
    observation_space = Dict(action_mask=MultiBinary(5))

    def __init__(self, info=None):
        self.info = {"action_mask": info} if info else {}

    def reset(self, *, seed=None, options=None):
        return {"action_mask": np.int8([0, 1, 1, 0, 1])}, self.info


gymnasium.register("Masked-v0", Masked, disable_env_checker=True)


class Reference:
    def __init__(self, env_id, count, settings):
        mode = {"autoreset_mode": gymnasium.vector.AutoresetMode.SAME_STEP}
        self.envs = gymnasium.make_vec(env_id, count, "sync", mode, **settings)

    def flat(self, observations):
        return [float(n) for one in observations for n in np.float32(flatten(self.envs.single_observation_space, one))]

    def reset(self, seed):
        return self.flat(self.envs.reset(seed=seed)[0])

    def step(self, actions):
        space = self.envs.action_space
        observations, rewards, terminated, truncated, info = self.envs.step(np.reshape(actions, space.shape).astype(space.dtype))
        finals = [one for one in info.get("final_obs", []) if one is not None]
        return self.flat(observations), rewards.tolist(), terminated.tolist(), truncated.tolist(), self.flat(finals)
