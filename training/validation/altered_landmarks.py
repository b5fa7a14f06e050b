"""Make altered landmarks for held-out samples, and masks of their faces and mouths.

The altered landmarks are drawn and encoded exactly as the samples' own were.

``points_px`` holds MediaPipe's landmarks in pixels, ``[T, 478, 2]``, with NaN where the landmark backend lacks a point.
``depth`` holds their z coordinates, ``[T, 478]``, in any unit.
"""

from collections.abc import Mapping
from functools import cached_property
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.nn import functional

from faceloom.landmarks.backend import Backend, load_backend
from faceloom.landmarks.stored import record_of
from faceloom.landmarks.topology import EYES, INNER_LIP_MIDDLES, INNER_MOUTH_CORNERS, LIPS, MOUTH_CORNERS, NOSE_TIP
from faceloom.shards.reading.motion_weight import by_latent
from faceloom.shards.schema import FRAMES, HEIGHT, WIDTH
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.batches.loss_weight import read_points_px
from faceloom.training.cpu_models.downsampling import shrink_drawings
from faceloom.training.encoding.codec import Codec, load_codec
from faceloom.training.encoding.drawings import draw_points, get_reference_frame, place_points
from faceloom.training.encoding.latents import CELL, bfloat16_values
from faceloom.training.encoding.shrink import shrunk
from faceloom.training.networks.guider import latent_scale

Fields = Mapping[str, Any]
"""The decoded fields of one sample, by file name."""

MOUTH_LANDMARKS = [*MOUTH_CORNERS, *INNER_MOUTH_CORNERS, *np.ravel(LIPS)]
"""The indices of the landmarks of the lips and the corners of the mouth."""
_ANCHORS = [*(corner for eye in EYES for corner in eye.corners), NOSE_TIP, *MOUTH_CORNERS]
"""The landmarks to which the head's motion is fitted. Eyes and nose alone would misplace the mouth, and a model that
only follows its position would then seem to read lips.
"""


class LandmarkRedrawer:
    """Makes altered landmarks in the form that the current training stage takes.

    That is uint8 drawings ``[1, 49, H, W, 3]``, or scaled latents ``[1, F, 16, h, w]`` for a stage with cached landmarks.

    The object may hold the codec on the GPU, so discard it after a validation. Its methods raise :class:`UserError` if
    the files of the landmark backend are missing.
    """

    def __init__(self, held_out: HeldOut) -> None:
        self._recipe = held_out.recipe
        """The settings that turn samples into the model's input. Its ``landmarks`` is ``rendered`` if the model takes
        drawings, and ``cached`` if it takes their latents.
        """
        self._origin = held_out.origin
        """How the dataset's latents were made: the landmark ``backend``, the drawing settings ``landmarks``, and the
        settings of the ``codec``.
        """

    def draw_frozen_landmarks(self, fields: Fields) -> tuple[Tensor, Tensor]:
        """Return a sample's landmarks with a motionless head, and with motionless lips."""
        render_config = self._origin.landmarks

        # Take the points as they are drawn for training, and their depth from the stored landmarks. The head is fixed
        # in the pose of the reference frame, which is the portrait to animate.
        points_px = place_points(fields, self._backend, render_config)
        depth = record_of(fields).points[..., 2]
        frozen_head_points = freeze_head(points_px, depth, get_reference_frame(fields["meta.json"], render_config))
        return self._draw(frozen_head_points, fields), self._draw(freeze_lips(points_px, depth), fields)

    def retarget(self, fields: Fields, driver: Fields) -> Tensor:
        """Return landmarks that apply the motion of the sample ``driver`` to the reference face of the sample ``fields``."""
        return self._draw(place_points(fields, self._backend, self._origin.landmarks, record_of(driver)), fields)

    def _draw(self, points_px: np.ndarray, fields: Fields) -> Tensor:
        """Draw landmarks ``[T, 478, 2]``, and encode the drawings if the stage takes cached landmarks."""
        data_config = self._recipe.data
        drawings = draw_points(points_px, fields, self._origin.landmarks, data_config.layout)

        # `shrink` downscales the latents for CPUs. Training downscales the drawings too only with `keep_shrunk`.
        if self._recipe.landmarks == "rendered":
            return shrink_drawings(
                torch.from_numpy(drawings)[None], data_config.shrink if data_config.keep_shrunk else 1
            )

        # Treat the latents like stored ones: round them to bfloat16, downscale them, put frames before channels, and
        # multiply them by the codec's scaling factor.
        latents = torch.from_numpy(bfloat16_values(self._codec.encode_landmarks(drawings))).bfloat16()
        return latent_scale(self._recipe.codec) * shrunk(latents[None], data_config.shrink).float().transpose(1, 2)

    @cached_property
    def _backend(self) -> Backend:
        """The landmark backend for which the held-out dataset was recorded."""
        return load_backend(self._origin.backend, "validation")

    @cached_property
    def _codec(self) -> Codec:
        """The codec, with the precision and tiling with which the held-out dataset was encoded."""
        # Another tiling or precision would change all latents, which would look like an effect of the altered
        # landmarks.
        encoding_settings = {name: self._origin.codec[name] for name in self._origin.codec.keys() & {"dtype", "tiling"}}
        return load_codec(self._recipe.codec.model_copy(update=encoding_settings))


