"""Measure the motion of the head, the mouth and the expression in a window.

This implements the selection of "significant facial expressions and head movements" in SkyReels-A1 §5.1. A *range* is
the 95th minus the 5th percentile. A variance would halve when the action is short, and the maximum minus the minimum
may come from one bad frame. A person's *own motion* is what remains without the camera's motion and the noise of the
landmarks.
"""

from collections.abc import Mapping
from typing import Literal

import numpy as np
from pydantic import Field

from faceloom.config import Section
from faceloom.landmarks.angles import angular_speed_deg_s, geodesic_range_deg, head_pose_deg
from faceloom.landmarks.mouth import expression_activity, jaw_open
from faceloom.landmarks.percentiles import median, percentile
from faceloom.landmarks.topology import BLENDSHAPE_NAMES, find_blendshapes


class MotionConfig(Section):
    """How much must move, and how extreme the motion may be.

    The lower limits are at least ``NOISE_MARGIN`` times what noise and compression do to a still face (``Statistic.noise``).
    Published limits exist only for head rotation (Hallo: 30 degrees). MediaPipe compresses large yaw angles: 45 degrees
    measured are almost 60 in reality.
    """

    mode: Literal["any", "all"] = "any"
    """Which motion is required. With ``any``, the head, the mouth or the expression must move. With ``all``, the head
    must move, and so must the mouth or the expression; this is the literal reading of the SkyReels-A1 paper."""
    min_head_range_deg: float = Field(8.0, gt=0)
    """Minimum motion of the head, in degrees: the largest of the ranges of yaw, pitch and roll."""
    min_mouth_aspect_range: float = Field(0.18, gt=0)
    """Minimum motion of the mouth, measured as the range of the inner lips' height divided by their width. Reaching any
    one of the three mouth thresholds is enough."""
    min_lip_gap_range_cm: float = Field(0.6, gt=0)
    """Minimum motion of the mouth, measured as the range of the gap between the lips, in cm."""
    min_jaw_open_range: float = Field(0.31, gt=0)
    """Minimum motion of the mouth, measured as the range of the blendshape jawOpen."""
    min_expression_activity: float = Field(0.045, gt=0)
    """Minimum change of expression, measured as the mean deviation of all blendshapes over time."""
    min_expression_strength: float | None = Field(None, ge=0)
    """Minimum intensity of the expression, whether it changes or is held. It applies in either ``mode``."""
    max_yaw_deg: float = 53.0
    """Maximum yaw (turning the head to the side), in degrees. 95 % of the frames must be below it. Large turns measure
    too small: the default is a true turn of about 60°."""
    max_held_yaw_deg: float | None = Field(40.0, ge=0)
    """Maximum sustained yaw, in degrees. At least 10 % of the frames must be below it."""
    max_pitch_deg: float = 30.0
    """Maximum difference between the head's pitch (nodding) and its median pitch, in degrees. 95 % of the frames must
    be below it. The median itself may also differ from level by this much."""
    max_roll_deg: float = 30.0
    """Maximum roll (tilting the head to the side), in degrees. 95 % of the frames must be below it."""
    max_speed_deg_s: float = 240.0
    """Maximum rotation speed of the head, in degrees per second. 95 % of the frames must be below it."""


POSE_SCALES_DEG = {"yaw": 45.0, "pitch": 30.0, "roll": 30.0}
"""The angles that count as 1 in the statistic ``pose_p95``. They are fixed, because ledgers store it."""
_MAX_ROLL_PER_TURN = 3.0
"""The largest ratio of the head's roll range to its yaw or pitch range.

A head that tilts also turns or nods by at least a third as much. Any further roll is attributed to the camera.
"""
_NOISE_PER_CM = {"head_range_deg": 90.0, "expression_activity": 0.45}
"""The largest value that noise alone gives these statistics, per cm of :func:`measure_jitter_cm`. See ``bench.skin``."""
_STILL_LIPS_CM = 0.4
"""A person whose lip gap has at least this range is not motionless, however small the face is. It is twice the noise."""
_STILL_EXPRESSION = 0.022
"""The expression activity below which a face with still lips may be a photo, which tilts with the camera.

It is 1.5 times the noise.
"""
_STRENGTH_WEIGHTS = np.ones(len(BLENDSHAPE_NAMES))
"""The weight of each of MediaPipe's blendshapes in the strength of an expression. See ``bench.strength``."""
_STRENGTH_WEIGHTS[find_blendshapes("_neutral", "eyeBlink", "eyeLook")] = 0
# Full lips, high brows and narrow eyes activate the following blendshapes even in a face at rest.
_STRENGTH_WEIGHTS[find_blendshapes("mouthPress", "mouthPucker", "mouthRoll", "mouthShrug")] = 0
_STRENGTH_WEIGHTS[find_blendshapes("browInnerUp", "browOuterUp", "eyeSquint")] = 0.5

