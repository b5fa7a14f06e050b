"""Independent references for the noise schedule and for sampling."""

import math
from typing import Any

import numpy as np
import torch
from torch import Tensor

SCHEDULE: dict[str, Any] = {
    "_class_name": "CogVideoXDDIMScheduler",
    "num_train_timesteps": 1000,
    "beta_start": 0.00085,
    "beta_end": 0.012,
    "beta_schedule": "scaled_linear",
    "prediction_type": "v_prediction",
    "rescale_betas_zero_snr": True,
    "set_alpha_to_one": True,
    "snr_shift_scale": 1.0,
    "timestep_spacing": "trailing",
    "clip_sample": False,
    "sample_max_value": 1.0,
    "steps_offset": 0,
}
CONFIG_5B: dict[str, Any] = {
    "beta_end": 0.012,
    "beta_schedule": "scaled_linear",
    "beta_start": 0.00085,
    "clip_sample": False,
    "num_train_timesteps": 1000,
    "prediction_type": "v_prediction",
    "rescale_betas_zero_snr": True,
    "set_alpha_to_one": True,
    "snr_shift_scale": 1.0,
    "steps_offset": 0,
    "timestep_spacing": "trailing",
    "trained_betas": None,
}
T = torch.arange(1000)


def alphas_cumprod() -> Tensor:
    """Zero-terminal-SNR schedule of CogVideoX-5B in float64, by Algorithm 1 of arXiv 2305.08891."""
    betas = torch.linspace(0.00085**0.5, 0.012**0.5, 1000, dtype=torch.float64) ** 2
    root = (1 - betas).cumprod(0).sqrt()
    return ((root - root[-1]) * root[0] / (root[0] - root[-1])) ** 2


class Oracle:
    """Gives the velocity that leads from the noisy latents to ``x0``, and remembers what it was asked."""

    def __init__(self, x0: Tensor) -> None:
        self.x0 = x0.double()
        self.calls: list[dict[str, Tensor]] = []

    def __call__(self, noisy: Tensor, timestep: Tensor, reference: Tensor, face: Tensor, landmarks: Tensor) -> Tensor:
        self.calls.append({"timestep": timestep, "reference": reference, "face": face, "landmarks": landmarks})
        alpha = alphas_cumprod()[timestep].view(-1, 1, 1, 1, 1)
        x0 = self.x0.repeat(len(noisy) // len(self.x0), 1, 1, 1, 1)
        noise = (noisy.double() - alpha.sqrt() * x0) / (1 - alpha).sqrt()
        return (alpha.sqrt() * noise - (1 - alpha).sqrt() * x0).float()


def reference_alphas(shift: float) -> np.ndarray:
    """ᾱ from the definitions: β_t between the ends by evenly spaced roots; SNR/shift; √ᾱ moved and stretched to end at 0."""
    roots = [math.sqrt(0.00085) + t / 999 * (math.sqrt(0.012) - math.sqrt(0.00085)) for t in range(1000)]
    product, alphas = 1.0, []
    for root in roots:
        product *= 1 - root**2
        snr = product / (1 - product) / shift
        alphas.append(snr / (1 + snr))
    first, last = math.sqrt(alphas[0]), math.sqrt(alphas[-1])
    return np.array([((math.sqrt(a) - last) * first / (first - last)) ** 2 for a in alphas])


def random(*shape: int, seed: int = 0) -> torch.Tensor:
    return torch.randn(*shape, generator=torch.Generator().manual_seed(seed))
