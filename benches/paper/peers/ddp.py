"""PyTorch's side of Figure 13: DistributedDataParallel over Gloo, with one thread for each worker.

The arguments are the settings as JSON, and a folder with the features (f32) and labels (u8) of `train` and `test`.
"""
import json
import os
import sys
import tempfile
import time

os.environ.update(OMP_NUM_THREADS="1", MKL_NUM_THREADS="1", GLOO_SOCKET_IFNAME="lo")

import numpy as np
import torch


def load(part):
    labels = torch.from_numpy(np.fromfile(f"{sys.argv[2]}/{part}.labels", np.uint8)).long()
    return torch.from_numpy(np.fromfile(f"{sys.argv[2]}/{part}.features", np.float32)).view(len(labels), -1), labels


def work(rank, store, settings):
    workers, batch, epochs = settings["workers"], settings["batch"], settings["epochs"]
    torch.distributed.init_process_group("gloo", init_method=f"file://{store}", rank=rank, world_size=workers)
    torch.manual_seed(settings["seed"])
    features, labels = load("train")
    widths = [features.shape[1], *settings["hidden"], int(labels.max()) + 1]
    layers = [torch.nn.Linear(*pair) for pair in zip(widths, widths[1:])]
    for layer in layers:
        torch.nn.init.kaiming_normal_(layer.weight)
        torch.nn.init.zeros_(layer.bias)
    network = torch.nn.Sequential(*[module for layer in layers for module in (layer, torch.nn.ReLU())][:-1])
    model = torch.nn.parallel.DistributedDataParallel(network)
    optimizer = torch.optim.SGD(model.parameters(), lr=settings["learning_rate"], momentum=0.9)
    steps = len(labels) // (workers * batch)
    torch.distributed.barrier()
    began = time.perf_counter()
    for epoch in range(epochs):
        optimizer.param_groups[0]["lr"] = settings["learning_rate"] * (1 - epoch / epochs)
        for samples in torch.randperm(len(labels)).split(batch)[rank::workers][:steps]:
            optimizer.zero_grad()
            torch.nn.functional.cross_entropy(model(features[samples]), labels[samples]).backward()
            optimizer.step()
    rate = epochs * steps * workers * batch / (time.perf_counter() - began)
    if rank == 0:
        features, labels = load("test")
        print(json.dumps([torch.__version__, rate, (network(features).argmax(1) == labels).double().mean().item()]), flush=True)
    torch.distributed.destroy_process_group()


settings = json.loads(sys.argv[1])
with tempfile.TemporaryDirectory() as folder:
    torch.multiprocessing.start_processes(work, (f"{folder}/store", settings), settings["workers"], start_method="fork")