MOTION_STATISTICS = (
    "yaw_range_deg",
    "pitch_range_deg",
    "roll_range_deg",
    "head_geodesic_range_deg",
    "mouth_aspect_range",
    "lip_gap_range_cm",
    "jaw_open_range",
    "expression_activity",
    "yaw_p95_deg",
    "pitch_median_deg",
    "pitch_p95_deg",
    "roll_p95_deg",
    "pose_p95",
    "speed_p95_deg_s",
    "head_range_deg",
    "motion_score",
)
"""The keys of the result of :func:`statistics_of_motion`."""


def statistics_of_motion(
    pose: np.ndarray, aspect: np.ndarray, lip_gap: np.ndarray, blendshapes: np.ndarray, fps: float
) -> dict[str, float]:
    """Compute the statistics in :data:`MOTION_STATISTICS` for one window.

    Frames without a face are NaN in the inputs, and are ignored.

    Args:
        pose: The head's pose matrices, ``[T, 4, 4]``.
        aspect: The height of the inner lips over their width, ``[T]``.
        lip_gap: The gap between the lips in cm, ``[T]``.
        blendshapes: ``[T, 52]``.
        fps: The rate of the T frames.
    """
    yaw, pitch, roll = head_pose_deg(pose).T
    # Absolute pitch depends on the height of the camera, so movement is measured from the median.
    median_pitch = median(pitch)
    relative_pitch = pitch - median_pitch
    statistics = {
        "yaw_range_deg": _percentile_range(yaw),
        "pitch_range_deg": _percentile_range(pitch),
        "roll_range_deg": _percentile_range(roll),
        "head_geodesic_range_deg": geodesic_range_deg(pose),
        "mouth_aspect_range": _percentile_range(aspect),
        "lip_gap_range_cm": _percentile_range(lip_gap),
        "jaw_open_range": _percentile_range(jaw_open(blendshapes)),
        "expression_activity": expression_activity(blendshapes),
        "yaw_p95_deg": _p95(np.abs(yaw)),
        "pitch_median_deg": median_pitch,
        "pitch_p95_deg": _p95(np.abs(relative_pitch)),
        "roll_p95_deg": _p95(np.abs(roll)),
        "pose_p95": _p95(_compute_limit_ratio(yaw, relative_pitch, roll)),
        "speed_p95_deg_s": _p95(angular_speed_deg_s(pose, fps)),
    }
    statistics["head_range_deg"] = max(statistics[f"{axis}_range_deg"] for axis in ("yaw", "pitch", "roll"))
    statistics["motion_score"] = motion_score(statistics)
    return statistics


def keep_own_motion(statistics: Mapping[str, float], jitter_cm: float) -> dict[str, float]:
    """Return the motion statistics without the camera's motion, and with 0 for motion that noise alone explains.

    The head range and the expression activity are set to 0 only if the lips are still. Motion above the noise counts in
    full. Subtracting the noise would penalise dark faces, because they have more of it.

    Args:
        statistics: The result of :func:`statistics_of_motion`.
        jitter_cm: The result of :func:`measure_jitter_cm`.
    """
    corrected = _remove_camera_roll(statistics)
    if corrected["lip_gap_range_cm"] < _STILL_LIPS_CM:
        corrected |= {
            name: 0.0 for name, noise_per_cm in _NOISE_PER_CM.items() if corrected[name] <= noise_per_cm * jitter_cm
        }
    return corrected | {"motion_score": motion_score(corrected)}


