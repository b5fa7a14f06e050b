"""Augment samples by playing their frames in another order, so that a small model cannot memorise a few samples.

This works only with the codec ``pixels``, whose latent channels belong to individual video frames. Latent frame 0
holds video frame 0, and each later one holds ``STRIDE`` (4) frames. ``LUMA``, ``ORANGE`` and ``GREEN`` are slices with
one colour channel per frame, and ``ACROSS`` and ``DOWN`` have one channel of spatial detail per pair of frames.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

import torch
from torch import Tensor

from faceloom.shards.schema import LATENT_FRAMES
from faceloom.training.encoding.latents import CHANNELS, STRIDE
from faceloom.training.encoding.pixels import ACROSS, DOWN, GREEN, LUMA, ORANGE

if TYPE_CHECKING:
    from faceloom.training.batches.prepared import PreparedBatch

_REVERSED_CHANNELS = [
    channel
    for channel_slice in (LUMA, ORANGE, GREEN, ACROSS, DOWN)
    for channel in reversed(range(CHANNELS)[channel_slice])
]
"""The order of channels that reverses the four video frames within a latent frame."""


def reorder_frames(
    batch: "PreparedBatch", choose: Callable[[int, int, str], int], positions: Sequence[int]
) -> "PreparedBatch":
    """Return a batch in which each sample is rolled in time by a random number of latent frames, and possibly reversed.

    Frame 0 stays in place. The video, the landmarks and the loss weights are reordered alike.

    Args:
        choose: Takes a sample's position, a count and the name of a random stream, and returns a random integer below
            the count.
        positions: The position of each sample in the run's order of samples.
    """
    # One random number gives both the roll and, as its lowest bit, whether to reverse.
    choices = [divmod(choose(position, 2 * (LATENT_FRAMES - 1), "order"), 2) for position in positions]

    def play(samples: Tensor, stride: int, is_latent: bool = False) -> Tensor:
        """Reorder ``[B, T, ...]`` in time, where ``stride`` entries make one latent frame."""
        reordered = []
        for sample, (start, is_reversed) in zip(samples, choices, strict=True):
            later_frames = sample[1:].roll(stride * start, 0)
            if is_reversed:
                later_frames = later_frames.flip(0)[:, _REVERSED_CHANNELS] if is_latent else later_frames.flip(0)
            reordered.append(torch.cat([sample[:1], later_frames]))
        return torch.stack(reordered)

    def play_latents(latents: Tensor) -> Tensor:
        return play(latents.transpose(1, 2), 1, is_latent=True).transpose(1, 2)

    # ``video`` and ``landmarks`` are latents ``[B, 16, F, h, w]``. A batch may have ``renders`` in place of
    # ``landmarks``: the drawings themselves, one per video frame. ``weight`` is ``[B, F, h, w]``.
    return replace(
        batch,
        video=play_latents(batch.video),
        landmarks=None if batch.landmarks is None else play_latents(batch.landmarks),
        renders=None if batch.renders is None else play(batch.renders, STRIDE),
        weight=play(batch.weight, 1),
    )
