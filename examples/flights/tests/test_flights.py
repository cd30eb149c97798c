"""Runs the example embedded and on two nodes, and compares its values with those of plain pandas and NumPy.

Arguments: the executable, and the folder of scripts/flights.sh.
"""

import pathlib
import re
import subprocess
import sys
import tempfile

import numpy as np
import pandas as pd

program, data = sys.argv[1], pathlib.Path(sys.argv[2])
names, sizes = ["dep_delay", "distance", "hour", "wind_speed", "visib"], [40, 1000, 12, 10, 10]

weather = pd.read_csv(data / "weather.csv")[["origin", "time_hour", "wind_speed", "visib"]]
flights = pd.read_csv(data / "flights.csv").merge(weather, on=["origin", "time_hour"]).dropna(subset=[*names, "arr_delay"])
x = np.column_stack([np.ones(len(flights)), flights[names].to_numpy(float) / sizes])
y = (flights.arr_delay > 15).to_numpy(float)
known = int(0.8 * len(x) + 0.5)
train = int(0.75 * known + 0.5)

candidates = []
for penalty in [0.1, 0.01, 0.001, 0.0001]:
    weights = np.zeros(6)
    for _ in range(6):
        p = 1 / (1 + np.exp(-x[:train] @ weights))
        slope = x[:train].T @ (p - y[:train]) / train + penalty * weights
        curve = (x[:train].T * p * (1 - p)) @ x[:train] / train + penalty * np.eye(6)
        weights = weights - np.linalg.solve(curve, slope)
        margins = (2 * y[train:known] - 1) * (x[train:known] @ weights)
        candidates.append((np.log1p(np.exp(-margins)).mean(), weights))
loss, weights = min(candidates, key=lambda candidate: candidate[0])

for flags in [], ["--cluster"]:
    with tempfile.TemporaryDirectory() as out:
        printed = subprocess.run([program, data, out, *flags], check=True, stdout=subprocess.PIPE, text=True).stdout
        predicted = pd.concat(map(pd.read_parquet, sorted(pathlib.Path(out).glob("*.parquet"))))
    print(printed)
    assert "4 finished" in printed and f"{loss:.4f}" in printed
    assert ("a node is killed: Ok" in printed) == bool(flags)
    for name in ["carrier", "flight", *names]:
        assert predicted[name].tolist() == flights[name][known:].tolist(), name
    assert predicted.time_hour.tolist() == pd.to_datetime(flights.time_hour[known:]).tolist()
    assert predicted.is_late.tolist() == y[known:].astype(bool).tolist()
    np.testing.assert_allclose(predicted.chance, 1 / (1 + np.exp(-x[known:] @ weights)), rtol=1e-9)
    served = float(re.search(r"with the chance (\S+)", printed)[1])
    np.testing.assert_allclose(served, 1 / (1 + np.exp(-np.array([1, 0.5, 1.4, 17 / 12, 1.5, 0.4]) @ weights)), rtol=1e-9)
    print(f"{' '.join(flags) or 'embedded'}: {len(predicted)} predictions and the served one equal those of pandas and NumPy")
