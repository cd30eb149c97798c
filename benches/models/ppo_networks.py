"""The modules with which the sections about PPO learn."""

import math
import os
import pathlib
from typing import Any

import torch  # type: ignore[import-not-found]

nn: Any = torch.nn


def initialized(layer: Any, gain: float = math.sqrt(2)) -> Any:
    nn.init.orthogonal_(layer.weight, gain)
    nn.init.zeros_(layer.bias)
    return layer


def perceptron(inputs: int, outputs: int, gain: float) -> Any:
    hidden = [initialized(nn.Linear(inputs, 32)), nn.Tanh(), initialized(nn.Linear(32, 32)), nn.Tanh()]
    return nn.Sequential(*hidden, initialized(nn.Linear(32, outputs), gain))


class Perceptrons(nn.Module):  # type: ignore[misc]
    """At its first gradient step, a process adds its id and its device to the file `journal`."""

    def __init__(self, shape: tuple[int, ...], outputs: int, journal: str) -> None:
        super().__init__()
        self.journal = pathlib.Path(journal)
        self.has_learned = False
        self.policy = perceptron(shape[0], outputs, 0.01)
        self.value = perceptron(shape[0], 1, 0.5)

    def forward(self, features: Any) -> tuple[Any, Any]:
        if torch.is_grad_enabled() and not self.has_learned:
            self.has_learned = True
            with self.journal.open("a") as file:
                print(os.getpid(), features.device.type, file=file)
        return self.policy(features), self.value(features)


class NatureCnn(nn.Module):  # type: ignore[misc]
    """The network of Mnih et al. (2015), with one head for the policy and one for the value."""

    def __init__(self, shape: tuple[int, ...], outputs: int) -> None:
        super().__init__()
        layers = [nn.Conv2d(shape[0], 32, 8, 4), nn.Conv2d(32, 64, 4, 2), nn.Conv2d(64, 64, 3, 1)]
        convolutions = [part for layer in layers for part in (initialized(layer), nn.ReLU(inplace=True))]
        self.body = nn.Sequential(*convolutions, nn.Flatten(), initialized(nn.Linear(64 * 7 * 7, 512)), nn.ReLU(inplace=True))
        self.policy = initialized(nn.Linear(512, outputs), 0.01)
        self.value = initialized(nn.Linear(512, 1), 1.0)

    def forward(self, features: Any) -> tuple[Any, Any]:
        hidden = self.body(features)
        return self.policy(hidden), self.value(hidden)
