"""Random draws for a sample. They depend on the seed and on the sample's position in the run, and on nothing else.

Rank, world size, batch size and earlier draws have no influence. The same global batch thus gives the same loss on any number
of ranks, and a resumed run needs no state of a generator.

Each quantity has its own stream: numpy's Philox with a 128-bit key, the blake2b hash of (purpose, seed, position). A
``torch.Generator`` on the CPU would not do. It uses only 32 bits of its seed, so among three million positions, a thousand
pairs would share their noise. Besides, the last bits of its normal numbers depend on the processor.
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

SIGMA_LOG_MEAN, SIGMA_LOG_STD = -3.0, 0.5
"""Mean and standard deviation of ln σ for the pixel noise of references (CogVideoX, §3.2 and its fine-tuning scripts)."""

_HELD_OUT = "held out"


@dataclass(frozen=True)
class Chances:
    """Probabilities with which the parts of a sample's input are set to zero."""

    face: float = 0.0
    landmarks: float = 0.0
    reference: float = 0.0


@dataclass(frozen=True)
class Shapes:
    """Which noise a sample needs, and in which shape."""

    latents: tuple[int, int, int, int]
    """[F, C, h, w]."""
    posterior: bool
    """Whether latents are sampled from a distribution, which needs noise of its own."""
    pixels: tuple[int, int] | None = None
    """Height and width of a reference whose pixels get noise; ``None`` if they get none."""


@dataclass(frozen=True, eq=False)
class Draws:
    """What was drawn at random for B samples."""

    timestep: Tensor  # int64 [B], 0 … 999
    noise: Tensor  # float32 [B, F, C, h, w], with unit variance like all noise
    video_noise: Tensor | None  # float32 [B, F, C, h, w], for the posterior
    reference_noise: Tensor | None  # float32 [B, 1, C, h, w], for the posterior
    pixel_noise: Tensor | None  # float32 [B, 3, H, W]
    pixel_sigma: Tensor | None  # float32 [B]
    drop_face: Tensor  # bool [B]
    drop_landmarks: Tensor  # bool [B]
    drop_reference: Tensor  # bool [B]


def draw(seed: int, positions: Sequence[int], shapes: Shapes, chances: Chances) -> Draws:
    """The draws for the samples at ``positions`` of a training run."""
    return _stacked([_Sample((seed, position)) for position in positions], shapes, chances, timestep=None)


def draw_held_out(seed: int, clip_ids: Sequence[str], timestep: int, shapes: Shapes) -> Draws:
    """The draws for held-out samples at a fixed timestep. They depend on clip and timestep only. Nothing is dropped."""
    samples = [_Sample((seed, _HELD_OUT, clip_id, timestep)) for clip_id in clip_ids]
    return _stacked(samples, shapes, Chances(), timestep)


def choose(seed: int, position: int, count: int, purpose: str) -> int:
    """One of ``count`` equally likely choices for the sample at ``position``."""
    return int(_make_rng(purpose, (seed, position)).integers(count))


class _Sample:
    """The random streams of one sample."""

    def __init__(self, key: tuple[int | str, ...]) -> None:
        self._key = key

    def normal(self, purpose: str, shape: tuple[int, ...]) -> Tensor:
        return torch.from_numpy(_make_rng(purpose, self._key).standard_normal(shape, dtype=np.float32))

    def timestep(self) -> int:
        return int(_make_rng("timestep", self._key).integers(TIMESTEPS))

    def happens(self, purpose: str, chance: float) -> bool:
        return bool(_make_rng(purpose, self._key).random() < chance)

    def sigma(self) -> float:
        return float(np.exp(_make_rng("pixel sigma", self._key).normal(SIGMA_LOG_MEAN, SIGMA_LOG_STD)))


def _stacked(samples: Sequence[_Sample], shapes: Shapes, chances: Chances, timestep: int | None) -> Draws:
    frames, *cell = shapes.latents

    def normal(purpose: str, shape: Sequence[int]) -> Tensor:
        return torch.stack([sample.normal(purpose, tuple(shape)) for sample in samples])

    def dropped(purpose: str, chance: float) -> Tensor:
        return torch.tensor([sample.happens(purpose, chance) for sample in samples])

    steps = [sample.timestep() if timestep is None else timestep for sample in samples]
    return Draws(
        timestep=torch.tensor(steps),
        noise=normal("noise", shapes.latents),
        video_noise=normal("video posterior", (frames, *cell)) if shapes.posterior else None,
        reference_noise=normal("reference posterior", (1, *cell)) if shapes.posterior else None,
        pixel_noise=None if shapes.pixels is None else normal("pixel noise", (3, *shapes.pixels)),
        pixel_sigma=None if shapes.pixels is None else torch.tensor([sample.sigma() for sample in samples]),
        drop_face=dropped("drop face", chances.face),
        drop_landmarks=dropped("drop landmarks", chances.landmarks),
        drop_reference=dropped("drop reference", chances.reference),
    )


def _make_rng(purpose: str, key: tuple[int | str, ...]) -> np.random.Generator:
    """The random numbers for ``purpose`` and ``key``, always the same ones."""
    digest = hashlib.blake2b(json.dumps([purpose, *key]).encode(), digest_size=16).digest()
    return np.random.Generator(np.random.Philox(key=np.frombuffer(digest, "<u8").astype(np.uint64)))
