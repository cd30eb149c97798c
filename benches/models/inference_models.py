"""The networks of the sections about inference and serving, with random weights, and the classes with which Actinic runs them."""

import importlib
import json
import os
import signal
import time
from pathlib import Path
from typing import Any

import torch  # type: ignore[import-not-found]
from inference_inputs import BLOCKS, Inputs, Sizes

nn = torch.nn

# The scores of the encoder, and those of each image that are compared.
SCORES = 16


def convolution(inputs: int, outputs: int, kernel: int, stride: int = 1) -> list[Any]:
    layer = nn.Conv2d(inputs, outputs, kernel, stride, padding=kernel // 2, bias=False)
    nn.init.kaiming_normal_(layer.weight)
    return [layer, nn.BatchNorm2d(outputs)]


class Bottleneck(nn.Module):  # type: ignore[misc,name-defined]
    """He et al., "Deep Residual Learning for Image Recognition", 2015."""

    def __init__(self, inputs: int, width: int, stride: int) -> None:
        super().__init__()
        self.body = nn.Sequential(
            *convolution(inputs, width, 1),
            nn.ReLU(inplace=True),
            *convolution(width, width, 3, stride),
            nn.ReLU(inplace=True),
            *convolution(width, 4 * width, 1),
        )
        self.shortcut = nn.Identity() if inputs == 4 * width else nn.Sequential(*convolution(inputs, 4 * width, 1, stride))

    def forward(self, features: Any) -> Any:
        return self.body(features).add_(self.shortcut(features)).relu_()


class ImageNetwork(nn.Module):  # type: ignore[misc,name-defined]
    def __init__(self, sizes: Sizes) -> None:
        super().__init__()
        self.side = sizes.side
        layers = [*convolution(3, sizes.channels, 7, 2), nn.ReLU(inplace=True), nn.MaxPool2d(3, 2, padding=1)]
        channels = sizes.channels
        for stage, blocks in enumerate(sizes.stages):
            width = sizes.channels * 2**stage
            for block in range(blocks):
                layers.append(Bottleneck(channels, width, stride=2 if stage > 0 and block == 0 else 1))
                channels = 4 * width
        self.body = nn.Sequential(*layers).to(memory_format=torch.channels_last)
        self.head = nn.Linear(channels, 1_000)

    def forward(self, pixels: Any) -> Any:
        images = pixels.view(-1, self.side, self.side, 3).permute(0, 3, 1, 2).to(self.head.weight.dtype) / 255
        return self.head(self.body(images).mean((2, 3)))


class Encoder(nn.Module):  # type: ignore[misc,name-defined]
    """Devlin et al., "BERT", 2018. It classifies a text by the features of its first token."""

    def __init__(self, sizes: Sizes) -> None:
        super().__init__()
        width = sizes.width
        self.words = nn.Embedding(sizes.vocabulary, width)
        self.positions = nn.Parameter(torch.randn(sizes.tokens, width))
        layers = (nn.TransformerEncoderLayer(width, width // 64, 4 * width, 0.0, "gelu", batch_first=True) for _ in range(sizes.layers))
        self.body = nn.Sequential(nn.LayerNorm(width), *layers)
        self.head = nn.Linear(width, SCORES)

    def forward(self, tokens: Any) -> Any:
        return self.head(self.body(self.words(tokens) + self.positions)[:, 0])


class Model:
    """A network, with its inputs on the device."""

    def __init__(self, kind: str, size: str, device: str) -> None:
        self.device = device
        inputs = Inputs(kind, size)
        torch.manual_seed(0)
        # Ray would limit the threads to the CPUs of its actor.
        torch.set_num_threads(len(os.sched_getaffinity(0)) if device == "cpu" else 1)
        # cuDNN would build a kernel for each new size of a batch.
        torch.backends.cuda.enable_cudnn_sdp(False)
        with torch.device(device):
            network = ImageNetwork(inputs.sizes) if kind == "images" else Encoder(inputs.sizes)
        self.network = network.to(torch.bfloat16 if device == "cuda" else torch.float32).eval()
        self.blocks = [torch.from_numpy(inputs.array(block)).to(device) for block in range(BLOCKS)]

    def compute(self, inputs: Any) -> Any:
        with torch.inference_mode():
            return self.network(inputs)

    def expected(self) -> list[list[float]]:
        """The first scores of each row of all blocks."""
        return list(torch.cat([self.compute(block)[:, :SCORES] for block in self.blocks]).tolist())

    def rate_alone(self, rows: int | None, seconds: float) -> float:
        """The rows a second, in batches of this size that already lie on the device."""
        batches = [block[:rows] for block in self.blocks]
        self.compute(batches[0]).cpu()
        began = time.perf_counter()
        count = 0
        while True:
            scores = self.compute(batches[count % BLOCKS])
            count += 1
            if time.perf_counter() - began > seconds:
                break
        scores.cpu()
        return count * len(scores) / (time.perf_counter() - began)

    def write_reference(self, file: str, seconds: float) -> None:
        Path(file).write_text(json.dumps({"expected": self.expected(), "rate": self.rate_alone(None, seconds)}), encoding="utf-8")

    def score(self, array: Any) -> Any:
        return self.compute(torch.from_numpy(array).to(self.device)).float().cpu().numpy()


class Step(Model):
    def __init__(self, kind: str, size: str, device: str, reference: str, seconds: float) -> None:
        super().__init__(kind, size, device)
        self.write_reference(reference, seconds)

    def __call__(self, batch: dict[str, Any]) -> dict[str, Any]:
        return {"scores": self.compute(batch["input"])}


class Served(Model):
    def __init__(self, size: str, device: str) -> None:
        super().__init__("tokens", size, device)
        self.on_main_thread = importlib.import_module("actinic_runner").on_main_thread

    def requests(self) -> Any:
        return torch.cat(self.blocks).tolist()

    def measure(self, rows: int, seconds: float) -> Any:
        return self.on_main_thread(lambda: self.rate_alone(rows, seconds))

    def predict(self, tokens: Any) -> Any:
        return self.on_main_thread(lambda: self.score(tokens))


class Lookup:
    """The step of `check/inference`. It looks up three times each id, and logs each batch. It kills its worker once, at `fatal_id`."""

    def __init__(self, device: str, ids: int, fatal_id: int | None, folder: str) -> None:
        self.device = device
        self.fatal_id = fatal_id
        self.folder = Path(folder)
        self.table = 3 * torch.arange(ids, dtype=torch.float32, device=device)[:, None]
        self.reused = torch.empty(ids, device=device)

    def __call__(self, batch: dict[str, Any]) -> dict[str, Any]:
        ids = batch["id"]
        assert ids.device.type == self.device, ids.device
        # Texts stay on the host, so reading them does not wait for the device.
        names = batch["name"].tolist()
        with open(self.folder / "batches", "a", encoding="utf-8") as log:
            print(names[0], file=log)
        if str(self.fatal_id) in names and not (self.folder / "killed").exists():
            (self.folder / "killed").touch()
            os.kill(os.getppid(), signal.SIGKILL)
        if self.device == "cuda":
            # About 10 ms, in which the host goes on to later batches.
            torch.cuda._sleep(20_000_000)
        tripled = self.reused[: len(ids)].copy_(nn.functional.embedding(ids, self.table)[:, 0])
        # bf16 holds these numbers exactly, and f16 does not.
        large = ((ids % 256) * 2.0**100).bfloat16().requires_grad_()
        return {"id": ids, "name": batch["name"], "tripled": tripled, "large": large, "is_even": ids % 2 == 0}
