"""Batches for the preview (:mod:`faceloom.training._stand_ins.preview`)."""

from collections.abc import Mapping
from typing import Any

import torch

from faceloom.training._stand_ins.preview.samples import make_sample_views
from faceloom.training.batches.prepared import Prepared, Preparer, _get_batch_sample
from faceloom.training.batches.randomness import Draws, _make_rng
from faceloom.training.encoding.drawings import _place_points


class ViewPreparer(Preparer):
    """Gives views to training, and whole samples to validation. Frame 0 is always the portrait."""

    def __call__(self, raw: Mapping[str, Any], draws: Draws) -> Prepared:
        layer = self._recipe.data.layer
        latents = raw[f"{layer}/video_moments.safetensors"]
        tokens = torch.zeros(len(latents), 0)
        if "__position__" not in raw:
            more = {f"{layer}/reference_moments.safetensors": latents[:, :, :1], "face_tokens.npy": tokens}
            return super().__call__({**raw, **more}, draws)
        assert self._backend is not None
        samples = []
        for row, position in enumerate(raw["__position__"].tolist()):
            points_px = _place_points(_get_batch_sample(raw, row), self._backend, self._render)
            samples.append(
                make_sample_views(latents[row], points_px, _make_rng("views", (self._recipe.seed, position)))
            )
        video, renders, weight = map(torch.stack, zip(*samples, strict=True))
        keys = tuple(raw["__key__"])
        mean = float(weight.mean())
        above_1 = float((weight > 1).float().mean())
        return Prepared(keys, video, video[:, :, :1], None, None, renders, tokens, weight, draws, 1.0, mean, above_1)
