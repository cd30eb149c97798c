"""Takes the place of the adapters that need PyTorch: a linear policy in NumPy, with plain gradient steps.

After each update, it writes what it has seen into `report.json`. A file `exit` or `raise` in that folder causes one fault.
"""

import json
import os
import pathlib
import sys

import numpy as np


def log_softmax(logits):
    logits = logits - logits.max(1, keepdims=True)
    return logits - np.log(np.exp(logits).sum(1, keepdims=True))


class Linear:
    def __init__(self, folder):
        self.folder = pathlib.Path(folder)
        self.kept = {}
        with open(self.folder / "processes", "a") as file:
            print(os.getpid(), file=file)

    def create(self, shape, outputs, device, seed):
        self.width = int(np.prod(shape))
        self.device = device
        self.weight = np.zeros((self.width, outputs), np.float32)
        return [("renamed" if (self.folder / "rename").exists() else "weight", self.weight.shape)]

    def parameters(self):
        return self.weight.ravel()

    def set_parameters(self, array):
        self.weight = array.reshape(self.weight.shape).copy()

    def outputs(self, features):
        return (features.reshape(-1, self.width) @ self.weight).ravel()

    def load(self, parameters, log_deviations, optimizer, scaling):
        self.set_parameters(parameters)
        self.steps = 0 if optimizer is None else int(optimizer[0])
        self.low, self.high = scaling[0].reshape(-1, 2).T

    def features(self, observations):
        return (2 * observations.reshape(-1, self.width).astype(np.float32) - self.low - self.high) / (self.high - self.low)

    def infer(self, keys, arrays):
        for key, array in zip(keys, arrays):
            if key is not None:
                self.kept.setdefault(tuple(key), []).append(array)
        features = self.features(np.concatenate(arrays))
        # The value of an observation is 5 plus its first feature.
        return np.concatenate([self.outputs(features), 5 + features[:, 0]])

    def begin_update(self, keys, scaling):
        self.observations = np.concatenate([array for key in keys for array in self.kept.pop(tuple(key))]).reshape(-1, self.width)
        self.first_logits = self.features(self.observations) @ self.weight
        self.low, self.high = scaling[0].reshape(-1, 2).T
        self.report = {"ratio_error": 0.0, "targets": []}
        return len(self.observations)

    def learn(self, batch, rates):
        features = self.features(self.observations[batch["rows"]])
        taken = np.arange(len(features)), batch["actions"].astype(int)
        penalty = 0 if batch["masks"] is None else -1e9 * (batch["masks"].reshape(len(features), -1) == 0)
        drawn_with = log_softmax(self.first_logits[batch["rows"]] + penalty)[taken]
        self.report["ratio_error"] = max(self.report["ratio_error"], float(abs(drawn_with - batch["log_probabilities"]).max()))
        self.report["targets"] = sorted({*self.report["targets"], *(round(x, 3) for x in batch["targets"].tolist())})
        slopes = -np.exp(log_softmax(features @ self.weight + penalty))
        slopes[taken] += 1
        self.weight += rates["learning_rate"] * features.T @ (slopes * batch["advantages"][:, None]) / len(features)
        self.steps += 1
        if (fault := self.folder / "raise").exists():
            fault.unlink()
            raise MemoryError("the device is full")
        if (fault := self.folder / "exit").exists():
            if not fault.read_text():
                fault.unlink()
            os._exit(1)

    def end_epoch(self):
        return dict.fromkeys(["policy", "value", "entropy", "kl", "clipped"], 0.0)

    def end_update(self, oldest_round):
        self.kept = {key: steps for key, steps in self.kept.items() if key[0] >= oldest_round}
        self.report |= {"steps": self.steps, "kept": len(self.kept), "type": self.observations.dtype.name, "device": self.device}
        (self.folder / "report.json").write_text(json.dumps(self.report))
        return self.parameters(), [], np.array([self.steps], np.float32)


def adapt(target, args, apply):
    return apply(target, args)


sys.modules["actinic_module"] = sys.modules["actinic_ppo"] = sys.modules[__name__]
