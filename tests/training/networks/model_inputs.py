"""Random inputs for the model."""

import torch

from tests.training.tiny import GRID


def inputs(batch: int = 2, grid: tuple[int, int] = GRID) -> dict[str, torch.Tensor]:
    generator = torch.Generator().manual_seed(0)
    noisy, reference, landmarks = torch.randn(3, batch, 13, 16, *grid, generator=generator).unbind()
    return {
        "noisy": noisy,
        "timestep": torch.arange(batch) * 400 + 100,
        "reference": reference,
        "face_tokens": torch.randn(batch, 729, 1152, generator=generator),
        "landmarks": landmarks,
    }
