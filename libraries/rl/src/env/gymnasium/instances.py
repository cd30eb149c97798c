"""Instances of a Gymnasium environment that step together. `gymnasium.rs` describes the conversion of spaces.

Gymnasium's own vector environments would merge the `info` of all instances, and copy the observations, in each step.
"""

from __future__ import annotations

import atexit
import importlib
import importlib.util
import math
import warnings
from collections.abc import Iterable
from typing import Any

gymnasium: Any = importlib.import_module("gymnasium")
np: Any = importlib.import_module("numpy")
spaces: Any = gymnasium.spaces

COMBINATIONS_MAX = 4_096


def import_atari(env_id: str) -> None:
    """The package of the Atari games registers them when it is imported."""
    is_unknown = ":" not in env_id and env_id not in gymnasium.registry
    if env_id.startswith("ALE/") or (is_unknown and importlib.util.find_spec("ale_py")):
        ale = importlib.import_module("ale_py")
        ale.ALEInterface.setLoggerMode(ale.LoggerMode.Warning)


def redirect_mujoco_warnings(env_id: str) -> None:
    """MuJoCo would repeat each warning for each instance, and write it to a file in the working directory."""
    entry_point = getattr(gymnasium.registry.get(env_id), "entry_point", "")
    if "mujoco" in str(entry_point) and importlib.util.find_spec("mujoco"):
        importlib.import_module("mujoco").set_mju_user_warning(lambda text: warnings.warn(f"MuJoCo: {text}"))


def make(env_id: str, wrappers: list[tuple[str, dict[str, Any]]], settings: dict[str, Any]) -> Any:
    env = gymnasium.make(env_id, **settings)
    for name, arguments in wrappers:
        module, _, wrapper = name.rpartition(":")
        env = getattr(importlib.import_module(module or "gymnasium.wrappers"), wrapper)(env, **arguments)
    atexit.register(env.close)
    return env


def floats(numbers: Any) -> Any:
    """A bound beyond the range of `float32` becomes infinite."""
    with np.errstate(over="ignore"):
        return np.asarray(numbers, dtype=np.float32).ravel()


class ActionPart:
    """An action space as a row of numbers with bounds."""

    def __init__(self, space: Any) -> None:
        self.space = space
        self.is_discrete: bool = not isinstance(space, spaces.Box)
        self.parts: list[ActionPart] = []
        if isinstance(space, spaces.Box):
            low, high = space.low, space.high
        elif isinstance(space, spaces.Discrete):
            low, high = space.start, space.start + (space.n - 1)
        elif isinstance(space, spaces.MultiDiscrete):
            low, high = space.start, space.start + (space.nvec - 1)
        elif isinstance(space, spaces.MultiBinary):
            low, high = np.zeros(space.shape), np.ones(space.shape)
        elif isinstance(space, (spaces.Tuple, spaces.Dict)) and len(space) > 0:
            self.parts = [ActionPart(part) for part in (space.values() if isinstance(space, spaces.Dict) else space)]
            self.is_discrete = all(part.is_discrete for part in self.parts)
            low = np.concatenate([part.low for part in self.parts])
            high = np.concatenate([part.high for part in self.parts])
        else:
            raise TypeError(f"the action space {space} is not supported; convert it with a wrapper")
        self.low: Any = np.asarray(low, dtype=np.float64).ravel()
        self.high: Any = np.asarray(high, dtype=np.float64).ravel()
        flags = [part.is_integer for part in self.parts] or [np.full(len(self.low), space.dtype.kind != "f")]
        self.is_integer: Any = np.concatenate(flags)

    def actions(self, rows: Any) -> Iterable[Any]:
        """The action for each row of numbers."""
        space = self.space
        if not self.parts:
            numbers = rows if space.dtype.kind == "f" else np.rint(rows)
            values = numbers.astype(space.dtype).reshape((len(rows), *space.shape))
            actions: Iterable[Any] = values.tolist() if isinstance(space, spaces.Discrete) else values
            return actions
        columns = np.split(rows, np.cumsum([len(part.low) for part in self.parts[:-1]], dtype=int), axis=1)
        each = zip(*(part.actions(numbers) for part, numbers in zip(self.parts, columns)))
        return (dict(zip(space.keys(), values)) for values in each) if isinstance(space, spaces.Dict) else each