def measure_held_yaw_deg(pose: np.ndarray) -> float:
    """Return how far the head stays turned to the side: the 10th percentile of the absolute yaw, in degrees.

    ``pose`` is ``[T, 4, 4]``, with NaN in frames without a face.
    """
    return percentile(np.abs(head_pose_deg(pose)[:, 0]), 10)


def measure_expression_strength(blendshapes: np.ndarray) -> float:
    """Return how far the face is from a blank one: the mean norm of the weighted ``blendshapes`` ``[T, 52]``.

    Blinks and gaze do not count. Frames without a face are NaN and are ignored. The result is NaN if no frame has a face.
    """
    weighted = blendshapes[np.isfinite(blendshapes).all(axis=1)] * _STRENGTH_WEIGHTS
    return float(np.linalg.norm(weighted, axis=1).mean()) if len(weighted) else float("nan")


def measure_jitter_cm(rigid: np.ndarray) -> float:
    """Return the noise of the landmarks in cm, as the median length of their second difference over time.

    The second difference is used because a turn of the head does deform the points, but smoothly.

    Args:
        rigid: The landmarks that neither pose nor expression should move, in cm, ``[T, P, 3]``, with NaN without a face.
    """
    return median(np.linalg.norm(np.diff(rigid, 2, axis=0), axis=2).ravel())


def _remove_camera_roll(statistics: Mapping[str, float]) -> dict[str, float]:
    """Return a copy of ``statistics`` whose ``head_range_deg`` excludes what a roll of the camera explains.

    A pan needs no correction, because poses are relative to the line from the face to the camera.
    """
    turn_deg = max(statistics["yaw_range_deg"], statistics["pitch_range_deg"])
    tilt_deg = min(statistics["roll_range_deg"], _MAX_ROLL_PER_TURN * turn_deg)

    # A face that neither speaks nor blinks may be a photo, so its tilt does not count at all.
    if statistics["lip_gap_range_cm"] < _STILL_LIPS_CM:
        tilt_deg *= statistics["expression_activity"] >= _STILL_EXPRESSION
    return {**statistics, "head_range_deg": max(0.0, turn_deg, tilt_deg)}


def pose_ratio(pose: np.ndarray) -> np.ndarray:
    """Return the largest ratio of yaw, pitch or roll to :data:`POSE_SCALES_DEG` in each frame of ``pose[T, 4, 4]``.

    Pitch is measured from its median.
    """
    yaw, pitch, roll = head_pose_deg(pose).T
    return _compute_limit_ratio(yaw, pitch - median(pitch), roll)


def _compute_limit_ratio(yaw: np.ndarray, relative_pitch: np.ndarray, roll: np.ndarray) -> np.ndarray:
    """Return for each frame the largest absolute ratio of the three angles (in degrees) to their scales."""
    ratios = yaw / POSE_SCALES_DEG["yaw"], relative_pitch / POSE_SCALES_DEG["pitch"], roll / POSE_SCALES_DEG["roll"]
    return np.asarray(np.abs(ratios).max(axis=0))


def motion_score(statistics: Mapping[str, float]) -> float:
    """Return a score from 0 to 3 for how much the head, the mouth and the expression move.

    Each adds up to 1, which it reaches at a head range of 25°, a range of the mouth's aspect ratio of 0.6, and an
    expression activity of 0.1. If the number of a video's samples is limited, the windows with the highest scores are
    chosen.
    """
    return (
        min(1.0, statistics["head_range_deg"] / 25)
        + min(1.0, statistics["mouth_aspect_range"] / 0.6)
        + min(1.0, statistics["expression_activity"] / 0.1)
    )


def _percentile_range(values: np.ndarray) -> float:
    """Return the 95th minus the 5th percentile of ``values``, ignoring NaN."""
    return percentile(values, 95) - percentile(values, 5)


def _p95(values: np.ndarray) -> float:
    """Return the 95th percentile of ``values``, ignoring NaN."""
    return percentile(values, 95)
