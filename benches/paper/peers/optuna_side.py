"""Optuna's side of the section on hyperparameter search. The argument is JSON: trials, seeds, and the bounds of each function."""
import json
import math
import statistics
import sys
import time

import optuna

HARTMANN = [
    (1.0, [10, 3, 17, 3.5, 1.7, 8], [0.1312, 0.1696, 0.5569, 0.0124, 0.8283, 0.5886]),
    (1.2, [0.05, 10, 17, 0.1, 8, 14], [0.2329, 0.4135, 0.8307, 0.3736, 0.1004, 0.9991]),
    (3.0, [3, 3.5, 1.7, 10, 17, 8], [0.2348, 0.1451, 0.3522, 0.2883, 0.3047, 0.6650]),
    (3.2, [17, 8, 0.05, 10, 0.1, 14], [0.4047, 0.8828, 0.8732, 0.5743, 0.1091, 0.0381]),
]
FUNCTIONS = {
    "Sphere": lambda x: sum(v * v for v in x),
    "Rosenbrock": lambda x: sum(100 * (b - a * a) ** 2 + (1 - a) ** 2 for a, b in zip(x, x[1:])),
    "Rastrigin": lambda x: sum(10 + v * v - 10 * math.cos(math.tau * v) for v in x),
    "Branin": lambda x: (x[1] - 5.1 / (4 * math.pi**2) * x[0] ** 2 + 5 / math.pi * x[0] - 6) ** 2
    + 10 * (1 - 1 / (8 * math.pi)) * math.cos(x[0])
    + 10
    - 0.397887,
    "Hartmann": lambda x: 3.32237 - sum(w * math.exp(-sum(a * (v - p) ** 2 for v, a, p in zip(x, *row))) for w, *row in HARTMANN),
}


def search(sampler, function, bounds, trials):
    study = optuna.create_study(sampler=sampler)
    study.optimize(lambda trial: function([trial.suggest_float(f"x{at}", *pair) for at, pair in enumerate(bounds)]), trials)
    return study.best_value


def rate(sampler, trials):
    began = time.perf_counter()
    search(sampler, FUNCTIONS["Sphere"], [(-5, 5)] * 2, trials)
    return trials / (time.perf_counter() - began)


optuna.logging.set_verbosity(optuna.logging.ERROR)
trials, seeds, problems = json.loads(sys.argv[1])
medians = [
    statistics.median(search(optuna.samplers.TPESampler(seed=seed), FUNCTIONS[name], bounds, trials) for seed in range(seeds))
    for name, bounds in problems
]
rates = [rate(optuna.samplers.RandomSampler(), 5000), rate(optuna.samplers.TPESampler(), 1000)]
print(json.dumps([optuna.__version__, rates, medians]))
