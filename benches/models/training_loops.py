"""The loops of the sections about training. As a script, it runs the loop that its first argument names, for `torchrun`.

The second argument has the loop's keyword arguments as JSON. Rank 0 prints the result as JSON.
"""

import hashlib
import importlib
import json
import os
import signal
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import torch  # type: ignore[import-not-found]

# The words, the width and the layers of an encoder, and the shape of one rank's batch. With Adam, the states have 270 MB and 1.3 GB.
ENCODERS = {"tiny": (100, 128, 2, (2, 8)), "cpu": (3_200, 384, 12, (4, 16)), "cuda": (32_000, 768, 12, (32, 128))}
CLASSES = 10
WARM_UP_STEPS = 2


def actinic() -> Any:
    """It is imported late, since the peers do not have it."""
    return importlib.import_module("actinic")


def distributed(name: str) -> Any:
    return importlib.import_module(f"torch.distributed.{name}")


def join(device: str) -> tuple[int, int]:
    """Returns the rank and the size. NCCL refuses two ranks on one GPU."""
    has_own_gpu = device == "cuda" and os.environ["WORLD_SIZE"] == "1"
    torch.distributed.init_process_group("cpu:gloo,cuda:nccl" if has_own_gpu else "gloo")
    return torch.distributed.get_rank(), torch.distributed.get_world_size()


def clock(device: str) -> float:
    if device == "cuda":
        torch.cuda.synchronize()
    return time.perf_counter()


def digest(tensors: dict[str, Any]) -> str:
    hashed = hashlib.sha256()
    for name in sorted(tensors):
        hashed.update(tensors[name].detach().cpu().contiguous().numpy())
    return hashed.hexdigest()


