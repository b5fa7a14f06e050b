"""Optical flow with RAFT, several pairs of frames at once."""

import tempfile
from pathlib import Path

import numpy as np
import torch
from torchvision.models import optical_flow

from bench.training.gpu_paths.finding import Finding, compare, measure
from bench.training.gpu_paths.sizes import SIZES, moving
from faceloom.curation.flow.config import FlowConfig
from faceloom.curation.flow.estimator import FlowEstimator


def attempt(found: Finding, device: str, pairs: str) -> None:
    """The flow of a clip in batches of ``pairs``; the first of them are compared."""
    size = SIZES[found.size]
    frames = moving(*size.pictures)
    with tempfile.TemporaryDirectory() as folder:
        weights = Path(folder) / "raft.pth"
        torch.manual_seed(0)
        network = {"raft-small": optical_flow.raft_small, "raft-large": optical_flow.raft_large}[size.raft]
        torch.save(network(weights=None).state_dict(), weights)

        def flow(device: str, clip: np.ndarray, batch: int) -> list[np.ndarray]:
            config = {"model": size.raft, "device": device, "dtype": "fp32", "batch_pairs": batch}
            settings = FlowConfig.model_validate({**config, "threads": torch.get_num_threads()})
            return list(FlowEstimator(settings, weights).pairs(clip))

        compare(found, "CPU", flow(device, frames[:3], int(pairs)), flow("cpu", frames[:3], 1))
        measure(found, device, lambda: flow(device, frames, int(pairs)))
