"""Trains the network of `actinic-models convnet` with it and with PyTorch's DistributedDataParallel, one after the other.

Each worker has one thread. The times are those of the steps, without start, evaluation and checkpoints. The script fails if PyTorch
gets other scores from the saved model, or if Actinic is less accurate by three points.
"""

import argparse
import gzip
import math
import os
import re
import subprocess
import sys
import tempfile
import time
from collections import OrderedDict
from pathlib import Path
from typing import Any

import numpy as np  # type: ignore[import-not-found]
import safetensors.torch  # type: ignore[import-not-found]
import torch  # type: ignore[import-not-found]

DIGITS = Path(__file__).resolve().parents[2] / "libraries/train/data/digits.csv.gz"
# As in examples/models/src/convnet.rs.
BATCH = 64
LEARNING_RATE = 0.05
MOMENTUM = 0.9
HELD_OUT = 360


def load(folder: Path | None, part: str) -> tuple[Any, Any]:
    """The images and labels of the part `train` or `t10k`."""
    if folder:
        pixels, labels = (
            np.frombuffer(gzip.decompress((folder / f"{part}-{name}-ubyte.gz").read_bytes()), np.uint8, offset=header)
            for name, header in [("images-idx3", 16), ("labels-idx1", 8)]
        )
        pixels = pixels / 255
    else:
        rows = np.loadtxt(DIGITS, delimiter=",")
        rows = rows[:-HELD_OUT] if part == "train" else rows[-HELD_OUT:]
        pixels, labels = rows[:, :-1] / 16, rows[:, -1]
    side = math.isqrt(pixels.size // len(labels))
    return torch.tensor(pixels).float().reshape(-1, 1, side, side), torch.tensor(labels).long()


def network(images: Any, labels: Any) -> Any:
    nn = torch.nn
    layers = OrderedDict(
        conv1=nn.Conv2d(1, 16, 3, stride=2, padding=1),
        relu1=nn.ReLU(),
        conv2=nn.Conv2d(16, 32, 3, stride=2, padding=1),
        relu2=nn.ReLU(),
        flatten=nn.Flatten(),
        hidden=nn.Linear(32 * math.ceil(images.shape[-1] / 4) ** 2, 64),
        relu3=nn.ReLU(),
        head=nn.Linear(64, int(labels.max()) + 1),
    )
    for name in ("conv1", "conv2", "hidden", "head"):
        nn.init.kaiming_uniform_(layers[name].weight)
        nn.init.zeros_(layers[name].bias)
    return nn.Sequential(layers)


def work(rank: int, settings: argparse.Namespace, folder: str) -> None:
    torch.set_num_threads(1)
    torch.distributed.init_process_group("gloo", f"file://{folder}/store", rank=rank, world_size=settings.workers)
    torch.manual_seed(1)
    images, labels = load(settings.images, "train")
    model = torch.nn.parallel.DistributedDataParallel(network(images, labels))
    optimizer = torch.optim.SGD(model.parameters(), lr=LEARNING_RATE, momentum=MOMENTUM)
    torch.distributed.barrier()
    began = time.perf_counter()
    for epoch in range(settings.epochs):
        optimizer.param_groups[0]["lr"] = LEARNING_RATE * (1 - epoch / settings.epochs)
        for step in torch.randperm(len(labels)).split(BATCH):
            own = step.tensor_split(settings.workers)[rank]
            optimizer.zero_grad()
            loss = torch.nn.functional.cross_entropy(model(images[own]), labels[own], reduction="sum")
            (loss * settings.workers / len(step)).backward()
            optimizer.step()
    seconds = time.perf_counter() - began
    if rank == 0:
        safetensors.torch.save_file(model.module.state_dict(), f"{folder}/model.safetensors")
        Path(folder, "seconds").write_text(str(seconds))
    torch.distributed.destroy_process_group()


def scores_of(folder: str, images: Any, labels: Any) -> Any:
    model = network(images, labels)
    model.load_state_dict(safetensors.torch.load_file(f"{folder}/model.safetensors"))
    with torch.no_grad():
        return model(images)


def with_actinic(settings: argparse.Namespace, test: tuple[Any, Any], loses_node: bool) -> tuple[float, Any]:
    """The seconds of the steps, and the scores that PyTorch gets from the saved model."""
    with tempfile.TemporaryDirectory() as folder:
        command = [settings.executable, "convnet", "--folder", folder, "--epochs", str(settings.epochs)]
        command += ["--workers", str(settings.workers), *([] if loses_node else ["--keep-nodes"])]
        command += ["--images", settings.images] if settings.images else []
        output = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
        epochs = re.findall(r"epoch (\d+): .* ([\d.]+) s, (\d+) workers", output)
        assert [int(epoch) for epoch, _, _ in epochs] == list(range(1, settings.epochs + 1)), output
        assert int(epochs[-1][2]) == settings.workers - loses_node, output
        scores = scores_of(folder, *test)
        own = safetensors.torch.load_file(f"{folder}/scores.safetensors")["scores"]
    torch.testing.assert_close(scores, own, atol=1e-3, rtol=1e-3)
    assert torch.equal(scores.argmax(1), own.argmax(1))
    return sum(float(seconds) for _, seconds, _ in epochs), scores


def with_pytorch(settings: argparse.Namespace, test: tuple[Any, Any]) -> tuple[float, Any]:
    os.environ["GLOO_SOCKET_IFNAME"] = "lo0" if sys.platform == "darwin" else "lo"
    with tempfile.TemporaryDirectory() as folder:
        torch.multiprocessing.spawn(work, (settings, folder), settings.workers)
        return float(Path(folder, "seconds").read_text()), scores_of(folder, *test)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("executable", help="actinic-models")
    parser.add_argument("--images", type=Path, help="a folder with MNIST or Fashion-MNIST, instead of the digits")
    parser.add_argument("--epochs", type=int, default=20, help="2 or more")
    parser.add_argument("--workers", type=int, default=2)
    settings = parser.parse_args()
    test = load(settings.images, "t10k")
    results = {
        "Actinic, candle": with_actinic(settings, test, loses_node=False),
        "the same, with a lost node": with_actinic(settings, test, loses_node=True),
        f"PyTorch {torch.__version__}, DDP": with_pytorch(settings, test),
    }
    print(f"{settings.workers} workers, {settings.epochs} epochs; PyTorch gets the same predictions from the saved models")
    accuracies = [float((scores.argmax(1) == test[1]).double().mean()) for _, scores in results.values()]
    for (name, (seconds, _)), accuracy in zip(results.items(), accuracies):
        print(f"{name:28}{seconds:8.2f} s{100 * accuracy:8.1f} % right")
    assert min(accuracies[:2]) > accuracies[2] - 0.03


if __name__ == "__main__":
    main()
