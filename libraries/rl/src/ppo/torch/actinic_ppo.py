"""The work of PPO on a device: answers for the simulators, and gradient steps. `actor.rs` has the Rust side.

The objective is that of `learner.rs`. `learn` only queues kernels, and does not wait for a GPU.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable
from typing import Any

from actinic_module import Module, constructor, torch

LOSSES = ("policy", "value", "entropy", "kl", "clipped")
NORMAL_ENTROPY = 0.5 * math.log(2 * math.pi * math.e)
LOG_RATIO_MAX = 2.0
# Negative infinity would make the entropy NaN.
FORBIDDEN_LOGIT = -1e30


def use_threads(count: int) -> None:
    if torch.get_num_threads() != count:
        torch.set_num_threads(count)


class Learner(Module):
    def __init__(self, construct: Callable[[tuple[int, ...], int], Any]) -> None:
        super().__init__(construct)
        self.threads: int = torch.get_num_threads()
        # The observations of each step of each rollout, by the rollout's round and id.
        self.kept: defaultdict[tuple[int, ...], list[Any]] = defaultdict(list)

    def load(self, parameters: Any, log_deviations: list[float], optimizer: Any, scaling: list[Any]) -> None:
        """Continues from the results of `end_update`. Before the first update, `optimizer` is `None`."""
        self.set_parameters(parameters)
        self.set_scaling(*scaling)
        self.log_deviations = torch.tensor(log_deviations, dtype=torch.float32, device=self.device, requires_grad=True)
        self.trained = [tensor for tensor in (*self.module.parameters(), self.log_deviations) if tensor.requires_grad and tensor.numel()]
        self.optimizer = torch.optim.Adam(self.trained, fused=True)
        # Adam would create this state with the first gradient of each tensor. In this way, its size is constant.
        for tensor in self.trained:
            steps = torch.zeros((), dtype=torch.float32, device=self.device)
            self.optimizer.state[tensor] = {"step": steps, "exp_avg": torch.zeros_like(tensor), "exp_avg_sq": torch.zeros_like(tensor)}
        if optimizer is not None:
            if len(optimizer) != sum(tensor.numel() for tensor in self.optimizer_state()):
                raise ValueError("the checkpoint has trained other parameters of the module; undo the change of `requires_grad`")
            self.fill(self.optimizer_state(), optimizer)
        self.losses = torch.zeros(len(LOSSES), device=self.device)

    def optimizer_state(self) -> list[Any]:
        return [self.optimizer.state[tensor][name] for tensor in self.trained for name in ("step", "exp_avg", "exp_avg_sq")]

    def set_scaling(self, ranges: Any, feature_max: float | None) -> None:
        self.low, self.high = self.to_device(ranges).view(*self.shape, 2).unbind(-1)
        self.feature_max = feature_max

    def features(self, observations: Any) -> Any:
        """As `Policy::features`."""
        if observations.dtype == torch.uint8:
            return observations.float().div_(255)
        features = (2 * observations - self.low - self.high) / (self.high - self.low)
        return features if self.feature_max is None else features.clamp_(-self.feature_max, self.feature_max)

    def infer(self, keys: list[list[int] | None], arrays: list[Any]) -> Any:
        """Returns the outputs for all observations, followed by their values. Keeps the observations that have a key."""
        # The simulators need CPUs meanwhile, and a thread that waits for a CPU delays all other threads.
        use_threads(max(1, self.threads // 2))
        observations = self.to_device(*arrays).view(-1, *self.shape)
        with torch.no_grad():
            results = self.forward(self.features(observations))
        width = math.prod(self.shape)
        for key, rows in zip(keys, observations.split([len(array) // width for array in arrays]), strict=True):
            if key is not None:
                self.kept[tuple(key)].append(rows)
        return self.to_host(results)

    def begin_update(self, keys: list[list[int]], scaling: list[Any]) -> int:
        """Returns the number of samples."""
        self.set_scaling(*scaling)
        self.observations = torch.cat([rows for key in keys for rows in self.kept.pop(tuple(key))])
        return len(self.observations)

    def log_probabilities(self, outputs: Any, actions: Any, masks: Any) -> tuple[Any, Any]:
        """Those of the actions, up to the same constant as in `model.rs`, and the entropies."""
        if self.log_deviations.numel():
            distances = (actions.view_as(outputs) - outputs) / self.log_deviations.exp()
            log_sum = self.log_deviations.sum()
            entropy = log_sum + NORMAL_ENTROPY * self.output_count
            return -0.5 * distances.square().sum(1) - log_sum, entropy.expand(len(outputs))
        if masks is not None:
            outputs = outputs.masked_fill(self.to_device(masks).view_as(outputs) == 0, FORBIDDEN_LOGIT)
        logs = outputs.log_softmax(1)
        return logs.gather(1, actions.long().unsqueeze(1)).squeeze(1), -(logs.exp() * logs).sum(1)

    def learn(self, batch: dict[str, Any], rates: dict[str, float]) -> None:
        """Takes one gradient step."""
        use_threads(self.threads)
        columns = [batch[name] for name in ("actions", "log_probabilities", "advantages", "targets")]
        actions, drawn_with, advantages, targets = self.to_device(*columns).split(list(map(len, columns)))
        outputs, values = self.forward(self.features(self.observations.index_select(0, self.to_device(batch["rows"]))))
        log_probabilities, entropies = self.log_probabilities(outputs, actions, batch["masks"])
        log_ratios = log_probabilities - drawn_with
        # A ratio at its limit keeps its gradient.
        log_ratios = log_ratios.detach().clamp(max=LOG_RATIO_MAX) + (log_ratios - log_ratios.detach())
        ratios = log_ratios.exp()
        clipped = ratios.clamp(1 - rates["clip"], 1 + rates["clip"])
        policy_losses = -torch.minimum(ratios * advantages, clipped * advantages)
        value_losses = 0.5 * (values - targets).square()
        (policy_losses + value_losses - rates["entropy"] * entropies).mean().backward()
        torch.nn.utils.clip_grad_norm_(self.trained, rates["gradient_norm_max"])
        self.optimizer.param_groups[0]["lr"] = rates["learning_rate"]
        self.optimizer.step()
        self.optimizer.zero_grad()
        with torch.no_grad():
            terms = (policy_losses, value_losses, entropies, ratios - 1 - log_ratios, (clipped != ratios).float())
            self.losses += torch.stack(terms).sum(1)

    def end_epoch(self) -> dict[str, float]:
        """Returns the sums over the samples since the last call."""
        sums = dict(zip(LOSSES, self.losses.tolist(), strict=True))
        self.losses.zero_()
        return sums

    def end_update(self, oldest_round: int) -> tuple[Any, Any, Any]:
        """Frees the rollouts from before `oldest_round`, and returns what has been learned."""
        self.observations = None
        for key in [key for key in self.kept if key[0] < oldest_round]:
            del self.kept[key]
        return self.parameters(), self.log_deviations.tolist(), self.to_host(self.optimizer_state())


def adapt(target: Any, args: Any, apply: Callable[[Any, Any], Any]) -> Learner:
    return Learner(constructor(target, args, apply))
