"""Plays samples of the codec ``pixels`` in another order, for stand-in models with few clips."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

import torch
from torch import Tensor

from faceloom.shards.schema import LATENT_FRAMES
from faceloom.training.encoding.latents import CHANNELS, STRIDE
from faceloom.training.encoding.pixels import ACROSS, DOWN, GREEN, LUMA, ORANGE

if TYPE_CHECKING:
    from faceloom.training.batches.prepared import Prepared

_BACKWARDS = [at for part in (LUMA, ORANGE, GREEN, ACROSS, DOWN) for at in reversed(range(CHANNELS)[part])]
"""The channels of a latent whose frames are reversed."""


def reorder_frames(batch: "Prepared", choose: Callable[[int, int, str], int], positions: Sequence[int]) -> "Prepared":
    """After frame 0, each sample begins at a random latent, and goes round forwards or backwards."""
    choices = [divmod(choose(position, 2 * (LATENT_FRAMES - 1), "order"), 2) for position in positions]

    def play(samples: Tensor, stride: int, is_latent: bool = False) -> Tensor:
        played = []
        for sample, (start, backwards) in zip(samples, choices, strict=True):
            rest = sample[1:].roll(stride * start, 0)
            if backwards:
                rest = rest.flip(0)[:, _BACKWARDS] if is_latent else rest.flip(0)
            played.append(torch.cat([sample[:1], rest]))
        return torch.stack(played)

    def play_latents(latents: Tensor) -> Tensor:
        return play(latents.transpose(1, 2), 1, is_latent=True).transpose(1, 2)

    return replace(
        batch,
        video=play_latents(batch.video),
        landmarks=None if batch.landmarks is None else play_latents(batch.landmarks),
        renders=None if batch.renders is None else play(batch.renders, STRIDE),
        weight=play(batch.weight, 1),
    )
