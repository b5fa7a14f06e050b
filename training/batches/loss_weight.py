"""The loss weight of a sample on the latent grid, by Eq. 7 or by landmarks. Padding weighs nothing."""

import logging
from collections.abc import Mapping
from typing import Any, NamedTuple

import cv2
import numpy as np

from faceloom.landmarks.record import dequantise
from faceloom.landmarks.topology import EYES, LIPS, MOUTH_CORNERS
from faceloom.shards._reading.motion_weight import Weights, by_latent, face_region, motion_weight, valid_shares
from faceloom.shards.schema import HEIGHT, LATENT_HEIGHT, LATENT_WIDTH, WIDTH
from faceloom.training.config import Layout, WeightConfig
from faceloom.training.encoding.drawings import _move_into_crop

logger = logging.getLogger(__name__)

_WATCHED = 200

_FEATURES = ([*MOUTH_CORNERS, *(lip[0] for pair in LIPS for lip in pair)], *(list(eye.contour) for eye in EYES))
_FEATURE_WEIGHT = 20
"""Mouth and eyes fill little more than 1 % of a picture, so a small factor would hardly change the loss."""
_MASK_PX = 2
"""Side of a pixel of their mask."""
_OUTLINE_PX = 8
"""Width of the line around each, without which a closed eye would have no area."""


class SampleWeight(NamedTuple):
    """The weight of one sample, and its statistics."""

    weight: Weights  # float32 [13, 60, 90]
    mean: float  # over the clip's own latents, before the corrections for padding and bars
    above_1: float  # share of their cells whose weight exceeds 1


def sample_weight(fields: Mapping[str, Any], config: WeightConfig, layout: Layout) -> SampleWeight:
    """The factor for each squared error of a sample, before the plain mean over all cells is taken.

    ``fields`` hold ``flow.npy`` and ``meta.json``, decoded, and for the variant ``face`` also ``landmarks.u16.npy``. In the
    layout ``ref1+48``, latent 0 shows the reference, which has no flow, so its weight is 1. Latents that are only padding
    have weight 0, and partly padded ones count by their valid share. All weights are then scaled up, so that the mean over
    all cells equals Eq. 8's mean over the valid ones, which are the cells that its factor 1 / (N·H'·W') counts.

    The variant ``landmarks`` needs ``landmarks.u16.npy`` in place of the flow. It gives black bars the weight 0, and scales
    the weights to a mean of 1, so that a close-up counts no more than another sample.
    """
    meta = fields["meta.json"]
    shares = valid_shares(meta["n_valid"])
    if config.variant == "landmarks":
        weights = 1 + (_FEATURE_WEIGHT - 1) * _mask_mouth_and_eyes(_read_points_px(fields))
    else:
        face = face_region(_read_points_px(fields)) if config.variant == "face" else None
        weights = motion_weight(fields["flow.npy"], meta["flow"]["p995"], config.variant, config.delta, face)
    if layout == "ref1+48":
        weights[0] = 1
    own = weights[shares > 0]
    padded = weights * (shares / shares.mean(dtype=np.float64))[:, None, None].astype(np.float32)
    if config.variant == "landmarks":
        padded *= _mask_columns(*meta["valid_x0x1"])
        padded /= padded.mean()
    return SampleWeight(padded, float(own.mean(dtype=np.float64)), float((own > 1).mean()))


def _read_points_px(fields: Mapping[str, Any]) -> np.ndarray:
    return _move_into_crop(dequantise(fields["landmarks.u16.npy"]), fields["meta.json"])


def _mask_mouth_and_eyes(points_px: np.ndarray) -> Weights:
    """Share of each cell [13, 60, 90] that shows mouth or eyes, by the landmarks ``points_px`` [49, 478, 2]."""
    frames = np.zeros((len(points_px), LATENT_HEIGHT, LATENT_WIDTH), np.float32)
    for frame, points in zip(frames, points_px, strict=True):
        if np.isfinite(points).all():
            mask = np.zeros((HEIGHT // _MASK_PX, WIDTH // _MASK_PX), np.uint8)
            for feature in _FEATURES:
                hull = cv2.convexHull((points[feature] // _MASK_PX).astype(np.int32))
                cv2.fillConvexPoly(mask, hull, 255)
                cv2.polylines(mask, [hull], True, 255, _OUTLINE_PX // _MASK_PX)
            frame[:] = cv2.resize(mask, (LATENT_WIDTH, LATENT_HEIGHT), interpolation=cv2.INTER_AREA) / 255
    return by_latent(frames)


def _mask_columns(x0: int, x1: int) -> Weights:
    """Share of each column of cells [90] that lies between ``x0`` and ``x1`` px."""
    columns = np.zeros(WIDTH, np.float32)
    columns[x0:x1] = 1
    return np.asarray(columns.reshape(LATENT_WIDTH, -1).mean(axis=1))


class InertWatch:
    """Warns once if none of the first 200 samples or so has a weight above 1, because the loss is then not weighted at all.

    It is normal that only few cells have such a weight: 4 % in ordinary footage.
    """

    def __init__(self, config: WeightConfig) -> None:
        self._variant = config.variant
        self._left = _WATCHED

    def see(self, samples: int, above_1: float) -> None:
        """Add a batch of ``samples`` samples, in which the share ``above_1`` of the cells has a weight above 1."""
        if self._left <= 0:
            return
        self._left = 0 if above_1 else self._left - samples
        if self._left <= 0 and not above_1:
            logger.warning(
                "the loss weight has no effect: no cell of %d samples has more than 1, so faces count like the background; "
                "weight.variant is %s: try norm or delta, or look at the flow with `faceloom inspect`",
                _WATCHED - self._left,
                self._variant,
            )
