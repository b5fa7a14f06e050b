"""Trains a toy model with Lightning, which needs no extra code for ranks or epochs.

python with_lightning.py talks/export
"""

import sys

import lightning
import torch
from torch.utils.data import DataLoader

import faceloom


class Model(lightning.LightningModule):
    """A single linear layer."""

    def __init__(self) -> None:
        super().__init__()
        self.layer = torch.nn.Linear(3, 1)

    def training_step(self, batch: dict[str, torch.Tensor]) -> torch.Tensor:
        """Returns the loss."""
        return torch.abs(self.layer(batch["landmarks"])).mean()

    def configure_optimizers(self) -> torch.optim.Optimizer:
        """Returns an AdamW optimiser."""
        return torch.optim.AdamW(self.parameters())


if __name__ == "__main__":
    samples = faceloom.open(sys.argv[1]).torch(["landmarks"])
    batches = DataLoader(samples, batch_sampler=samples.sampler(2), num_workers=2)
    lightning.Trainer(devices=2, strategy="ddp", max_epochs=3).fit(Model(), batches)
