"""The loss weight of a sample on the latent grid: Eq. 7, without the frames that only pad a short clip."""

import logging
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np

from faceloom.landmarks.record import dequantise, to_crop
from faceloom.shards._reading.motion_weight import Weights, face_region, motion_weight, valid_shares
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.training.config import Layout, WeightConfig

logger = logging.getLogger(__name__)

_WATCHED = 200


class SampleWeight(NamedTuple):
    """The weight of one sample, and its statistics."""

    weight: Weights  # float32 [13, 60, 90]
    mean: float  # over the clip's own latents, before the correction for padding
    above_1: float  # share of their cells whose weight exceeds 1


def sample_weight(fields: Mapping[str, Any], config: WeightConfig, layout: Layout) -> SampleWeight:
    """The factor for each squared error of a sample, before the plain mean over all cells is taken.

    ``fields`` hold ``flow.npy`` and ``meta.json``, decoded, and for the variant ``face`` also ``landmarks.u16.npy``. In the
    layout ``ref1+48``, latent 0 shows the reference, which has no flow, so its weight is 1. Latents that are only padding
    have weight 0, and partly padded ones count by their valid share. All weights are then scaled up, so that the mean over
    all cells equals Eq. 8's mean over the valid ones, which are the cells that its factor 1 / (N·H'·W') counts.
    """
    meta = fields["meta.json"]
    face = None
    if config.variant == "face":
        points = dequantise(fields["landmarks.u16.npy"])
        face = face_region(to_crop(points, meta["source_wh"], meta["crop_xywh"], (WIDTH, HEIGHT)))
    weights = motion_weight(fields["flow.npy"], meta["flow"]["p995"], config.variant, config.delta, face)
    if layout == "ref1+48":
        weights[0] = 1
    shares = valid_shares(meta["n_valid"])
    own = weights[shares > 0]
    padded = weights * (shares / shares.mean(dtype=np.float64))[:, None, None].astype(np.float32)
    return SampleWeight(padded, float(own.mean(dtype=np.float64)), float((own > 1).mean()))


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
