"""Turn a batch into the model's inputs and its training target, on the device that holds the batch.

A batch brings all its random values in ``draws``: timesteps, noise and dropout masks. Its latents are stored unscaled,
and ``scale`` is the factor by which they are multiplied for the model. The facial landmarks that drive the motion come
either as latents (``landmarks``) or as uint8 drawings that the model encodes itself (``renders``).
"""

from typing import NamedTuple

import torch
from torch import Tensor
from torch.nn import functional

from faceloom.training.batches.prepared import PreparedBatch
from faceloom.training.diffusion.schedule import NoiseSchedule
from faceloom.training.encoding.latents import CHANNELS
from faceloom.training.encoding.shrink import shrunk
from faceloom.training.networks.guider import PictureEncoder


class Inputs(NamedTuple):
    """The arguments for one call of the model, with the target and the weights of its loss."""

    arguments: dict[str, Tensor]
    """The keyword arguments of :meth:`faceloom.training.networks.model.PortraitModel.forward`, with latents and tokens
    in the requested dtype.
    """
    target: Tensor
    """The true velocity, float32 [B, F, 16, h, w]."""
    weight: Tensor
    """Loss weights for :func:`faceloom.training.diffusion.objective.velocity_loss`, float32 [B, F, h, w]."""


def model_inputs(
    batch: PreparedBatch, schedule: NoiseSchedule, encoder: PictureEncoder | None, dtype: torch.dtype
) -> Inputs:
    """Build the model's inputs and target: add noise to the video, prepare its reference, and apply dropout.

    The reference occupies latent frame 0 and is followed by zeros, as in CogVideoX's image-to-video training. A dropped
    reference is all zeros, and so are dropped face tokens, before their projector. Dropping landmarks is left to the
    model, which may have to encode them first.

    Args:
        encoder: Encodes references that the batch holds as pixels. It may be None if the batch holds their latents.
        dtype: The dtype to which the input latents and tokens are cast. The latents are computed in float32.

    Raises:
        ValueError: If the references are pixels and there is no encoder.
    """
    draws = batch.draws
    clean = batch.scale * _sample_latents(batch.video, draws.video_noise)
    reference = batch.scale * _sample_latents(_get_reference_moments(batch, encoder), draws.reference_noise)

    # Append F − 1 frames of zeros along dimension 1. The pairs of padding start from the last dimension.
    reference = functional.pad(reference, (0, 0, 0, 0, 0, 0, 0, clean.shape[1] - 1))
    noisy = schedule.noisy(clean, draws.noise, draws.timestep)

    arguments = {
        "noisy": noisy.to(dtype),
        "timestep": draws.timestep,
        "reference": _zero_dropped_samples(reference, draws.drop_reference).to(dtype),
        "face_tokens": _zero_dropped_samples(batch.face_tokens, draws.drop_face).to(dtype),
        "drop_landmarks": draws.drop_landmarks,
    }
    if batch.landmarks is not None:
        # These latents have no log-variance, so they are only scaled and reordered to [B, F, 16, h, w].
        arguments["landmarks"] = (batch.scale * batch.landmarks.float()).transpose(1, 2).to(dtype)
    if batch.renders is not None:
        arguments["renders"] = batch.renders
    return Inputs(arguments, schedule.velocity(clean, draws.noise, draws.timestep), batch.weight)


def _sample_latents(moments: Tensor, noise: Tensor | None) -> Tensor:
    """Sample float32 latents ``[B, F, 16, h, w]`` from a mean and an optional log-variance, ``[B, 16 or 32, F, h, w]``.

    This matches diffusers' ``DiagonalGaussianDistribution.sample``, which clamps the log-variance, but works in
    float32. If ``noise`` is None, the mean is returned.
    """
    moments = moments.float().transpose(1, 2)
    mean = moments[:, :, :CHANNELS]
    log_variance = moments[:, :, CHANNELS:]
    if noise is None:
        return mean
    return mean + torch.exp(0.5 * log_variance.clamp(-30.0, 20.0)) * noise


def _get_reference_moments(batch: PreparedBatch, encoder: PictureEncoder | None) -> Tensor:
    """Return the moments of the references, ``[B, 16 or 32, 1, h, w]``: the stored ones, or else those of the pixels.

    Pixels first get the batch's pixel noise, if it has any.
    """
    if batch.reference is not None:
        return batch.reference
    if batch.reference_pixels is None or encoder is None:
        raise ValueError("references that come as pixels need an encoder")

    # Convert uint8 [B, H, W, 3] to [B, 3, H, W] in the range [-1, 1].
    pixels = batch.reference_pixels.permute(0, 3, 1, 2).float() / 127.5 - 1
    if batch.draws.pixel_noise is not None and batch.draws.pixel_sigma is not None:
        pixels = pixels + batch.draws.pixel_sigma.view(-1, 1, 1, 1) * batch.draws.pixel_noise
    moments: Tensor = encoder(pixels.unsqueeze(2))
    # Downscale to the grid of the video's latents, which `data.shrink` may have reduced.
    return shrunk(moments, moments.shape[-2] // batch.video.shape[-2])


def _zero_dropped_samples(values: Tensor, is_dropped: Tensor) -> Tensor:
    """Return ``values`` with zeros for the samples marked in the bool mask ``[B]``. The result may be ``values`` itself."""
    # This shortcut is only for the CPU, because reading a mask on a GPU would wait for the GPU.
    if is_dropped.device.type == "cpu" and not is_dropped.any():
        return values
    return values.masked_fill(is_dropped.view(-1, *[1] * (values.dim() - 1)), 0)
