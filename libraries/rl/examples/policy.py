"""Acts with a `policy.safetensors` of a perceptron, as `Policy::act` does. It needs only NumPy.

    action = Policy("run/policy.safetensors").act(gymnasium.spaces.flatten(env.observation_space, observation))

For a `MultiDiscrete` space, the action is the index of a combination: `numpy.unravel_index(action, space.nvec) + space.start`.
"""

import json
from pathlib import Path
from typing import Any

import numpy as np  # type: ignore[import-not-found]


class Policy:
    def __init__(self, path: str) -> None:
        data = Path(path).read_bytes()
        start = 8 + int.from_bytes(data[:8], "little")
        header = json.loads(data[8:start])
        self.about = json.loads(header.pop("__metadata__")["actinic_policy"])
        if self.about["extension"]["network"] is not None:
            raise ValueError("this loader knows only perceptrons")
        self.tensors = {
            name: np.frombuffer(data[start:][slice(*entry["data_offsets"])], "<f4").reshape(entry["shape"])
            for name, entry in header.items()
        }

    def outputs(self, observations: Any) -> Any:
        low, high = self.tensors["observation_ranges"].T
        limit = self.about["extension"]["feature_max"] or np.inf
        x = np.clip((2 * np.asarray(observations, np.float32) - low - high) / (high - low), -limit, limit)
        for layer in range(len(self.about["network"]["widths"]) - 1):
            if layer > 0:
                x = np.tanh(x) if self.about["network"]["activation"] == "Tanh" else np.maximum(x, 0)
            x = x @ self.tensors[f"layers.{layer}.weight"] + self.tensors[f"layers.{layer}.bias"]
        return x

    def act(self, observations: Any, masks: Any = True) -> Any:
        """The action for one flat observation, or for each row. `masks` tells which discrete actions are allowed."""
        x = self.outputs(observations)
        if "Discrete" in self.about["actions"]:
            return np.where(masks, x, -np.inf).argmax(-1)
        limit = self.about["actions"]["Continuous"]["limit"]
        low, high = np.array(self.about["extension"]["bounds"] or [(-limit, limit)]).T
        is_bounded = np.maximum(abs(low), abs(high)) < 1e30
        return np.clip(np.where(is_bounded, (low + high + x * (high - low)) / 2, x), low, high)
