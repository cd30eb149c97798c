"""PPO on Pong in one process, with a vector environment. The only argument is the plan as JSON; `src/ppo.rs` writes it.

The pixels stay on the device as bytes, and Adam is fused, as in Actinic's learner. The last line has the steps a second of each kind
of vector environment.
"""

import ctypes
import importlib
import json
import sys
import time
from typing import Any

ale_py: Any = importlib.import_module("ale_py")
cv2: Any = importlib.import_module("cv2")
gymnasium: Any = importlib.import_module("gymnasium")
np: Any = importlib.import_module("numpy")

PLAN: dict[str, Any] = json.loads(sys.argv[1])
SETTINGS: dict[str, Any] = PLAN["settings"]
# The parameters of glibc's `mallopt`.
M_TRIM_THRESHOLD, M_MMAP_MAX = -1, -4


def pong() -> Any:
    settings = dict(PLAN["env_settings"])
    wrappers = settings.pop("wrappers")
    env = gymnasium.make(PLAN["env_id"], **settings)
    for name, arguments in wrappers:
        env = getattr(gymnasium.wrappers, name)(env, **arguments)
    return env


def vector_env(name: str, count: int) -> Any:
    mode = gymnasium.vector.AutoresetMode.SAME_STEP
    if name == "AtariVectorEnv":
        return ale_py.AtariVectorEnv("pong", count, autoreset_mode=mode, use_fire_reset=False)
    return getattr(gymnasium.vector, name)([pong] * count, copy=False, autoreset_mode=mode)


class Ppo:
    def __init__(self, envs: Any) -> None:
        self.torch: Any = importlib.import_module("torch")
        self.envs = envs
        self.device = PLAN["device"]
        self.torch.manual_seed(SETTINGS["seed"])
        network = importlib.import_module("ppo_networks").NatureCnn
        self.module = network(envs.single_observation_space.shape, int(envs.single_action_space.n)).to(self.device)
        self.optimizer = self.torch.optim.Adam(self.module.parameters(), lr=SETTINGS["learning_rate"], fused=True)
        self.observation, _ = envs.reset(seed=SETTINGS["seed"])

    def forward(self, pixels: Any) -> tuple[Any, Any]:
        logits, values = self.module(pixels.float().div_(255))
        return logits.log_softmax(1), values.squeeze(1)

    def collect(self, horizon: int) -> list[Any]:
        """The pixels, actions, log probabilities, advantages and targets. No game of Pong reaches the time limit here."""
        torch = self.torch
        pixels = torch.empty((horizon + 1, *self.observation.shape), dtype=torch.uint8, device=self.device)
        actions, logs, values, rewards, ends = [], [], [], [], []
        for step in range(horizon + 1):
            pixels[step].copy_(torch.from_numpy(self.observation))
            log_probabilities, value = self.forward(pixels[step])
            values.append(value)
            if step == horizon:
                break
            action = log_probabilities.exp().multinomial(1)
            actions.append(action)
            logs.append(log_probabilities.gather(1, action))
            self.observation, reward, terminated, truncated, _ = self.envs.step(action.squeeze(1).cpu().numpy())
            rewards.append(reward.copy())
            ends.append(terminated | truncated)
        value_rows = torch.stack(values).cpu().numpy()
        advantages = np.zeros_like(value_rows)
        for step in reversed(range(horizon)):
            future = ~ends[step] * (value_rows[step + 1] + SETTINGS["lambda"] * advantages[step + 1])
            advantages[step] = rewards[step] + SETTINGS["discount"] * future - value_rows[step]
        advantage, target = (torch.from_numpy(rows[:-1].ravel()).to(self.device) for rows in (advantages, advantages + value_rows))
        advantage = (advantage - advantage.mean()) / (advantage.std() + 1e-8)
        return [pixels[:-1].flatten(0, 1), torch.cat(actions), torch.cat(logs).squeeze(1), advantage, target]

    def iterate(self, horizon: int) -> None:
        torch, clip = self.torch, SETTINGS["clip"]
        with torch.no_grad():
            columns = self.collect(horizon)
        for _ in range(SETTINGS["epochs"]):
            for rows in torch.randperm(len(columns[0]), device=self.device).split(SETTINGS["minibatch"]):
                pixels, actions, drawn_with, advantages, targets = (column.index_select(0, rows) for column in columns)
                logs, values = self.forward(pixels)
                ratios = (logs.gather(1, actions).squeeze(1) - drawn_with).exp()
                objective = torch.minimum(ratios * advantages, ratios.clamp(1 - clip, 1 + clip) * advantages)
                entropies = -(logs.exp() * logs).sum(1)
                loss = (0.5 * (values - targets).square() - objective - PLAN["entropy"] * entropies).mean()
                loss.backward()
                torch.nn.utils.clip_grad_norm_(self.module.parameters(), 0.5)
                self.optimizer.step()
                self.optimizer.zero_grad()
        if not loss.isfinite().item():
            raise ArithmeticError("the training has diverged")


def keep_freed_memory() -> None:
    mallopt = ctypes.CDLL(None).mallopt
    mallopt(M_MMAP_MAX, 0)
    mallopt(M_TRIM_THRESHOLD, 1 << 30)


def steps_per_second(envs: Any, peer: dict[str, Any]) -> float:
    if peer["keeps_memory"]:
        keep_freed_memory()
    updates = peer["updates"]
    ppo = Ppo(envs)
    ppo.iterate(SETTINGS["minibatch"] // envs.num_envs)
    began = time.perf_counter()
    for _ in range(updates):
        ppo.iterate(SETTINGS["horizon"])
    return float(updates * SETTINGS["horizon"] * envs.num_envs / (time.perf_counter() - began))


def main() -> None:
    ale_py.ALEInterface.setLoggerMode(ale_py.LoggerMode.Warning)
    cv2.setNumThreads(1)
    # The workers are forked before PyTorch is loaded.
    all_envs = [vector_env(peer["class"], peer["envs"]) for peer in PLAN["peers"]]
    figures = [steps_per_second(envs, peer) for envs, peer in zip(all_envs, PLAN["peers"], strict=True)]
    for envs in all_envs:
        envs.close()
    print(json.dumps(figures))


if __name__ == "__main__":
    main()
