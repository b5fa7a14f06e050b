"""The optimizer of a stage and its learning rate."""

from collections.abc import Iterable

import torch
from torch import nn

from faceloom.training._stand_ins.muon import Muon
from faceloom.training.config import OptimizerConfig, StageConfig


def adamw(parameters: Iterable[nn.Parameter], config: OptimizerConfig) -> torch.optim.AdamW:
    """AdamW over ``parameters``. Set its learning rate before every step with :func:`set_learning_rate`."""
    if config.muon:
        return Muon(parameters, config)
    return torch.optim.AdamW(
        list(parameters),
        lr=0.0,
        betas=config.betas,
        eps=config.eps,
        weight_decay=config.weight_decay,
        foreach=True,
    )


def learning_rate(stage: StageConfig, step: int) -> float:
    """Learning rate of step ``step`` (from 0): it rises linearly to ``lr``, stays constant, and falls linearly at the end."""
    rising = (step + 1) / (stage.warmup_steps + 1)
    falling = (stage.steps - step) / max(1.0, stage.decay_share * stage.steps)
    return stage.lr * min(1.0, rising, falling)


def set_learning_rate(optimizer: torch.optim.Optimizer, rate: float) -> None:
    """Set the learning rate of all parameters."""
    for group in optimizer.param_groups:
        group["lr"] = rate
