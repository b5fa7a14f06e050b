"""Trains a toy model on CPUs with DistributedDataParallel.

torchrun --standalone --nproc-per-node 2 with_torchrun.py talks/export
"""

import sys

import torch
from torch.utils.data import DataLoader

import faceloom

if __name__ == "__main__":
    torch.distributed.init_process_group("gloo")
    samples = faceloom.open(sys.argv[1]).torch(["landmarks"])
    batches = DataLoader(samples, batch_sampler=(sampler := samples.sampler(2)), num_workers=2)
    model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(3, 1))
    optimizer = torch.optim.AdamW(model.parameters())
    for epoch in range(3):  # When resuming, start at the saved epoch.
        sampler.set_epoch(epoch)
        for batch in batches:
            optimizer.zero_grad()
            loss = model(batch["landmarks"]).abs().mean()
            loss.backward()
            optimizer.step()
        print(f"epoch {epoch}: {loss.item():.1f}")
    torch.distributed.destroy_process_group()
