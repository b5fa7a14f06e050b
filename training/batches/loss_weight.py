"""Compute the loss weight of a sample on the latent grid, from optical flow (SkyReels-A1 Eq. 7) or from landmarks.

A sample has 49 frames, and a shorter one is *padded* by repeating its last frame. Padding has the weight 0.

Eq. 7 gives cells that move much a weight above 1, and the others the weight 1. The *variant* says how the flow is
scaled for it, and ``face`` restricts it to the face. The variant ``landmarks`` weights the mouth and eyes instead.

In a sample's ``meta.json``, ``n_valid`` is the number of frames before the padding, and ``p995`` is the 99.5th
percentile of its flow in pixels. ``valid_x0x1`` is the range of pixel columns between any black bars at the sides.
"""

import logging
from collections.abc import Mapping
from typing import Any, NamedTuple

import cv2
import numpy as np

from faceloom.landmarks.record import dequantise
from faceloom.landmarks.topology import EYES, LIPS, MOUTH_CORNERS
from faceloom.shards.reading.motion_weight import Weights, by_latent, face_region, motion_weight, valid_shares
from faceloom.shards.schema import HEIGHT, LATENT_HEIGHT, LATENT_WIDTH, WIDTH
from faceloom.training.config import Layout, WeightConfig
from faceloom.training.encoding.drawings import move_into_crop

logger = logging.getLogger(__name__)

_WATCHED = 200
"""How many samples without any weight above 1 make :class:`InertWatch` warn."""

_FEATURE_LANDMARKS = (
    [*MOUTH_CORNERS, *(lip[0] for pair in LIPS for lip in pair)],
    *(list(eye.contour) for eye in EYES),
)
"""The indices of the landmarks that outline the mouth and each eye."""
_FEATURE_WEIGHT = 20
"""The weight of the mouth and eyes. They fill little more than 1 % of a frame, so a small factor would hardly change
the loss.
"""
_MASK_PX = 2
"""The side of one pixel of the mask of mouth and eyes, in pixels of the frame."""
_OUTLINE_PX = 8
"""The width of the line around the mouth and each eye. Without it, a closed eye would have no area."""


class SampleWeight(NamedTuple):
    """The loss weight of one sample, and its statistics."""

    weight: Weights
    """The weight of each cell, float32 ``[13, 60, 90]``."""
    mean: float
    """The mean weight of the latent frames that are not pure padding, before the corrections for padding and black bars."""
    above_1: float
    """The fraction of those frames' cells whose uncorrected weight exceeds 1."""


def sample_weight(fields: Mapping[str, Any], config: WeightConfig, layout: Layout) -> SampleWeight:
    """Return the factors by which a sample's squared errors are multiplied, before the plain mean over all cells is
    taken.

    Latent frames that are only padding get the weight 0, and partly padded ones count by their valid fraction. The
    weights are then scaled up, so that the mean over all cells equals Eq. 8's mean over the valid cells, which are
    those that its factor 1 / (N·H'·W') counts.

    The variant ``landmarks`` also gives black bars the weight 0, and scales the weights to a mean of 1, so that a
    close-up counts no more than any other sample.

    Args:
        fields: The sample's decoded ``meta.json`` and ``flow.npy``. The variant ``face`` also needs
            ``landmarks.u16.npy``, and the variant ``landmarks`` needs that instead of the flow.
        layout: With ``ref1+48``, latent frame 0 shows the reference image. It has no flow, so its weight before scaling
            is 1.
    """
    meta = fields["meta.json"]
    valid_fractions = valid_shares(meta["n_valid"])
    if config.variant == "landmarks":
        weights = 1 + (_FEATURE_WEIGHT - 1) * _mask_mouth_and_eyes(read_points_px(fields))
    else:
        face_mask = face_region(read_points_px(fields)) if config.variant == "face" else None
        weights = motion_weight(fields["flow.npy"], meta["flow"]["p995"], config.variant, config.delta, face_mask)
    if layout == "ref1+48":
        weights[0] = 1

    valid_weights = weights[valid_fractions > 0]
    corrected_weights = weights * (valid_fractions / valid_fractions.mean(dtype=np.float64))[:, None, None].astype(
        np.float32
    )
    if config.variant == "landmarks":
        corrected_weights *= _mask_columns(*meta["valid_x0x1"])
        corrected_weights /= corrected_weights.mean()
    return SampleWeight(
        corrected_weights, float(valid_weights.mean(dtype=np.float64)), float((valid_weights > 1).mean())
    )


def read_points_px(fields: Mapping[str, Any]) -> np.ndarray:
    """Return a sample's landmarks ``[frames, 478, 2]``, in pixels of its crop."""
    return move_into_crop(dequantise(fields["landmarks.u16.npy"]), fields["meta.json"])


def _mask_mouth_and_eyes(points_px: np.ndarray) -> Weights:
    """Return the fraction of each cell ``[13, 60, 90]`` that shows the mouth or eyes, given landmarks ``[49, 478, 2]``."""
    frame_masks = np.zeros((len(points_px), LATENT_HEIGHT, LATENT_WIDTH), np.float32)
    for frame_mask, points in zip(frame_masks, points_px, strict=True):
        if np.isfinite(points).all():
            mask = np.zeros((HEIGHT // _MASK_PX, WIDTH // _MASK_PX), np.uint8)
            for feature in _FEATURE_LANDMARKS:
                hull = cv2.convexHull((points[feature] // _MASK_PX).astype(np.int32))
                cv2.fillConvexPoly(mask, hull, 255)
                cv2.polylines(mask, [hull], True, 255, _OUTLINE_PX // _MASK_PX)
            frame_mask[:] = cv2.resize(mask, (LATENT_WIDTH, LATENT_HEIGHT), interpolation=cv2.INTER_AREA) / 255

    # The first latent frame gets frame 0, and each later one the mean of four frames.
    return by_latent(frame_masks)


def _mask_columns(x0: int, x1: int) -> Weights:
    """Return the fraction of each column of cells, ``[90]``, that lies between the pixel columns ``x0`` and ``x1``."""
    columns = np.zeros(WIDTH, np.float32)
    columns[x0:x1] = 1
    return np.asarray(columns.reshape(LATENT_WIDTH, -1).mean(axis=1))


class InertWatch:
    """Warns once if none of the first 200 or so samples has a loss weight above 1, because the weighting then has no
    effect.

    It is normal for only a few cells to have such a weight: 4 % in ordinary footage.
    """

    def __init__(self, config: WeightConfig) -> None:
        self._variant = config.variant
        self._num_samples_left = _WATCHED

    def see(self, samples: int, above_1: float) -> None:
        """Count a batch, and log the warning if enough samples have passed without any weight above 1.

        Args:
            samples: The number of samples in the batch.
            above_1: The fraction of the batch's latent cells whose weight exceeds 1.
        """
        if self._num_samples_left <= 0:
            return

        # One weight above 1 ends the watch without a warning.
        self._num_samples_left = 0 if above_1 else self._num_samples_left - samples
        if self._num_samples_left <= 0 and not above_1:
            logger.warning(
                "the loss weight has no effect: it never exceeds 1 in %d samples, so faces count no more than the "
                "background; weight.variant is %s; try norm or delta, or look at the flow with `faceloom inspect`",
                _WATCHED - self._num_samples_left,
                self._variant,
            )
