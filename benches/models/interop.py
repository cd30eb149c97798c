"""Checks the weights and event files of actinic-train with PyTorch and TensorBoard.

usage: python interop.py COMMAND...

COMMAND runs the tests `interop::` of libraries/train. They read the files that PyTorch has written, and write their own.
"""

import importlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

torch = importlib.import_module("torch")
safetensors = importlib.import_module("safetensors.torch")

TYPES = {
    "f64": torch.float64,
    "f32": torch.float32,
    "f16": torch.float16,
    "bf16": torch.bfloat16,
    **{f"i{bits}": getattr(torch, f"int{bits}") for bits in (8, 16, 32, 64)},
    **{f"u{bits}": getattr(torch, f"uint{bits}") for bits in (8, 16, 32, 64)},
}
NUMBERS = [[0, 1, 2], [3, 4, 5]]
# The first run reports steps 1 to 7, and saves step 4. The second one continues with twice the values.
CURVE = [(step, float(step if step <= 4 else 2 * step)) for step in range(1, 11)]


def perceptron() -> Any:
    nn = torch.nn
    return nn.Sequential(nn.Linear(64, 24), nn.ReLU(), nn.Linear(24, 16), nn.ReLU(), nn.Linear(16, 10))


def write(folder: Path, dtype: Any) -> None:
    folder.mkdir()
    types = {name: torch.tensor(NUMBERS).to(each) for name, each in TYPES.items()}
    safetensors.save_file(types, folder / "types.safetensors")
    model = perceptron().to(dtype)
    safetensors.save_file(model.state_dict(), folder / "perceptron.safetensors", metadata={"format": "pt"})
    inputs = torch.rand(50, 64)
    answers = {"inputs": inputs, "outputs": model.float()(inputs).detach()}
    safetensors.save_file(answers, folder / "answers.safetensors")


def check_weights(folder: Path) -> None:
    types = safetensors.load_file(folder / "types.safetensors")
    found = {name: (tensor.dtype, tensor.tolist()) for name, tensor in types.items()}
    assert found == {name: (dtype, NUMBERS) for name, dtype in TYPES.items()}, found
    model = perceptron()
    model.load_state_dict(safetensors.load_file(folder / "perceptron.safetensors"))
    answers = safetensors.load_file(folder / "answers.safetensors")
    difference = float((model(answers["inputs"]).detach() - answers["outputs"]).abs().max())
    assert difference < 1e-4, difference
    print(f"PyTorch {torch.__version__} loads {len(types)} types; the perceptron differs by {difference:.1e} at most")


def served_curve(log: Path) -> list[tuple[int, float]]:
    """The points that the TensorBoard with this log serves at present."""
    address = re.search(r"http://127\.0\.0\.1:\d+", log.read_text())
    if not address:
        return []
    client = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with client.open(f"{address[0]}/data/plugin/scalars/scalars?run=actinic&tag=train/loss", timeout=30) as answer:
            return [(step, value) for _, step, value in json.load(answer)]
    except urllib.error.HTTPError:
        return []


def check_curve(folder: Path, load_fast: str) -> None:
    log = folder / "tensorboard.log"
    options = ["--logdir", str(folder), "--host", "127.0.0.1", "--port", "0", "--load_fast", load_fast]
    command = [sys.executable, "-m", "tensorboard.main", *options]
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as server:
        try:
            deadline = time.monotonic() + 180
            while (curve := served_curve(log)) != CURVE:
                assert server.poll() is None and time.monotonic() < deadline, f"{curve}\n{log.read_text()}"
                time.sleep(0.5)
        finally:
            server.terminate()
    print(f"TensorBoard with --load_fast {load_fast} shows each step of a resumed run once")


def main(command: list[str]) -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for dtype in ("f64", "f32", "f16", "bf16"):
            write(folder / f"torch-{dtype}", TYPES[dtype])
        subprocess.run(command, env={**os.environ, "ACTINIC_INTEROP_FOLDER": name}, check=True)
        check_weights(folder / "actinic")
        for load_fast in ("true", "false"):
            check_curve(folder, load_fast)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(sys.argv[1:])
