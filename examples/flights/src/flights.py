"""The Python of the example: a step of pandas, a training loop, and its model. The model is a logistic regression."""

import pickle
from typing import Any

import numpy as np  # type: ignore[import-not-found]

# Each feature with its usual size.
FEATURES = {"dep_delay": 40, "distance": 1000, "hour": 12, "wind_speed": 10, "visib": 10}


def prepare(flights: Any) -> Any:
    flights = flights.dropna(subset=[*FEATURES, "arr_delay"])
    return flights[["time_hour", "carrier", "flight", *FEATURES]].assign(is_late=flights.arr_delay > 15)


def inputs(features: Any) -> Any:
    return np.insert(np.asarray(features, "float64") / list(FEATURES.values()), 0, 1.0, axis=1)


def chances(x: Any, weights: Any) -> Any:
    return 1 / (1 + np.exp(-x @ weights))


def fit(penalty: float) -> None:
    """Each epoch is one step of Newton's method."""
    from actinic import worker

    def mean(dataset: str, epoch: int, weights: Any, of_rows: Any) -> Any:
        total, rows = 0.0, 0
        for batch in worker.epoch(dataset, 16_384, seed=epoch):
            if batch.weight > 0:
                total += of_rows(inputs(batch.numpy(list(FEATURES), "float64")), batch.numpy("is_late", "float64"), weights)
                rows += len(batch)
        return worker.allreduce(total) / worker.allreduce(rows)

    done, weights = worker.restore((0, np.zeros(1 + len(FEATURES))))
    for epoch in range(done + 1, 7):
        slope = mean("train", epoch, weights, lambda x, y, w: x.T @ (chances(x, w) - y)) + penalty * weights
        curve = mean("train", epoch, weights, lambda x, _, w: x.T * chances(x, w) * chances(-x, w) @ x)
        weights = weights - np.linalg.solve(curve + penalty * np.eye(len(weights)), slope)
        loss = mean("check", epoch, weights, lambda x, y, w: np.logaddexp(0, (1 - 2 * y) * (x @ w)).sum())
        worker.save(epoch, {"loss": loss}, (epoch, weights))


class Model:
    def __init__(self, state: bytes) -> None:
        _, self.weights = pickle.loads(state)

    def __call__(self, flights: Any) -> Any:
        return flights.assign(chance=chances(inputs(flights[list(FEATURES)]), self.weights))

    def predict(self, flight: dict[str, float]) -> float:
        return float(chances(inputs([[flight[name] for name in FEATURES]]), self.weights)[0])
