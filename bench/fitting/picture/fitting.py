"""Fits the network of the measure ``picture``."""

import numpy as np
import torch
from torch import nn

from faceloom.curation.quality.picture_network import SIDE, STRIDES

_WIDTH, _BATCH, _CROP = 16, 32, 88


def make_network() -> nn.Sequential:
    """The layers that ``run_quality_model`` computes."""
    layers: list[nn.Module] = []
    for stride in STRIDES:
        layer = nn.Conv2d(_WIDTH, _WIDTH, 3, stride) if layers else nn.Conv2d(1, _WIDTH, 4, stride)
        nn.init.kaiming_normal_(layer.weight)
        layers += [layer, nn.ReLU()]
    head = nn.Linear(_WIDTH, _WIDTH), nn.SiLU(), nn.Linear(_WIDTH, 3)
    return nn.Sequential(*layers, nn.AdaptiveAvgPool2d(1), nn.Flatten(), *head)


def fit(patches: np.ndarray, targets: np.ndarray, steps: int = 5000) -> dict[str, np.ndarray]:
    """Float16 weights for normalised ``patches[N, 112, 112]`` and their ``targets[N, 3]``, which are NaN if unknown."""
    torch.manual_seed(0)
    network, rng = make_network(), np.random.default_rng(0)
    momenta = {each: torch.zeros_like(each) for each in network.parameters() if each.ndim == 4}
    adam = torch.optim.Adam([each for each in network.parameters() if each.ndim < 4])
    for step in range(steps):
        rows, (x, y) = rng.integers(len(patches), size=_BATCH), rng.integers(SIDE - _CROP + 1, size=2)
        seen = torch.from_numpy(patches[rows, y : y + _CROP, x : x + _CROP]).float()
        seen = (seen.flip(2) if step % 2 else seen).reshape(-1, _CROP, _CROP, 1).permute(0, 3, 1, 2)
        errors = (network(seen) - torch.from_numpy(targets[rows])).nan_to_num() * torch.tensor([1, 0.5, 2.5])
        loss = nn.functional.smooth_l1_loss(errors, torch.zeros_like(errors), beta=0.1)
        network.zero_grad()
        torch.autograd.backward(loss)
        rate = 1 - step / steps
        adam.param_groups[0]["lr"] = 0.005 * rate
        adam.step()
        for kernels, momentum in momenta.items():  # orthogonal steps, as in Muon
            assert kernels.grad is not None
            u, _, v = torch.linalg.svd(momentum.lerp_(kernels.grad, 0.15).flatten(1), full_matrices=False)
            kernels.data -= 0.025 * rate * ((u @ v).view_as(kernels) + 0.03 * kernels.data)
    return {name: values.half().numpy() for name, values in network.state_dict().items()}
