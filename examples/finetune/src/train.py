"""An ordinary script with DistributedDataParallel. Each line that uses `worker` has its form in plain PyTorch as a comment."""

import sys
import time

import torch  # type: ignore[import-not-found]
from actinic import worker  # torchrun: from pathlib import Path
from topics import Classifier, corpus

EPOCHS = int(sys.argv[1])
BATCH = 16

torch.distributed.init_process_group("gloo")
rank, size = torch.distributed.get_rank(), torch.distributed.get_world_size()
torch.manual_seed(1)
samples, classifier = corpus()[0], Classifier()
classifier.model.base_model.embeddings.requires_grad_(False)
optimizer = torch.optim.AdamW([weight for weight in classifier.model.parameters() if weight.requires_grad], lr=1e-4)

done = 0
if state := worker.restore():  # torchrun: if state := Path("state.pt").exists() and torch.load("state.pt"):
    done = state["epoch"]
    classifier.model.load_state_dict(state["model"])
    optimizer.load_state_dict(state["optimizer"])

model = torch.nn.parallel.DistributedDataParallel(classifier.model).train()
sampler = torch.utils.data.DistributedSampler(samples)
loader = torch.utils.data.DataLoader(samples, BATCH // size, sampler=sampler)
began = time.perf_counter()
for epoch in range(done, EPOCHS):
    sampler.set_epoch(epoch)
    for step, (texts, labels) in enumerate(loader, epoch * len(loader) + 1):
        loss = model(**classifier.tokens(list(texts)), labels=labels).loss
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        if step % 20 == 0:
            worker.report(step, {"loss": loss})  # torchrun: print(step, loss.item())
    state = {"epoch": epoch + 1, "model": classifier.model.state_dict(), "optimizer": optimizer.state_dict()}
    worker.save(step, {"loss": loss}, state)  # torchrun: rank == 0 and torch.save(state, "state.pt")

if rank == 0 and done < EPOCHS:
    print(f"{(EPOCHS - done) * len(samples) / (time.perf_counter() - began):.2f} samples a second, in a group of {size}")
torch.distributed.destroy_process_group()