class Gymnasium:
    def __init__(self, env_id: str, count: int, settings: dict[str, Any]) -> None:
        import_atari(env_id)
        redirect_mujoco_warnings(env_id)
        wrappers = settings.pop("wrappers", [])
        has_masks = settings.pop("action_masks", False)
        if type(wrappers) is not list or any(type(pair) is not list or len(pair) != 2 for pair in wrappers):
            raise ValueError('`wrappers` must be a list of pairs, such as [["FlattenObservation", {}]]')
        self.envs = [make(env_id, wrappers, settings) for _ in range(count)]

        space = self.envs[0].observation_space
        if not space.is_np_flattenable:
            raise TypeError(f"the observation space {space} has no fixed size; convert it with a wrapper")
        # `None` if the observations are arrays already.
        self.nested = None if isinstance(space, spaces.Box) else space
        self.box = space if self.nested is None else spaces.flatten_space(space)
        self.has_bytes = self.nested is None and space.dtype == np.uint8 and space.high.max() == 255
        self.observations = np.zeros((count, *self.box.shape), np.uint8 if self.has_bytes else np.float32)
        self.rewards = np.zeros(count, np.float32)

        self.action = ActionPart(self.envs[0].action_space)
        self.extents = [int(n) for n in self.action.high - self.action.low + 1] if self.action.is_discrete else []
        is_index = len(self.extents) == 1 or (self.action.is_discrete and math.prod(self.extents) <= COMBINATIONS_MAX)
        self.choices = math.prod(self.extents) if is_index else None
        if has_masks and self.choices is None:
            raise ValueError(f"`action_masks` needs discrete actions, not {self.action.space}")
        self.masks = np.ones((count, self.choices), np.uint8) if has_masks else None

    def describe(self) -> dict[str, Any]:
        return {
            "shape": self.box.shape or (1,),
            "ranges": None if self.has_bytes else (floats(self.box.low), floats(self.box.high)),
            "choices": self.choices,
            "bounds": (floats(self.action.low), floats(self.action.high)),
            "integers": [] if self.choices else np.flatnonzero(self.action.is_integer).tolist(),
        }

    def observe(self, index: int, observation: Any) -> None:
        self.observations[index] = observation if self.nested is None else spaces.flatten(self.nested, observation)

    def mask(self, observation: Any, info: dict[str, Any]) -> Any:
        """Whether each combination of the parts of an action is allowed."""
        source = info if "action_mask" in info or not isinstance(observation, dict) else observation
        if "action_mask" not in source:
            raise ValueError('`action_masks` needs the key "action_mask" in `info` or in the observation')
        mask = source["action_mask"]
        has_parts = isinstance(mask, (tuple, list)) and len(mask) == len(self.extents) and np.ndim(mask[0]) == 1
        allowed = np.concatenate(mask).astype(bool) if has_parts else np.asarray(mask, bool).ravel()
        is_of_parts = has_parts or (len(allowed) != self.choices and np.ndim(mask) == 1)
        if is_of_parts and len(allowed) == sum(self.extents):
            parts = np.split(allowed, np.cumsum(self.extents[:-1], dtype=int))
            return np.all(np.meshgrid(*parts, indexing="ij"), axis=0).ravel()
        if len(allowed) != self.choices:
            raise ValueError(f"the action mask has {len(allowed)} values, and {self.action.space} needs {self.choices}")
        return allowed

    def reset(self, seed: int) -> tuple[Any, Any]:
        for index, env in enumerate(self.envs):
            # Some simulators take a seed as a signed number of 32 bits.
            observation, info = env.reset(seed=(seed + index) % 2**31)
            self.observe(index, observation)
            if self.masks is not None:
                self.masks[index] = self.mask(observation, info)
        return self.observations, self.masks

    def step(self, numbers: Any) -> tuple[Any, ...]:
        count = len(self.envs)
        if self.choices is None:
            rows = numbers.reshape(count, -1)
        else:
            rows = np.transpose(np.unravel_index(numbers.astype(int), self.extents)) + self.action.low
        terminated, truncated, finals = bytearray(count), bytearray(count), []
        for index, (env, action) in enumerate(zip(self.envs, self.action.actions(rows), strict=True)):
            observation, self.rewards[index], is_terminal, is_cut_off, info = env.step(action)
            self.observe(index, observation)
            if is_terminal or is_cut_off:
                terminated[index], truncated[index] = bool(is_terminal), bool(is_cut_off)
                finals.append(self.observations[index].copy())
                observation, info = env.reset()
                self.observe(index, observation)
            if self.masks is not None:
                self.masks[index] = self.mask(observation, info)
        return self.observations, self.rewards, terminated, truncated, np.stack(finals) if finals else None, self.masks
