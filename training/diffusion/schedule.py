"""The noise schedule in double precision, which converts between clean latents, noisy latents and velocities.

diffusers' schedulers cast ᾱ (``alphas_cumprod``) to the dtype of the sample. In bfloat16, ᾱ is then 1 at the first
timesteps, which get no noise at all, and √(1 − ᾱ) is off by more than 5 % at ten timesteps. Here ᾱ stays float64, √ᾱ
and √(1 − ᾱ) are rounded once to float32, and everything that is computed with them is float32.
"""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor

from faceloom.errors import UserError

_REQUIRED_KEYS = (
    "num_train_timesteps",
    "beta_start",
    "beta_end",
    "beta_schedule",
    "prediction_type",
    "snr_shift_scale",
)


class NoiseSchedule:
    """The noise schedule that the ``scheduler_config.json`` of a CogVideoX checkpoint describes.

    As in diffusers, the betas are the squares of evenly spaced roots, and the SNR is shifted by ``snr_shift_scale``.
    With ``rescale_betas_zero_snr``, the last timestep is pure noise (Lin et al., 2024, Algorithm 1).

    Args:
        config: The contents of that file. It must spell out the schedule, because a default of diffusers' classes
            (``snr_shift_scale: 3``) belongs to another model.

    Raises:
        UserError: If a key is missing, or if the file describes another kind of schedule.
    """

    def __init__(self, config: Mapping[str, Any], device: torch.device | str = "cpu") -> None:
        missing_keys = [key for key in _REQUIRED_KEYS if key not in config]
        if missing_keys:
            raise UserError(
                f"scheduler_config.json is missing {', '.join(missing_keys)}, which define the noise schedule; "
                "use the checkpoint's own file"
            )
        for key, expected_value in (("beta_schedule", "scaled_linear"), ("prediction_type", "v_prediction")):
            if config[key] != expected_value:
                raise UserError(
                    f"scheduler_config.json: {key} is {config[key]!r}, but CogVideoX needs {expected_value!r}"
                )
        if config.get("trained_betas") is not None:
            raise UserError("scheduler_config.json has trained_betas, which CogVideoX does not use")

        self.alphas_cumprod = _compute_alphas_cumprod(config)
        """ᾱ, float64 [timesteps], on the CPU."""
        self._signal_scales = self.alphas_cumprod.sqrt().float().to(device)
        self._noise_scales = (1 - self.alphas_cumprod).sqrt().float().to(device)

    def __len__(self) -> int:
        """Return the number of timesteps."""
        return len(self.alphas_cumprod)

    def noisy(self, x0: Tensor, noise: Tensor, timestep: Tensor) -> Tensor:
        """Return the noisy latents √ᾱ·x0 + √(1 − ᾱ)·noise in float32, for ``x0`` ``[B, …]`` and int64 timesteps ``[B]``."""
        signal, sigma = self._get_signal_noise_scales(timestep, x0)
        return signal * x0.float() + sigma * noise.float()

    def velocity(self, x0: Tensor, noise: Tensor, timestep: Tensor) -> Tensor:
        """Return the model's target, the velocity √ᾱ·noise − √(1 − ᾱ)·x0 (Salimans & Ho, 2022), as float32 ``[B, …]``."""
        signal, sigma = self._get_signal_noise_scales(timestep, x0)
        return signal * noise.float() - sigma * x0.float()

    def _get_signal_noise_scales(self, timestep: Tensor, like: Tensor) -> tuple[Tensor, Tensor]:
        """Return √ᾱ and √(1 − ᾱ) for the timesteps ``[B]``, shaped to broadcast over the tensor ``like``, ``[B, …]``."""
        shape = (-1, *[1] * (like.dim() - 1))
        return self._signal_scales[timestep].view(shape), self._noise_scales[timestep].view(shape)


def _compute_alphas_cumprod(config: Mapping[str, Any]) -> Tensor:
    """Compute ᾱ for every timestep in float64, with the SNR shift and, if configured, zero terminal SNR."""
    sqrt_start = config["beta_start"] ** 0.5
    sqrt_end = config["beta_end"] ** 0.5
    betas = torch.linspace(sqrt_start, sqrt_end, config["num_train_timesteps"], dtype=torch.float64).square()
    alphas: Tensor = (1 - betas).cumprod(dim=0)

    # Divide the SNR, ᾱ / (1 − ᾱ), by the shift.
    shift = config["snr_shift_scale"]
    alphas = alphas / (shift + (1 - shift) * alphas)
    if config.get("rescale_betas_zero_snr", False):
        # Rescale √ᾱ linearly, so that its first value stays the same and its last becomes 0.
        signal = alphas.sqrt()
        alphas = ((signal - signal[-1]) * signal[0] / (signal[0] - signal[-1])).square()
    return torch.as_tensor(alphas)