def mask_boxes(fields: Fields, cell_px: int) -> np.ndarray:
    """Return masks of the cells that the bounding boxes of the face and of the mouth touch, bool ``[2, 49, h, w]``.

    Padding frames and frames without landmarks have empty masks.

    Args:
        cell_px: The side length of a cell in pixels.
    """
    masks = np.zeros((2, FRAMES, HEIGHT // cell_px, WIDTH // cell_px), bool)
    for frame, points in enumerate(read_points_px(fields)[: fields["meta.json"]["n_valid"]]):
        if np.isfinite(points).all():
            cells = points.clip(0).astype(int) // cell_px
            for mask, region_cells in zip(masks, (cells, cells[MOUTH_LANDMARKS]), strict=True):
                x0, y0 = region_cells.min(axis=0)
                x1, y1 = region_cells.max(axis=0) + 1
                mask[frame, y0:y1, x0:x1] = True
    return masks


def mask_face_and_mouth(fields: Fields, shrink: int) -> Tensor:
    """Return soft masks of the bounding boxes of the face and of the mouth on the latent grid, ``[2, F, h, w]``.

    A value is the fraction of the cell's frames and area that the box covers. Padding frames count as uncovered.

    Args:
        shrink: The factor by which the latents are downsampled.
    """
    masks = mask_boxes(fields, CELL).astype(np.float32)
    return functional.avg_pool2d(torch.from_numpy(np.stack([by_latent(mask) for mask in masks])), shrink)


def freeze_lips(points_px: np.ndarray, depth: np.ndarray) -> np.ndarray:
    """Return the landmarks with the lips fixed in the shape of their most closed frame, while the head still moves."""
    upper, lower = INNER_LIP_MIDDLES
    closed_frame = int(np.linalg.norm(points_px[:, upper] - points_px[:, lower], axis=1).argmin())
    frozen_points = points_px.copy()
    frozen_points[:, MOUTH_LANDMARKS] = _move_rigidly(points_px, depth, closed_frame)[:, MOUTH_LANDMARKS]
    return frozen_points


def freeze_head(points_px: np.ndarray, depth: np.ndarray, frame: int) -> np.ndarray:
    """Return the landmarks with the head fixed in the pose of ``frame``, while the expression still changes."""
    # What the rigid motion does not explain is the expression. Add it to the landmarks of the fixed frame.
    return np.asarray(points_px[frame] + points_px - _move_rigidly(points_px, depth, frame))


def _move_rigidly(points_px: np.ndarray, depth: np.ndarray, frame: int) -> np.ndarray:
    """Move the face of ``frame`` through all frames as a rigid body, and return its landmarks ``[T, 478, 2]``.

    Each frame gets an affine camera that is fitted to :data:`_ANCHORS` by least squares.
    """
    homogeneous_points = np.column_stack([points_px[frame], depth[frame], np.ones(depth.shape[1])])
    return np.asarray(homogeneous_points @ (np.linalg.pinv(homogeneous_points[_ANCHORS]) @ points_px[:, _ANCHORS]))
