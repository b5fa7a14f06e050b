"""Trains a toy model with Ray Train.

python with_ray.py talks/export
"""

import sys
from pathlib import Path

import torch
from ray.train import RunConfig, ScalingConfig
from ray.train.torch import TorchTrainer, prepare_data_loader, prepare_model
from torch.utils.data import DataLoader

import faceloom


def train(config: dict[str, str]) -> None:
    """Runs the training loop of one rank."""
    samples = faceloom.open(config["data"]).torch(["landmarks"])
    batches = DataLoader(samples, batch_sampler=(sampler := samples.sampler(2)), num_workers=2)
    batches = prepare_data_loader(batches, add_dist_sampler=False)  # The sampler already splits the samples.
    model = prepare_model(torch.nn.Linear(3, 1))
    optimizer = torch.optim.AdamW(model.parameters())
    for epoch in range(3):  # When resuming, start at the saved epoch.
        sampler.set_epoch(epoch)
        for batch in batches:
            optimizer.zero_grad()
            loss = model(batch["landmarks"]).abs().mean()
            loss.backward()
            optimizer.step()
        print(f"epoch {epoch}: {loss.item():.1f}")


if __name__ == "__main__":
    TorchTrainer(
        train,
        train_loop_config={"data": str(Path(sys.argv[1]).absolute())},
        scaling_config=ScalingConfig(num_workers=2),
        run_config=RunConfig(storage_path=str(Path("runs").absolute())),
    ).fit()
