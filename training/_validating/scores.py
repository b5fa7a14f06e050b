"""Scores validation videos as ``faceloom evaluate`` scores results."""

import logging
from collections.abc import Mapping, Sequence
from functools import cache

import numpy as np

from faceloom.evaluation.compare import against_driver
from faceloom.evaluation.config import EvaluateConfig
from faceloom.evaluation.footage import of_frames
from faceloom.evaluation.measure import LEAST_FRAMES
from faceloom.evaluation.networks import Networks, _fetch_dlib, load_networks
from faceloom.evaluation.track import FaceTracker
from faceloom.evaluation.video import Measurer
from faceloom.landmarks.landmarker import landmarker_file
from faceloom.shards.schema import FPS

logger = logging.getLogger(__name__)

_METRICS = ("lip_gap_correlation", "expression", "relative_pose_deg", "identity_distance")


def score_video(made: np.ndarray, driver: np.ndarray, reference: np.ndarray) -> dict[str, float]:
    """``face_share``, and the metrics that have a value. Videos are uint8 [T, H, W, 3], and ``reference`` is one frame.

    Warns of metrics with too few frames. Raises :class:`UserError` if the landmarker's file is missing.
    """
    with FaceTracker(landmarker_file("validation")) as tracker:
        result = of_frames(made, FPS)
        face = tracker.track(result)
        if not face.found.any():
            return {"face_share": 0.0}
        # No offset is allowed, because a lag would be a fault of training.
        measures = against_driver(face, tracker.track(of_frames(driver, FPS)), 0).measures
        measurer = Measurer(tracker, _load_recogniser(), ["v2"], EvaluateConfig())
        measures |= measurer._measure_similarities(result, face, reference)
    if few := [name for name in _METRICS if name in measures and measures[name].frames < LEAST_FRAMES]:
        reasons = dict.fromkeys(measures[name].reason for name in few)
        logger.warning("a validation video has no %s: %s", ", ".join(few), "; ".join(reasons))
    scores = {name: each.value for name, each in measures.items() if name in _METRICS and each.value is not None}
    return {"face_share": float(face.found.mean()), **scores}


@cache  # a node without a network tries the download only once
def _load_recogniser() -> Networks:
    return load_networks(_fetch_dlib(), "cpu")


def average_scores(videos: Sequence[Mapping[str, float]]) -> dict[str, float]:
    """The mean of each score, over the videos that have it."""
    names = sorted({name for video in videos for name in video})
    return {name: float(np.mean([video[name] for video in videos if name in video])) for name in names}
