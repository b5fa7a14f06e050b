"""Compare the motion of two faces frame by frame: expression, head pose and lips.

SkyReels-A1's paper (§5) describes its expression and pose scores as the L1 distance between blendshapes and between
head poses. Frame i of one face is compared with frame i of the other, and the distance is NaN if either frame has no
face. The *lip gap* is how far the mouth is open.
"""

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats, Floats
from faceloom.curation.rules.statistics import STATISTICS
from faceloom.evaluation.measure import MIN_FRAMES, Measure
from faceloom.landmarks.angles import geodesic_deg, head_pose_deg
from faceloom.landmarks.retargeting.transfer import apparent_rotation

_MAX_STILL_LIP_RANGE_CM = 0.02
"""How much MediaPipe's lip gap varies in a video of one repeated image. Lips that move no more than this count as still."""


def expression_distance(a: AnyFloats, b: AnyFloats) -> Floats:
    """Return the mean absolute difference per frame, ``[T]`` from 0 to 1, between two arrays of blendshapes ``[T, 51]``."""
    return np.asarray(np.abs(a.astype(np.float64) - b).mean(axis=1))


def pose_distance_deg(a: AnyFloats, b: AnyFloats) -> Floats:
    """Return the differences in degrees between two sequences of head poses ``[T, 4, 4]``.

    Returns:
        An array ``[T, 4]`` with ``|Δyaw|``, ``|Δpitch|``, ``|Δroll|`` and the angle of the rotation between the two
        poses.

    Raises:
        ValueError: If a pose's rotation block is not orthonormal.
    """
    angle_differences = np.abs(head_pose_deg(a) - head_pose_deg(b))
    angle_differences = np.minimum(angle_differences, 360 - angle_differences)
    return np.concatenate([angle_differences, geodesic_deg(a, b)[:, None]], axis=1)


def make_poses_relative(pose: AnyFloats, frame: int) -> NDArray[np.float64]:
    """Return head poses ``[T, 4, 4]`` whose rotations are relative to that in one frame: ``A_frame⁻¹ · A_i``.

    ``A`` is the rotation as the camera sees it. These relative rotations are what
    :func:`faceloom.landmarks.retargeting.transfer.transfer_rotation` transfers, and they are all that two people in
    two places can have in common.

    Args:
        frame: The index of the frame whose rotation becomes the identity.
    """
    rotations = apparent_rotation(pose)
    relative_poses = np.array(pose, np.float64)
    relative_poses[:, :3, :3] = rotations[frame].T @ rotations
    return relative_poses


def best_offset(result: AnyFloats, driver: AnyFloats, max_offset: int) -> int:
    """Return how many frames later the driving video must be read to minimise the mean :func:`expression_distance`.

    Offsets that leave at least 8 frames to compare are preferred, and of equally good ones, that closest to 0 is taken.
    The offset is 0 if no frames can be compared.

    Args:
        result: The blendshapes of the generated video, ``[T, 51]``.
        driver: The blendshapes of the driving video, ``[U, 51]``.
        max_offset: The largest offset to try in either direction, in frames.
    """
    chosen_offset = 0

    # A cost is the number of frames that are lacking to the minimum, followed by the mean distance.
    min_cost = (MIN_FRAMES, np.inf)
    for offset in sorted(range(-max_offset, max_offset + 1), key=abs):
        start = max(0, -offset)
        stop = min(len(result), len(driver) - offset)
        if start >= stop:
            continue
        distances = expression_distance(result[start:stop], driver[start + offset : stop + offset])
        finite_distances = distances[np.isfinite(distances)]
        if (
            len(finite_distances)
            and (cost := (max(0, MIN_FRAMES - len(finite_distances)), float(finite_distances.mean()))) < min_cost
        ):
            chosen_offset = offset
            min_cost = cost
    return chosen_offset


def lip_gap_correlation(result_cm: Floats, other_cm: Floats, other: str, offset: int | None = None) -> Measure:
    """Return Pearson's correlation between two lip gaps ``[T]`` in cm. It is 1 if one mouth opens exactly as the other
    does.

    The measure has no value if fewer than 8 frames show both faces, or if the other video's lips move no more than
    noise. It is 0 if the result's lips are still although the other video's move.

    Args:
        other: How messages refer to the other video.
        offset: The time offset to record in the measure.
    """
    has_both_faces = np.isfinite(result_cm) & np.isfinite(other_cm)
    num_frames = int(has_both_faces.sum())
    num_total_frames = len(has_both_faces)
    if num_frames < MIN_FRAMES:
        return Measure(None, num_frames, num_total_frames, offset)

    result_gaps = result_cm[has_both_faces]
    other_gaps = other_cm[has_both_faces]

    # The lips' range is the distance from the 5th to the 95th percentile. ``noise`` is the range that image noise alone
    # causes on a motionless face.
    other_range_cm = float(np.subtract(*np.percentile(other_gaps, [95, 5])))
    noise_cm = STATISTICS["lip_gap_range_cm"].noise or 0.0
    if other_range_cm <= noise_cm:
        reason = f"the lips in the {other} move by only {other_range_cm:.2f} cm; up to {noise_cm:g} cm may be noise"
        return Measure(None, num_frames, num_total_frames, offset, reason)
    if np.subtract(*np.percentile(result_gaps, [95, 5])) <= _MAX_STILL_LIP_RANGE_CM:
        return Measure(0.0, num_frames, num_total_frames, offset, "the lips in the result do not move")
    return Measure(float(np.corrcoef(result_gaps, other_gaps)[0, 1]), num_frames, num_total_frames, offset)
