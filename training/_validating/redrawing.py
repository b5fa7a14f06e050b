"""Other landmarks for held-out clips, drawn and encoded as the clips' own were."""

from collections.abc import Mapping
from functools import cached_property
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from faceloom.landmarks.backend import Backend, load_backend
from faceloom.landmarks.stored import record_of
from faceloom.shards._reading.motion_weight import by_latent
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.training._stand_ins.shrunk import shrink_drawings
from faceloom.training._validating.freezing import MOUTH_LANDMARKS, freeze_head, freeze_lips
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.batches.loss_weight import _read_points_px
from faceloom.training.encoding.codec import Codec, load_codec
from faceloom.training.encoding.drawings import _draw_points, _get_reference_frame, _place_points
from faceloom.training.encoding.latents import CELL, bfloat16_values
from faceloom.training.encoding.shrink import shrunk
from faceloom.training.networks.guider import latent_scale

Fields = Mapping[str, Any]


class LandmarkRedrawer:
    """Returns drawings uint8 [1, 49, H, W, 3], or scaled latents [1, F, 16, h, w] for a stage with cached landmarks.

    It holds the codec on the GPU, so let it go after a validation. Methods raise :class:`UserError` if the files of the
    landmark backend are missing.
    """

    def __init__(self, held_out: HeldOut) -> None:
        self._recipe = held_out.recipe
        self._origin = held_out._origin

    def draw_frozen_landmarks(self, fields: Fields) -> tuple[Tensor, Tensor]:
        """The landmarks of a sample with a still head, and with still lips."""
        render = self._origin.landmarks
        points_px = _place_points(fields, self._backend, render)
        depth = record_of(fields).points[..., 2]
        head = freeze_head(points_px, depth, _get_reference_frame(fields["meta.json"], render))
        return self._draw(head, fields), self._draw(freeze_lips(points_px, depth), fields)

    def retarget(self, fields: Fields, driver: Fields) -> Tensor:
        """The motion of the sample ``driver`` on the reference of another sample."""
        return self._draw(_place_points(fields, self._backend, self._origin.landmarks, record_of(driver)), fields)

    def _draw(self, points_px: np.ndarray, fields: Fields) -> Tensor:
        data = self._recipe.data
        drawn = _draw_points(points_px, fields, self._origin.landmarks, data.layout)
        if self._recipe.landmarks == "rendered":
            return shrink_drawings(torch.from_numpy(drawn)[None], data.shrink if data.keep_shrunk else 1)
        stored = torch.from_numpy(bfloat16_values(self._codec.encode_landmarks(drawn))).bfloat16()
        return latent_scale(self._recipe.codec) * shrunk(stored[None], data.shrink).float().transpose(1, 2)

    @cached_property
    def _backend(self) -> Backend:
        return load_backend(self._origin.backend, "validation")

    @cached_property
    def _codec(self) -> Codec:
        # Other tiles or another precision would change all latents, and seem like an effect.
        made = {name: self._origin.codec[name] for name in self._origin.codec.keys() & {"dtype", "tiling"}}
        return load_codec(self._recipe.codec.model_copy(update=made))


def mask_boxes(fields: Fields, cell_px: int) -> np.ndarray:
    """The cells that the box of the face touches, and the box of the mouth: bool [2, 49, h, w]. Padding has none."""
    masks = np.zeros((2, FRAMES, HEIGHT // cell_px, WIDTH // cell_px), bool)
    for frame, points in enumerate(_read_points_px(fields)[: fields["meta.json"]["n_valid"]]):
        if np.isfinite(points).all():
            cells = points.clip(0).astype(int) // cell_px
            for mask, part in zip(masks, (cells, cells[MOUTH_LANDMARKS]), strict=True):
                (x0, y0), (x1, y1) = part.min(axis=0), part.max(axis=0) + 1
                mask[frame, y0:y1, x0:x1] = True
    return masks


def mask_face_and_mouth(fields: Fields, shrink: int) -> Tensor:
    """Share of each cell [2, F, h, w] that the box of the face covers, and the box of the mouth. Padding has none."""
    masks = mask_boxes(fields, CELL).astype(np.float32)
    return functional.avg_pool2d(torch.from_numpy(np.stack([by_latent(mask) for mask in masks])), shrink)
