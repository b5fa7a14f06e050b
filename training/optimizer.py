"""Create the optimizer of a training stage (one phase of a run), and schedule its learning rate."""

from collections.abc import Iterable

import torch
from torch import nn

from faceloom.training.config import OptimizerConfig, StageConfig
from faceloom.training.cpu_models.muon import Muon


def adamw(parameters: Iterable[nn.Parameter], config: OptimizerConfig) -> torch.optim.AdamW:
    """Create an AdamW optimizer, or its Muon subclass if ``config.muon`` is set.

    Set the learning rate before every step with :func:`set_learning_rate`.
    """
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
    """Return the learning rate for a step of the stage, counted from 0.

    It rises linearly to ``stage.lr`` during the warm-up, stays constant, and falls linearly in the last
    ``stage.decay_share`` of the steps.
    """
    warmup_factor = (step + 1) / (stage.warmup_steps + 1)
    decay_factor = (stage.steps - step) / max(1.0, stage.decay_share * stage.steps)
    return stage.lr * min(1.0, warmup_factor, decay_factor)


def set_learning_rate(optimizer: torch.optim.Optimizer, rate: float) -> None:
    """Set the learning rate of all parameters."""
    for group in optimizer.param_groups:
        group["lr"] = rate
