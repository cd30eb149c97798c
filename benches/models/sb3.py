"""The time of `hopper --train-only` beside that of Stable-Baselines3, with the same settings of PPO, each with its start.

usage: sb3.py HOPPER [STEPS [ENVIRONMENT]]
"""

import os
import subprocess
import sys
import tempfile
import time


def train(env: str, steps: int) -> None:
    from stable_baselines3 import PPO  # type: ignore[import-not-found]
    from stable_baselines3.common import env_util, vec_env  # type: ignore[import-not-found]

    envs = vec_env.VecNormalize(env_util.make_vec_env(env, n_envs=16))
    PPO("MlpPolicy", envs, n_steps=128, batch_size=128, n_epochs=10, learning_rate=4e-4, seed=1).learn(steps)


def seconds(command: list[str]) -> float:
    began = time.perf_counter()
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, env=os.environ | {"ACTINIC_PYTHON": sys.executable})
    return time.perf_counter() - began


def main(hopper: str, steps: str = "100000", env: str = "Hopper-v5") -> None:
    with tempfile.TemporaryDirectory() as out:
        own = seconds([hopper, "--train-only", "--env", f"gymnasium:{env}", "--steps", steps, "--out", out])
    print(f"{env}, {steps} steps: Actinic {own:.1f} s, with its evaluations", flush=True)
    peer = seconds([sys.executable, __file__, "--train", env, steps])
    print(f"Stable-Baselines3 {peer:.1f} s; Actinic takes {own / peer:.2f} of that")


if __name__ == "__main__":
    if sys.argv[1] == "--train":
        train(sys.argv[2], int(sys.argv[3]))
    else:
        main(*sys.argv[1:])
