"""Reproduce the scores of SkyReels-A1's ``arc_score.py``, ``expression_score.py`` and ``pose_score.py``, quirks included.

Only these *legacy* scores are comparable with Table 1 of the paper. Each function here, and docs/guides/reproducing.md,
says what a score ignores, gets wrong or rewards. For metrics without these flaws, see
:mod:`faceloom.evaluation.motion`, :mod:`faceloom.evaluation.similarity` and :mod:`faceloom.evaluation.frechet`.

This module has only the arithmetic on the models' outputs. Frames in which no face was found are not among its inputs.
"""

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

FRAME_WH = (720, 480)
"""The width and height to which every frame is resized before key points and body joints are detected, whatever its
shape.
"""

_HALF_PERIMETER = sum(FRAME_WH)
"""The frame's width plus its height in px, by which the scripts divide distances."""
_POSE_SCORE_CUTOFF = 1e-4
"""Videos with this pose score or less are left out of the mean."""

Points = NDArray[np.floating[Any]]


def frames_of_similarity(count: int) -> NDArray[np.int64]:
    """Return the indices of the 16 evenly spaced frames that the similarity scores and the "FID" use.

    Args:
        count: The number of frames in the video. If it is below 16, indices repeat.
    """
    return np.linspace(0, count - 1, 16, dtype=np.int64)


def similarity(reference: NDArray[np.float32], frames: Sequence[NDArray[np.float32]]) -> float:
    """Return FaceSim: the mean cosine between the embedding ``[D]`` of the portrait and those of the frames.

    Negative cosines count as 0. A frame without a face has no embedding and does not count, so losing the face costs
    nothing. A video that never shows a face gets 0.
    """
    if not len(frames):
        return 0.0
    embeddings = np.stack(frames).astype(np.float64)
    cosines = embeddings @ reference.astype(np.float64)
    cosines /= np.linalg.norm(embeddings, axis=1) * np.linalg.norm(reference.astype(np.float64))
    return float(np.maximum(cosines, 0).mean())


def inception_distance(reference: NDArray[np.float32], frames: Sequence[NDArray[np.float32]]) -> float:
    """Return what the script prints as "fid": the mean squared L2 distance between Inception features ``[D]``.

    The script computes a Fréchet distance between the portrait and one frame at a time. It repeats each, because a
    covariance needs two rows. Both covariances are then 0, and only the first term of
    ``|μ₁ - μ₂|² + tr(Σ₁ + Σ₂ - 2 (Σ₁Σ₂)^½)`` remains. A video that never shows a face gets 0, the best possible value.
    """
    if not len(frames):
        return 0.0
    differences = np.stack(frames).astype(np.float64) - reference.astype(np.float64)
    return float((differences**2).sum(axis=1).mean())


def expression(result: Points, driver: Points) -> float:
    """Return the script's expression score: the mean distance of five facial key points from those in the driving video.

    Each frame is compared with the *most similar* frame of the driving video, wherever that is. Time plays no part, so
    a still image gets 0 if the driving video ever has the same pose. The distance is L1 over the points, divided by
    1200 px and by 10 coordinates. Blendshapes, which the paper describes, are not used.

    Args:
        result: The key points in the generated video, ``[N, 5, 2]``, in px of a 720×480 frame.
        driver: The key points in the driving video, ``[M, 5, 2]``, in the same unit.
    """
    distances = np.abs(result[:, None].astype(np.float64) - driver[None].astype(np.float64)).sum(axis=(2, 3))
    return float((distances.min(axis=1) / _HALF_PERIMETER / 10).mean())


def pose(result: Sequence[Points], driver: Sequence[Points]) -> float:
    """Return the script's pose score: the mean distance of body joints from those in the most similar driving frame.

    The script compares OpenPose's candidates in the order in which they were found, truncated to the shorter list. It does
    not know which joints they are, so a missing one shifts all that follow. The distance is L1 over the points, divided
    by 1200 px and by 16. Frames with a distance above 1 or without a candidate do not count, and the score is 0 if no
    frame counts.

    Args:
        result: The joint candidates ``[P, 2]`` of each frame of the generated video, in px of a 720×480 frame.
        driver: The joint candidates of each frame of the driving video, in the same unit.
    """
    distances = []
    for result_joints in result:
        frame_distances = [
            _sum_joint_distances(result_joints, driver_joints)
            for driver_joints in driver
            if len(result_joints) and len(driver_joints)
        ]
        if frame_distances and (min_distance := min(frame_distances) / _HALF_PERIMETER / 16) <= 1:
            distances.append(min_distance)
    return float(np.mean(distances)) if distances else 0.0


def _sum_joint_distances(a: Points, b: Points) -> float:
    """Return the L1 distance between two lists of joints, after truncating the longer list to the length of the shorter."""
    num_joints = min(len(a), len(b))
    return float(np.abs(a[:num_joints].astype(np.float64) - b[:num_joints].astype(np.float64)).sum())


def counts_in_the_mean(metric: str, value: float) -> bool:
    """Return whether a video's value counts in the mean over videos. The scripts leave out pose scores of 0.0001 or less."""
    return metric != "legacy_pose" or value > _POSE_SCORE_CUTOFF
