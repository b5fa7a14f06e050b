"""Draw the random values of a training sample: its timestep, its noise, and which of its inputs are dropped.

The draws depend only on the seed and on the sample's *position*, its index in the endless sequence of samples that a
run reads. Rank, world size, batch size and earlier draws have no influence. The same global batch thus gives the same
loss on any number of ranks, and a resumed run needs no generator state.

Each quantity has its own stream: NumPy's Philox with a 128-bit key, the BLAKE2b hash of (purpose, seed, position). A
``torch.Generator`` on the CPU would not do. It uses only 32 bits of its seed, so among three million positions, a
thousand pairs would share their noise. Besides, the last bits of its normal numbers depend on the processor.

The *posterior* is the VAE's Gaussian distribution, from which latents are sampled.
"""

import hashlib
import json
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor

TIMESTEPS = 1000
"""Timesteps are drawn from 0 … 999. All schedules of CogVideoX have this many."""

SIGMA_LOG_MEAN = -3.0
"""The mean of ln σ for the pixel noise of references (CogVideoX, §3.2 and its fine-tuning scripts)."""
SIGMA_LOG_STD = 0.5
"""The standard deviation of ln σ for the pixel noise of references."""

_HELD_OUT = "held out"


@dataclass(frozen=True)
class DropoutRates:
    """The dropout probabilities, with which each of a sample's conditioning inputs is set to zero."""

    face: float = 0.0
    landmarks: float = 0.0
    reference: float = 0.0


@dataclass(frozen=True)
class NoiseShapes:
    """The kinds of noise that a sample needs, and their shapes."""

    latents: tuple[int, int, int, int]
    """The shape ``[F, C, h, w]`` of one sample's latents."""
    posterior: bool
    """Whether latents are sampled from the VAE's posterior, which needs noise of its own."""
    pixels: tuple[int, int] | None = None
    """The height and width of the reference image if its pixels get noise, and otherwise None."""


@dataclass(frozen=True, eq=False)
class Draws:
    """The random values of a batch of B samples. All noise is standard normal, and is None where it is not needed."""

    timestep: Tensor
    """The diffusion timesteps, int64 ``[B]``, from 0 to 999."""
    noise: Tensor
    """The diffusion noise, float32 ``[B, F, C, h, w]``."""
    video_noise: Tensor | None
    """The noise for sampling the video's latents from their posterior, float32 ``[B, F, C, h, w]``."""
    reference_noise: Tensor | None
    """The noise for sampling the reference's latents from their posterior, float32 ``[B, 1, C, h, w]``."""
    pixel_noise: Tensor | None
    """The noise for the pixels of the reference image, float32 ``[B, 3, H, W]``."""
    pixel_sigma: Tensor | None
    """The factor by which ``pixel_noise`` is multiplied, float32 ``[B]``."""
    drop_face: Tensor  # bool [B]
    drop_landmarks: Tensor  # bool [B]
    drop_reference: Tensor  # bool [B]


def draw(seed: int, positions: Sequence[int], shapes: NoiseShapes, chances: DropoutRates) -> Draws:
    """Draw the random values for the samples at the given positions of a training run."""
    return _draw_batch([_SampleStreams((seed, position)) for position in positions], shapes, chances, timestep=None)


def draw_held_out(seed: int, clip_ids: Sequence[str], timestep: int, shapes: NoiseShapes) -> Draws:
    """Draw the random values for validation samples. They depend only on seed, id and timestep, and nothing is dropped."""
    samples = [_SampleStreams((seed, _HELD_OUT, clip_id, timestep)) for clip_id in clip_ids]
    return _draw_batch(samples, shapes, DropoutRates(), timestep)


def choose(seed: int, position: int, count: int, purpose: str) -> int:
    """Return a uniformly random integer below ``count`` for the sample at ``position``.

    Args:
        purpose: The name of the random stream. Choices for different purposes are independent.
    """
    return int(make_rng(purpose, (seed, position)).integers(count))


class _SampleStreams:
    """The random streams of one sample, each derived from the sample's key and from the name of its purpose."""

    def __init__(self, key: tuple[int | str, ...]) -> None:
        self._key = key

    def normal(self, purpose: str, shape: tuple[int, ...]) -> Tensor:
        """Draw standard normal float32 noise of the given shape."""
        return torch.from_numpy(make_rng(purpose, self._key).standard_normal(shape, dtype=np.float32))

    def timestep(self) -> int:
        """Draw a diffusion timestep uniformly."""
        return int(make_rng("timestep", self._key).integers(TIMESTEPS))

    def happens(self, purpose: str, probability: float) -> bool:
        """Return True with the given probability."""
        return bool(make_rng(purpose, self._key).random() < probability)

    def sigma(self) -> float:
        """Draw the standard deviation of the reference's pixel noise from a log-normal distribution."""
        return float(np.exp(make_rng("pixel sigma", self._key).normal(SIGMA_LOG_MEAN, SIGMA_LOG_STD)))


def _draw_batch(
    samples: Sequence[_SampleStreams], shapes: NoiseShapes, chances: DropoutRates, timestep: int | None
) -> Draws:
    """Draw the random values of each sample, and stack them. A ``timestep`` of None draws a random one per sample."""
    num_frames, *frame_shape = shapes.latents

    def normal(purpose: str, shape: Sequence[int]) -> Tensor:
        return torch.stack([sample.normal(purpose, tuple(shape)) for sample in samples])

    def dropped(purpose: str, chance: float) -> Tensor:
        return torch.tensor([sample.happens(purpose, chance) for sample in samples])

    timesteps = [sample.timestep() if timestep is None else timestep for sample in samples]
    return Draws(
        timestep=torch.tensor(timesteps),
        noise=normal("noise", shapes.latents),
        video_noise=normal("video posterior", (num_frames, *frame_shape)) if shapes.posterior else None,
        reference_noise=normal("reference posterior", (1, *frame_shape)) if shapes.posterior else None,
        pixel_noise=None if shapes.pixels is None else normal("pixel noise", (3, *shapes.pixels)),
        pixel_sigma=None if shapes.pixels is None else torch.tensor([sample.sigma() for sample in samples]),
        drop_face=dropped("drop face", chances.face),
        drop_landmarks=dropped("drop landmarks", chances.landmarks),
        drop_reference=dropped("drop reference", chances.reference),
    )


def make_rng(purpose: str, key: tuple[int | str, ...]) -> np.random.Generator:
    """Return a new generator whose stream is determined by ``purpose`` and ``key`` alone."""
    digest = hashlib.blake2b(json.dumps([purpose, *key]).encode(), digest_size=16).digest()
    return np.random.Generator(np.random.Philox(key=np.frombuffer(digest, "<u8").astype(np.uint64)))
