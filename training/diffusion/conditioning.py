"""Turns a prepared batch into the input and the target of the model, on the device that holds the batch."""

from typing import NamedTuple

import torch
from torch import Tensor
from torch.nn import functional

from faceloom.training.batches.prepared import Prepared
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.encoding.latents import CHANNELS
from faceloom.training.encoding.shrink import shrunk
from faceloom.training.networks.guider import PictureEncoder


class Inputs(NamedTuple):
    """One call of the model, with the target and the weights of its loss."""

    arguments: dict[str, Tensor]
    """For :meth:`faceloom.training.networks.model.PortraitModel.forward`, with latents and tokens in the requested dtype."""
    target: Tensor
    """The true velocity, float32 [B, F, 16, h, w]."""
    weight: Tensor
    """Loss weights for :func:`faceloom.training.diffusion.objective.velocity_loss`, float32 [B, F, h, w]."""


def model_inputs(
    batch: Prepared, schedule: NoiseSchedule, encoder: PictureEncoder | None, dtype: torch.dtype
) -> Inputs:
    """Add noise to the clip, make its reference and zero what is dropped, all in float32. The result is cast to ``dtype``.

    ``encoder`` is needed only for references that come as pixels; without it, they raise ``ValueError``. The reference is in
    frame 0 and followed by zeros, as in CogVideoX's image-to-video training. A dropped reference is all zeros, and so are
    dropped face tokens, before their projector. Dropped landmarks are left to the model, which may have to encode them first.
    """
    draws = batch.draws
    clean = batch.scale * _sampled(batch.video, draws.video_noise)
    reference = batch.scale * _sampled(_reference_moments(batch, encoder), draws.reference_noise)
    reference = functional.pad(reference, (0, 0, 0, 0, 0, 0, 0, clean.shape[1] - 1))
    noisy = schedule.noisy(clean, draws.noise, draws.timestep)
    arguments = {
        "noisy": noisy.to(dtype),
        "timestep": draws.timestep,
        "reference": _without(reference, draws.drop_reference).to(dtype),
        "face_tokens": _without(batch.face_tokens, draws.drop_face).to(dtype),
        "drop_landmarks": draws.drop_landmarks,
    }
    if batch.landmarks is not None:
        arguments["landmarks"] = (batch.scale * batch.landmarks.float()).transpose(1, 2).to(dtype)
    if batch.renders is not None:
        arguments["renders"] = batch.renders
    return Inputs(arguments, schedule.velocity(clean, draws.noise, draws.timestep), batch.weight)


def _sampled(moments: Tensor, noise: Tensor | None) -> Tensor:
    """Latents float32 [B, F, 16, h, w] from ``moments`` [B, 16 or 32, F, h, w]: a mean, or a mean and a log-variance.

    Like diffusers' ``DiagonalGaussianDistribution.sample``, which clamps the log-variance, but in float32.
    """
    moments = moments.float().transpose(1, 2)
    mean = moments[:, :, :CHANNELS]
    log_variance = moments[:, :, CHANNELS:]
    if noise is None:
        return mean
    return mean + torch.exp(0.5 * log_variance.clamp(-30.0, 20.0)) * noise


def _reference_moments(batch: Prepared, encoder: PictureEncoder | None) -> Tensor:
    if batch.reference is not None:
        return batch.reference
    if batch.reference_pixels is None or encoder is None:
        raise ValueError("references that come as pixels need an encoder")
    pixels = batch.reference_pixels.permute(0, 3, 1, 2).float() / 127.5 - 1
    if batch.draws.pixel_noise is not None and batch.draws.pixel_sigma is not None:
        pixels = pixels + batch.draws.pixel_sigma.view(-1, 1, 1, 1) * batch.draws.pixel_noise
    moments: Tensor = encoder(pixels.unsqueeze(2))
    # Shrunk like the stored latents.
    return shrunk(moments, moments.shape[-2] // batch.video.shape[-2])


def _without(values: Tensor, dropped: Tensor) -> Tensor:
    """``values`` with zeros for the samples that are ``dropped``, bool [B]: ``values`` itself if there are none."""
    if dropped.device.type == "cpu" and not dropped.any():  # asking a GPU would wait for it
        return values
    return values.masked_fill(dropped.view(-1, *[1] * (values.dim() - 1)), 0)
