"""Settings for saving checkpoints in one process, and functions that read them back."""

from collections.abc import Iterator

import pytest
import torch
from torch import Tensor

from faceloom.training.checkpoints.store import Checkpoints
from faceloom.training.config import CheckpointConfig
from faceloom.training.distributed.parallel import finish, start
from tests.training.distributed.tiny_training import PLAIN

SYNCHRONOUS = CheckpointConfig(every=10, keep=2, asynchronous=False)
ASYNCHRONOUS = CheckpointConfig(every=10, keep=2, asynchronous=True)


@pytest.fixture
def alone() -> Iterator[None]:
    """A process group of this process only."""
    start(PLAIN)
    yield
    finish()


def tensors(value: float, size: int = 5) -> dict[str, dict[str, Tensor]]:
    return {"model": {"a.weight": torch.full((size, 3), value), "b.bias": torch.full((4,), value)}}


def loaded_value(checkpoints: Checkpoints) -> float:
    into = tensors(-1.0)
    checkpoint = checkpoints.latest()
    assert checkpoint is not None
    checkpoints.load(checkpoint, into)
    assert len({float(x) for part in into["model"].values() for x in part.flatten()}) == 1
    return float(into["model"]["b.bias"][0])
