"""Compares two faces frame by frame: expression, head and lips.

SkyReels-A1's paper (§5) describes its expression and pose scores as the L1 distance between blendshapes and between head
poses. Frame i of one face is compared with frame i of the other. If one of them has no face, the result is NaN.
"""

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.rules.statistics import STATISTICS
from faceloom.evaluation.measure import LEAST_FRAMES, Measure
from faceloom.landmarks.angles import Floats, geodesic_deg, head_pose_deg
from faceloom.landmarks.retarget import apparent_rotation

_STILL_CM = 0.02  # how much MediaPipe's lips move in a video of one repeated picture

Values = NDArray[np.float64]


def expression_distance(a: Floats, b: Floats) -> Values:
    """Mean absolute difference of 51 blendshapes, 0..1, ``[T]``; ``a`` and ``b`` are ``[T, 51]``."""
    return np.asarray(np.abs(a.astype(np.float64) - b).mean(axis=1))


def pose_distance_deg(a: Floats, b: Floats) -> Values:
    """Differences between poses ``[T, 4, 4]``: ``|Δyaw|, |Δpitch|, |Δroll|`` and the angle of the rotation between them.

    In degrees, ``[T, 4]``. Raises ``ValueError`` as :func:`faceloom.landmarks.angles.head_pose_deg` does.
    """
    turned = np.abs(head_pose_deg(a) - head_pose_deg(b))
    turned = np.minimum(turned, 360 - turned)
    return np.concatenate([turned, geodesic_deg(a, b)[:, None]], axis=1)


def since(pose: Floats, frame: int) -> NDArray[np.float64]:
    """Poses ``[T, 4, 4]`` relative to the pose in one frame, as the camera sees them: ``A_frame⁻¹ · A_i``.

    These turns are what :func:`faceloom.landmarks.retarget.transfer_rotation` transfers. Two people in two places can have
    nothing else in common.
    """
    seen = apparent_rotation(pose)
    turned = np.array(pose, np.float64)
    turned[:, :3, :3] = seen[frame].T @ seen
    return turned


def best_offset(result: Floats, driver: Floats, most: int) -> int:
    """By how many frames later the driving video must be read for the least mean :func:`expression_distance`.

    ``result`` is ``[T, 51]``, ``driver`` is ``[U, 51]``. The offset is at most ``most`` frames in either direction; of
    equally good ones, the smallest is taken. It leaves 8 frames to compare if it can; 0 if there are none.
    """
    best = 0
    least = (LEAST_FRAMES, np.inf)
    for offset in sorted(range(-most, most + 1), key=abs):
        start = max(0, -offset)
        stop = min(len(result), len(driver) - offset)
        if start >= stop:
            continue
        distance = expression_distance(result[start:stop], driver[start + offset : stop + offset])
        known = distance[np.isfinite(distance)]
        if len(known) and (cost := (max(0, LEAST_FRAMES - len(known)), float(known.mean()))) < least:
            best = offset
            least = cost
    return best


def lip_gap_correlation(result_cm: Values, other_cm: Values, other: str, offset: int | None = None) -> Measure:
    """Pearson's correlation between two lip gaps ``[T]`` in cm: 1 if one mouth opens exactly as the other does.

    None if the ``other`` mouth moves no more than noise, or if fewer than 8 frames show both faces. 0 if the lips of the
    result do not move although the other's do.
    """
    both = np.isfinite(result_cm) & np.isfinite(other_cm)
    frames = int(both.sum())
    total = len(both)
    if frames < LEAST_FRAMES:
        return Measure(None, frames, total, offset)
    a = result_cm[both]
    b = other_cm[both]
    moved = float(np.subtract(*np.percentile(b, [95, 5])))
    noise = STATISTICS["lip_gap_range_cm"].noise or 0.0
    if moved <= noise:
        reason = f"the lips in the {other} move by {moved:.2f} cm, but up to {noise:g} cm may be noise"
        return Measure(None, frames, total, offset, reason)
    if np.subtract(*np.percentile(a, [95, 5])) <= _STILL_CM:
        return Measure(0.0, frames, total, offset, "the lips in the result do not move")
    return Measure(float(np.corrcoef(a, b)[0, 1]), frames, total, offset)
