"""Trains a toy model with Lightning, which needs no word about ranks or epochs.

python with_lightning.py talks/export
"""

import sys

import lightning
import torch
from torch.utils.data import DataLoader

import faceloom


class Model(lightning.LightningModule):
    """One layer."""

    def __init__(self) -> None:
        super().__init__()
        self.layer = torch.nn.Linear(3, 1)

    def training_step(self, batch: dict[str, torch.Tensor]) -> torch.Tensor:
        """Returns the loss."""
        return torch.abs(self.layer(batch["landmarks"])).mean()

    def configure_optimizers(self) -> torch.optim.Optimizer:
        """AdamW."""
        return torch.optim.AdamW(self.parameters())


if __name__ == "__main__":
    clips = faceloom.open(sys.argv[1]).torch(["landmarks"])
    batches = DataLoader(clips, batch_sampler=clips.sampler(2), num_workers=2)
    lightning.Trainer(devices=2, strategy="ddp", max_epochs=3).fit(Model(), batches)