class Encoder(torch.nn.Module):  # type: ignore[misc]
    def __init__(self, size: str) -> None:
        super().__init__()
        self.words, width, layers, self.batch = ENCODERS[size]
        self.embedding = torch.nn.Embedding(self.words, width)
        blocks = (torch.nn.TransformerEncoderLayer(width, width // 64, 4 * width, dropout=0.0, batch_first=True) for _ in range(layers))
        self.blocks = torch.nn.Sequential(*blocks)
        self.head = torch.nn.Linear(width, CLASSES)

    def random_batch(self) -> Any:
        return torch.randint(self.words, self.batch, device=self.head.weight.device)

    def forward(self, tokens: Any) -> Any:
        """Returns the loss."""
        with torch.autocast("cuda", torch.bfloat16, enabled=tokens.is_cuda):
            return torch.nn.functional.cross_entropy(self.head(self.blocks(self.embedding(tokens)).mean(1)), tokens[:, 0] % CLASSES)


def encoder(device: str, size: str) -> tuple[Any, Any]:
    torch.manual_seed(1)
    with torch.device(device):
        model = Encoder(size)
    return model, torch.optim.Adam(model.parameters(), lr=1e-5)


def descend(optimizer: Any, loss: Any) -> Any:
    optimizer.zero_grad()
    loss.backward()
    optimizer.step()
    return loss


def steps(device: str, size: str, count: int, folder: str) -> dict[str, float]:
    """Times steps with a report after every tenth, and one checkpoint in the middle. The time ends when that checkpoint is written."""
    worker = actinic().worker if "ACTINIC_TRAINER" in os.environ else None
    rank, _ = join(device)
    module, optimizer = encoder(device, size)
    model = torch.nn.parallel.DistributedDataParallel(module)
    torch.manual_seed(2 + rank)
    for _ in range(WARM_UP_STEPS):
        descend(optimizer, model(module.random_batch()))
    began = clock(device)
    for step in range(1, count + 1):
        loss = descend(optimizer, model(module.random_batch()))
        if step % 10 == 0 and worker:
            worker.report(step, {"loss": loss})
        elif step % 10 == 0 and rank == 0:
            print(step, loss.item())
        if step == count // 2:
            state = {"step": step, "model": module.state_dict(), "optimizer": optimizer.state_dict()}
            if worker:
                worker.save(step, {"loss": loss}, state)
            elif rank == 0:
                torch.save(state, Path(folder, "state.pt"))
    if worker:
        worker.wait_for_save()
    figures = {"rate": count / (clock(device) - began), "loss": loss.item()}
    torch.distributed.destroy_process_group()
    return figures


def checkpoints(device: str, size: str, rounds: int, folder: str) -> dict[str, Any]:
    """Times each way to save one state, in turns. The model changes while a way writes, and the last files are compared with the state."""
    worker, dcp, staging = actinic().worker, distributed("checkpoint"), distributed("checkpoint.staging")
    join(device)
    model, optimizer = encoder(device, size)
    descend(optimizer, model(model.random_batch()))
    state = {"model": model.state_dict(), "optimizer": optimizer.state_dict()}
    # Each keeps its memory between saves. The first pins it, which needs a GPU.
    if device == "cuda":
        stager = staging.BlockingAsyncStager(cache_staged_state_dict=True)
    else:
        stager = staging.DefaultStager(staging.StagingOptions(False, False, False, False))

    # Each way returns a function that waits for its files.
    def ours(step: int) -> Any:
        worker.save(step, {}, state)
        return worker.wait_for_save

    def blocking(_step: int) -> Any:
        torch.save(state, Path(folder, "state.pt"))
        return lambda: None

    ways: dict[str, Callable[[int], Any]] = {
        "worker.save": ours,
        "async_save": lambda step: dcp.async_save(state, checkpoint_id=Path(folder, f"plain-{step}")).result,
        "async_save with a kept stager": lambda step: dcp.async_save(state, checkpoint_id=Path(folder, f"kept-{step}"), async_stager=stager).result,
        "torch.save": blocking,
    }
    times: dict[str, list[tuple[float, float]]] = {name: [] for name in ways}
    for step in range(rounds):
        for name, save in ways.items():
            if name == "worker.save":
                expected = model.head.bias.cpu().clone()
            began = clock(device)
            wait = save(step)
            stall = clock(device) - began
            model.head.bias.data += 1
            wait()
            times[name].append((stall, clock(device) - began))
    saved = actinic().load(Path(folder, "checkpoint.bin"))["model"]
    assert saved["head.bias"].equal(expected) and saved["embedding.weight"].equal(model.embedding.weight.cpu())
    stager.close()
    torch.distributed.destroy_process_group()
    return {
        "bytes": Path(folder, "checkpoint.bin").stat().st_size,
        "ways": [
            {"name": name, "first": first[0], "stall": statistics.median(t[0] for t in later), "written": statistics.median(t[1] for t in later)}
            for name, (first, *later) in times.items()
        ],
    }


def perceptron(device: str) -> Any:
    """Its kernels are deterministic on a GPU too. No number of ranks divides its sizes."""
    torch.manual_seed(1)
    return torch.nn.Sequential(torch.nn.Linear(33, 701), torch.nn.Tanh(), torch.nn.Linear(701, 701), torch.nn.Tanh(), torch.nn.Linear(701, 1)).to(device)


def squared_error(model: Any, step: int, rank: int, size: int, device: str) -> Any:
    inputs = torch.randn(16, 33, generator=torch.Generator().manual_seed(step))[rank::size].to(device)
    return (model(inputs) - inputs[:, :1]).square().mean()


def survive(device: str, is_killed: bool) -> str:
    """Returns the digest of the last weights. In the first group, rank 0 can be killed while it writes its third checkpoint."""
    worker = actinic().worker
    rank, size = join(device)
    module = perceptron(device)
    optimizer = torch.optim.Adam(module.parameters())
    state = worker.restore({"step": 0})
    is_first_group = os.environ["TORCHELASTIC_RESTART_COUNT"] == "0"
    assert state["step"] in ((0,) if is_first_group else (8, 12)), state["step"]
    if state["step"]:
        module.load_state_dict(state["model"])
        optimizer.load_state_dict(state["optimizer"])
    model = torch.nn.parallel.DistributedDataParallel(module)
    for step in range(state["step"] + 1, 21):
        loss = descend(optimizer, squared_error(model, step, rank, size, device))
        if step % 4 == 0:
            worker.save(step, {"loss": loss}, {"step": step, "model": module.state_dict(), "optimizer": optimizer.state_dict()})
        if is_killed and is_first_group and (step, rank) == (12, 0):
            os.kill(os.getpid(), signal.SIGKILL)
    torch.distributed.destroy_process_group()
    return digest(module.state_dict())


def sharded(device: str, last_step: int, file: str) -> int:
    """Trains with FSDP up to `last_step`, and compares with a model that was never sharded or saved. Returns the restored step."""
    worker, dcp, states = actinic().worker, distributed("checkpoint"), distributed("checkpoint.state_dict")
    rank, size = join(device)
    model = perceptron(device)
    mesh = distributed("device_mesh").init_device_mesh(device, (size,))
    for layer in (*model[::2], model):
        distributed("fsdp").fully_shard(layer, mesh=mesh)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01, momentum=0.9)

    def state_at(step: int) -> dict[str, Any]:
        weights, moments = states.get_state_dict(model, optimizer)
        return {"step": step, "model": weights, "optimizer": moments}

    done = 0
    if reader := worker.storage_reader():
        state = state_at(0)
        dcp.load(state, storage_reader=reader)
        states.set_state_dict(model, optimizer, model_state_dict=state["model"], optim_state_dict=state["optimizer"])
        done = state["step"]
    for step in range(done + 1, last_step + 1):
        loss = descend(optimizer, squared_error(model, step, rank, size, device))
        dcp.save(state_at(step), storage_writer=worker.storage_writer(step, {"loss": loss}))
    worker.wait_for_save()

    reference = perceptron("cpu")
    plain_optimizer = torch.optim.SGD(reference.parameters(), lr=0.01, momentum=0.9)
    for step in range(1, last_step + 1):
        descend(plain_optimizer, squared_error(reference, step, 0, 1, "cpu"))
    whole = actinic().load(file)
    assert whole["step"] == last_step
    torch.testing.assert_close(whole["model"], dict(reference.state_dict()), rtol=1e-4, atol=1e-5)
    if size == 1:
        # Without `storage_writer`, a rank gets its own shards back.
        worker.save(last_step, {}, model.state_dict())
        worker.wait_for_save()
        model[0].weight.data.zero_()
        model.load_state_dict(actinic().load(file))
        assert model[0].weight.to_local().cpu().equal(whole["model"]["0.weight"])
    torch.distributed.destroy_process_group()
    return done


def large_state(device: str, size: int, folder: str) -> bool:
    """Saves tensors of all kinds, one of them with `size` bytes. After a restart, it compares them instead, and returns true."""
    worker = actinic().worker
    numbers = torch.arange(24.0, device=device)
    state = {
        "large": torch.arange(size // 8, device=device),
        "numbers": numbers,
        "view": numbers.view(4, 6).t()[1:],
        "half": numbers.bfloat16(),
        "eighth": numbers.to(torch.float8_e4m3fn),
        "truth": numbers > 3,
        "complex": numbers * 1j,
        "scalar": torch.tensor(7),
        "empty": numbers.new_empty(0, 3),
        "sparse": numbers.to_sparse(),
        "parameter": torch.nn.Parameter(numbers + 1),
    }
    if (restored := worker.restore()) is None:
        worker.save(1, {}, state)
        state["large"].zero_()
        numbers.zero_()
        return False
    for saved in (restored, torch.load(Path(folder, "last-state.pt"), map_location="cpu", mmap=True)):
        assert saved.keys() == state.keys() and isinstance(saved["parameter"], torch.nn.Parameter)
        assert saved["view"].untyped_storage().data_ptr() == saved["numbers"].data_ptr()
        assert saved["large"].to(device).equal(state["large"])
        for name in state.keys() - {"large"}:
            assert saved[name].dtype == state[name].dtype and saved[name].device.type == "cpu", name
            assert saved[name].to_dense().tolist() == state[name].cpu().to_dense().tolist(), name
    return True


if __name__ == "__main__":
    result = globals()[sys.argv[1]](**json.loads(sys.argv[2]))
    if os.environ["RANK"] == "0":
        print(json.dumps(result))
