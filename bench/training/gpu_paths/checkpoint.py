"""A synchronous checkpoint of the last GPU while it is busy. On any GPU but the first, a copy might not be waited for."""

import os
import tempfile
from pathlib import Path
from unittest import mock

import torch

from bench.training.gpu_paths.finding import Finding, compare, measure
from faceloom.training.checkpoints.store import Checkpoints
from faceloom.training.config import CheckpointConfig, ParallelConfig
from faceloom.training.distributed.parallel import finish, start


def attempt(found: Finding, device: str, _argument: str) -> None:
    """Save a tensor whose kernels are still queued, and load it again."""
    with mock.patch.dict(os.environ, LOCAL_RANK=str(max(0, torch.cuda.device_count() - 1))):
        world = start(ParallelConfig())
    try:
        with tempfile.TemporaryDirectory() as folder:
            checkpoints = Checkpoints(Path(folder), CheckpointConfig(asynchronous=False))
            side = 8192 if found.size == "full" else 64
            weight, steps = torch.zeros(side, side, device=world.device), []

            def save() -> None:
                for _ in range(20):
                    weight @ weight
                steps.append(len(steps) + 1)
                checkpoints.save(steps[-1], {"model": {"weight": weight.add_(1)}}, {})

            measure(found, device, save)
            loaded = torch.zeros(side, side)
            checkpoints.load(checkpoints.latest(), {"model": {"weight": loaded}})
            compare(found, "what was saved", [float(loaded.min()), float(loaded.max())], [float(steps[-1])] * 2)
    finally:
        finish()
