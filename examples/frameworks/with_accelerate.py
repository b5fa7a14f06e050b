"""Trains a toy model with Accelerate.

accelerate launch with_accelerate.py talks/export
"""

import sys

import torch
from accelerate import Accelerator
from torch.utils.data import DataLoader

import faceloom

if __name__ == "__main__":
    accelerator = Accelerator()
    samples = faceloom.open(sys.argv[1]).torch(["landmarks"])
    batches = DataLoader(samples, batch_sampler=samples.sampler(2), num_workers=2)
    model = torch.nn.Linear(3, 1)
    optimizer = torch.optim.AdamW(model.parameters())
    schedule = torch.optim.lr_scheduler.LinearLR(optimizer, 1.0, 0.0, 3 * len(batches))  # Call len before `prepare`.
    model, optimizer, batches, schedule = accelerator.prepare(model, optimizer, batches, schedule)
    for epoch in range(3):  # When resuming, start at the saved epoch.
        batches.set_epoch(epoch)
        for batch in batches:
            optimizer.zero_grad()
            loss = model(batch["landmarks"]).abs().mean()
            accelerator.backward(loss)
            optimizer.step()
            schedule.step()
        print(f"epoch {epoch}: {loss.item():.1f}")
    accelerator.end_training()
