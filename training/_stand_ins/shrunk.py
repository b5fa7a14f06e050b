"""Batches for stand-in models, whose steps take less time than drawing and shrinking a sample."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import cv2
import numpy as np
import torch
from torch import Tensor

if TYPE_CHECKING:
    from faceloom.training.batches.prepared import Prepared, Recipe
    from faceloom.training.batches.randomness import Draws

PrepareBatchFn = Callable[[Mapping[str, Any], "Draws"], "Prepared"]

_KEPT_BYTES = 2**30


def cache_shrunk_batches(prepare: PrepareBatchFn, recipe: "Recipe") -> PrepareBatchFn:
    """Like ``prepare``, but with shrunk drawings. The first GiB of batches is prepared only once."""
    kept: dict[str, Prepared] = {}
    # Latents that are not shrunk lie in the loader's buffers, and a reference of pixels may differ each time.
    can_keep = recipe.data.shrink > 1 and not recipe.reference.of_pixels

    def prepare_once(raw: Mapping[str, Any], draws: "Draws") -> "Prepared":
        key = repr(raw["meta.json"])  # two datasets may have different cuts of one clip
        if key in kept:
            return replace(kept[key], draws=draws, face_tokens=raw["face_tokens.npy"])
        batch = prepare(raw, draws)
        if batch.renders is not None:
            batch = replace(batch, renders=shrink_drawings(batch.renders, recipe.data.shrink))
        size = sum(each.nbytes for each in (vars(batch) | vars(draws)).values() if isinstance(each, Tensor))
        if can_keep and (len(kept) + 1) * size <= _KEPT_BYTES:
            kept[key] = replace(batch, face_tokens=torch.empty(0))
        return batch

    return prepare_once


def shrink_drawings(drawings: Tensor, shrink: int) -> Tensor:
    """Means over squares: uint8 [B, T, H, W, 3] → [B, T, H / shrink, W / shrink, 3]."""
    if shrink == 1:
        return drawings
    size = drawings.shape[3] // shrink, drawings.shape[2] // shrink
    clips = [[cv2.resize(frame, size, interpolation=cv2.INTER_AREA) for frame in clip] for clip in drawings.numpy()]
    return torch.from_numpy(np.array(clips))
