"""Downsample and cache batches for the small stand-in models, whose steps take less time than preparing a sample.

The setting ``data.shrink`` is the factor by which the width and height of the latents are reduced. A batch's *draws*
are its random values, such as noise and timesteps.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import cv2
import numpy as np
import torch
from torch import Tensor

if TYPE_CHECKING:
    from faceloom.training.batches.prepared import PreparedBatch, Recipe
    from faceloom.training.batches.randomness import Draws

PrepareBatchFn = Callable[[Mapping[str, Any], "Draws"], "PreparedBatch"]
"""A function that turns the loader's raw fields and the batch's random draws into a training batch."""

_MAX_CACHE_BYTES = 2**30


def cache_shrunk_batches(prepare: PrepareBatchFn, recipe: "Recipe") -> PrepareBatchFn:
    """Wrap ``prepare`` so that it also downsamples the landmark drawings, and caches the first GiB of batches.

    A cached batch gets new random draws and face tokens each time. Nothing is cached unless the latents are shrunk and
    the reference is read from the dataset without noise.
    """
    cached_batches: dict[str, PreparedBatch] = {}
    # Latents that are not shrunk still lie in the loader's buffers, which it could not reuse while they were cached. A
    # reference that is encoded during training may differ each time.
    can_cache = recipe.data.shrink > 1 and not recipe.reference.of_pixels

    def prepare_once(raw: Mapping[str, Any], draws: "Draws") -> "PreparedBatch":
        key = repr(raw["meta.json"])  # two datasets may have different samples of one video
        if key in cached_batches:
            return replace(cached_batches[key], draws=draws, face_tokens=raw["face_tokens.npy"])
        batch = prepare(raw, draws)
        if batch.renders is not None:
            batch = replace(batch, renders=shrink_drawings(batch.renders, recipe.data.shrink))

        # All batches are assumed to be as large as this one. The face tokens are not cached, because the loader
        # delivers them again.
        batch_bytes = sum(value.nbytes for value in (vars(batch) | vars(draws)).values() if isinstance(value, Tensor))
        if can_cache and (len(cached_batches) + 1) * batch_bytes <= _MAX_CACHE_BYTES:
            cached_batches[key] = replace(batch, face_tokens=torch.empty(0))
        return batch

    return prepare_once


def shrink_drawings(drawings: Tensor, shrink: int) -> Tensor:
    """Downsample uint8 drawings ``[B, T, H, W, 3]`` to ``[B, T, H / shrink, W / shrink, 3]`` by averaging over squares."""
    if shrink == 1:
        return drawings
    size = drawings.shape[3] // shrink, drawings.shape[2] // shrink
    videos = [[cv2.resize(frame, size, interpolation=cv2.INTER_AREA) for frame in video] for video in drawings.numpy()]
    return torch.from_numpy(np.array(videos))
