"""Score validation videos with the metrics of ``faceloom evaluate``."""

import logging
from collections.abc import Mapping, Sequence
from functools import cache

import numpy as np

from faceloom.evaluation.compare import compare_with_driver
from faceloom.evaluation.config import EvaluateConfig
from faceloom.evaluation.footage import of_frames
from faceloom.evaluation.measure import MIN_FRAMES
from faceloom.evaluation.networks.loader import Networks, fetch_dlib, load_networks
from faceloom.evaluation.track import FaceTracker
from faceloom.evaluation.video import Measurer
from faceloom.landmarks.landmarker import landmarker_file
from faceloom.shards.schema import FPS

logger = logging.getLogger(__name__)

_METRICS = ("lip_gap_correlation", "expression", "relative_pose_deg", "identity_distance")
"""The metrics that are reported: the correlation of the gap between the lips with the driver's, the mean absolute
difference of the blendshapes, the mean angle between the head turns since the first frame, and the distance between the
face and the portrait's according to dlib's face recognition.
"""


def score_video(generated: np.ndarray, driver: np.ndarray, reference: np.ndarray) -> dict[str, float]:
    """Compare a generated video with its driving video and its reference portrait.

    A warning is logged for metrics that have too few frames. The first video with a face may cause dlib's face
    recognition models to be downloaded.

    Args:
        generated: The generated video, uint8 ``[T, H, W, 3]``.
        driver: The video whose motion it should follow, uint8 ``[T, H, W, 3]``.
        reference: One frame with the face that it should show.

    Returns:
        ``face_share``, the fraction of generated frames in which a face was found, and the metrics that have a value.

    Raises:
        UserError: If the landmarker's model file is missing.
    """
    with FaceTracker(landmarker_file("validation")) as tracker:
        footage = of_frames(generated, FPS)
        face_track = tracker.track(footage)
        if not face_track.found.any():
            return {"face_share": 0.0}
        # Allow no time offset, because a lag would be a fault of training.
        measures = compare_with_driver(face_track, tracker.track(of_frames(driver, FPS)), 0).measures

        # Add `identity_distance`. The measurer serves only for this, so its set of metrics ("v2") has no effect.
        measurer = Measurer(tracker, _load_recogniser(), ["v2"], EvaluateConfig())
        measures |= measurer.measure_similarities(footage, face_track, reference)

    # Each measure has the number of frames on which it is based, and a reason if it has no value.
    if unreliable_metrics := [name for name in _METRICS if name in measures and measures[name].frames < MIN_FRAMES]:
        reasons = dict.fromkeys(measures[name].reason for name in unreliable_metrics)
        logger.warning("a validation video has no %s: %s", ", ".join(unreliable_metrics), "; ".join(reasons))
    scores = {
        name: measure.value for name, measure in measures.items() if name in _METRICS and measure.value is not None
    }
    return {"face_share": float(face_track.found.mean()), **scores}


@cache  # a node without a network tries the download only once
def _load_recogniser() -> Networks:
    """Load dlib's face recognition models on the CPU, and download them first if necessary."""
    return load_networks(fetch_dlib(), "cpu")


def average_scores(videos: Sequence[Mapping[str, float]]) -> dict[str, float]:
    """Return the mean of each score over the videos that have it."""
    names = sorted({name for video in videos for name in video})
    return {name: float(np.mean([video[name] for video in videos if name in video])) for name in names}
