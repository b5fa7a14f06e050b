"""Prepare batches for the preview, which trains on face crops instead of whole samples.

The crops are the *views* of :mod:`faceloom.training.cpu_models.preview`. They show the upright face in a few frames of
a sample.

For the preview, the stored latents ``[B, C, F, h, w]`` are thumbnails of the frames, from which the views are cropped. The
base class holds the settings (``recipe``), the model that supplies the landmarks (``backend``), and the way in which
these are drawn (``render``).
"""

from collections.abc import Mapping
from typing import Any

import torch

from faceloom.training.batches.prepared import PreparedBatch, Preparer, get_batch_sample
from faceloom.training.batches.randomness import Draws, make_rng
from faceloom.training.cpu_models.preview.samples import make_sample_views
from faceloom.training.encoding.drawings import place_points


class ViewPreparer(Preparer):
    """Prepares face crops for training the preview, and whole samples for validating it. Frame 0 is always the portrait."""

    def __call__(self, raw: Mapping[str, Any], draws: Draws) -> PreparedBatch:
        """Prepare a batch from the samples' decoded fields. The preview uses no face tokens, so these are empty."""
        layer = self.recipe.data.layer
        latents = raw[f"{layer}/video_moments.safetensors"]
        tokens = torch.zeros(len(latents), 0)

        # Only training samples have a position in the run's order. Held-out samples are passed on whole, with the two
        # fields that the base class needs and the preview does not read from the dataset.
        if "__position__" not in raw:
            extra_fields = {f"{layer}/reference_moments.safetensors": latents[:, :, :1], "face_tokens.npy": tokens}
            return super().__call__({**raw, **extra_fields}, draws)

        # Crop four views from each sample, with their landmark drawings and loss weights. The random choices depend only
        # on the seed and the sample's position.
        assert self.backend is not None
        sample_views = []
        for row, position in enumerate(raw["__position__"].tolist()):
            points_px = place_points(get_batch_sample(raw, row), self.backend, self.render)
            sample_views.append(
                make_sample_views(latents[row], points_px, make_rng("views", (self.recipe.seed, position)))
            )
        video, renders, weight = map(torch.stack, zip(*sample_views, strict=True))
        clip_ids = tuple(raw["__key__"])
        mean_weight = float(weight.mean())
        above_1 = float((weight > 1).float().mean())

        # The first view is the reference. The two Nones are the reference's pixels and the landmarks' latents, which
        # are not needed, and 1.0 is the factor by which the latents are scaled.
        return PreparedBatch(
            clip_ids, video, video[:, :, :1], None, None, renders, tokens, weight, draws, 1.0, mean_weight, above_1
        )
