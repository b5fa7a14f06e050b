"""Transfer the expression and head rotation of one face to another, for the MediaPipe backend (SkyReels-A1 §3.2).

Faces are *metric* points in canonical head space (cm; x to the image's right, y up, z towards the camera), as
:func:`faceloom.landmarks.geometry.metric_landmarks` returns them. Only identity and expression are left in them.

The reference face keeps its identity and receives the difference in expression: V = V_ref + (V_driving - V_matched).
The *matched face* V_matched is the driving face with the reference's expression. With a neutral face in its place, a
smiling portrait would smile twice. With differences alone, lips could cross or never meet, so the gaps between lips and
between lids are transferred as such: closed is closed on any face.

Landmark indices come from ``topology.py``. Each entry of ``LIPS`` pairs a column of landmarks across the upper lip with
the column of the lower lip that it meets, both from the outer edge to the inner. An eye's ``lids`` are (upper, lower)
pairs, the middle pair first, and its ``blink`` is the index of its blink among the blendshapes.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.landmarks.eyes import SHUT_EYE_THRESHOLD
from faceloom.landmarks.topology import EYES, INNER_LIP_MIDDLES, LIPS, MOUTH_CORNERS, Eye

_SHUT_BLINK = 0.5
"""The reference's eye counts as shut above this blink blendshape. It then does not show how far it can open."""
_MAX_EYE_SCALE = 2.0
"""The limit of the scale between the reference's eye and the driving eye, in both directions. If the matched eye is
nearly shut, the ratio of their openings says little.
"""
_OPEN_EYE_THRESHOLD = 0.21
"""An eye whose lids are this fraction of its width apart is scaled fully to the portrait's proportions."""
_UPPER_LIP_FRACTION = 0.1
"""The fraction of the mouth's opening that the upper lip contributes. The jaw does the rest."""


def apply_expressions(
    driving: AnyFloats, matched: AnyFloats, reference: AnyFloats, reference_blendshapes: AnyFloats, is_own: bool = False
) -> NDArray[np.float64]:
    """Return the reference face with the expressions of some driving frames, ``[T, 478, 3]``.

    All faces are metric. A long video can be processed in chunks. If the reference is one of the driving frames, the
    result equals the driving faces. Frames that are NaN stay NaN.

    Args:
        driving: Any frames of the driving video, ``[T, 478, 3]``.
        matched: The result of ``match_expression`` for the whole driving video, ``[478, 3]``.
        reference: The face to animate, ``[478, 3]``.
        reference_blendshapes: Its blendshapes, ``[52]``.
        is_own: Whether the reference is itself a frame of the driving video. The corrections of the jaw and of shut
            lids are then skipped.
    """
    driving = np.asarray(driving, np.float64)
    reference = np.asarray(reference, np.float64)
    points = reference + (driving - matched)

    # Give the lips the driving face's gap, scaled by the ratio of the mouths' widths.
    lip_scale = _measure_width(reference, MOUTH_CORNERS) / _measure_width(matched, MOUTH_CORNERS)
    if not is_own:
        _move_jaw(points, driving, reference, lip_scale)
    for upper, lower in LIPS:
        _match_gap(points, driving, upper, lower, lip_scale)

    # Give the lids the driving face's gap, and place each iris relative to the middle of its eye.
    for eye in EYES:
        lid_scale, iris_map = _compute_eye_scale(
            eye, matched, reference, is_shut=bool(reference_blendshapes[eye.blink] > _SHUT_BLINK)
        )
        lid_scales = lid_scale if is_own else _limit_scale_when_shut(eye, points, driving, lid_scale)
        for upper_lid, lower_lid in eye.lids:
            _match_gap(points, driving, (upper_lid,), (lower_lid,), lid_scales)
        iris_offset = driving[:, eye.iris, :2] - driving[:, eye.contour, :2].mean(axis=1, keepdims=True)
        points[:, eye.iris, :2] = points[:, eye.contour, :2].mean(axis=1, keepdims=True) + iris_offset @ iris_map
    return points


def transfer_rotation(driving: AnyFloats, reference: AnyFloats) -> NDArray[np.float64]:
    """Return poses ``[T, 4, 4]`` in which the reference's head stays in place and turns as the driving head does.

    The rotation is R_ref · R_0⁻¹ · R_i, where each is a rotation as the camera sees it (:func:`apparent_rotation`), and
    frame 0 is the first driving frame that is not NaN. ``driving[T, 4, 4]`` and ``reference[4, 4]`` are poses from
    :func:`faceloom.landmarks.geometry.metric_landmarks`.
    """
    driving_rotations = apparent_rotation(driving)
    first_rotation = driving_rotations[np.isfinite(driving_rotations).all(axis=(1, 2))][0]
    pose = np.tile(np.asarray(reference, np.float64), (len(driving), 1, 1))
    pose[:, :3, :3] = ray_rotation(pose[:, :3, 3]) @ apparent_rotation(reference) @ first_rotation.T @ driving_rotations
    return pose


def apparent_rotation(pose: AnyFloats) -> NDArray[np.float64]:
    """Return the head's rotation as the camera sees it, ``[..., 3, 3]``, for ``pose[..., 4, 4]``.

    It is measured against the ray from the camera to the head, not against the camera's axis. A head that only moves
    sideways shows the camera another side. The transfer must keep that view although it drops the movement.
    """
    pose = np.asarray(pose, np.float64)
    return np.asarray(np.swapaxes(ray_rotation(pose[..., :3, 3]), -1, -2) @ pose[..., :3, :3])


def ray_rotation(towards: AnyFloats) -> NDArray[np.float64]:
    """Return the smallest rotation ``[..., 3, 3]`` that turns the camera's axis, -z, to the direction ``towards``.

    This uses Rodrigues' formula. The direction must not be +z, which is behind the camera.
    """
    direction = towards / np.linalg.norm(towards, axis=-1, keepdims=True)
    x, y, z = np.moveaxis(np.asarray(direction, np.float64), -1, 0)
    # The axis is -z × direction = (y, -x, 0), and the cosine is -z. With the axis's cross-product matrix K, the
    # rotation is I + K + K² / (1 + cosine).
    zero = np.zeros_like(x)
    K = np.stack([zero, zero, -x, zero, zero, -y, x, y, zero], axis=-1).reshape(*x.shape, 3, 3)
    return np.asarray(np.eye(3) + K + K @ K / (1 - z)[..., None, None])


def _move_jaw(points: NDArray[np.float64], driving: AnyFloats, reference: AnyFloats, scale: float) -> None:
    """Move the mouth and the chin in ``points``, in preparation for :func:`_match_gap`.

    That function moves both lips equally. After this shift, the upper lip ends up nearly where it was, and the jaw does
    most of the opening. ``scale`` is the factor from the driving face's lip gap to the reference's.
    """
    upper, lower = INNER_LIP_MIDDLES
    gap_deficit = scale * (driving[:, upper] - driving[:, lower]) - (points[:, upper] - points[:, lower])
    weights = np.interp(reference[upper, 1] - reference[:, 1:2], (-1, 0), (0, 1))  # The nose does not move.
    weights[[*np.ravel(LIPS), *MOUTH_CORNERS]] = 1
    points -= (0.5 - _UPPER_LIP_FRACTION) * weights * gap_deficit[:, None]


def _limit_scale_when_shut(eye: Eye, points: AnyFloats, driving: AnyFloats, lid_scale: float) -> NDArray[np.float64]:
    """Return the factor for the gap between the lids in each frame, ``[T, 1]``.

    It is ``lid_scale`` while the driving eye is open, and at most 1 while it is shut. The gap that remains between shut
    lids is measurement error, and must not grow.
    """
    # Measure the gap and the width of the driving eye, and the width of the retargeted eye.
    gap, width, new_width = (
        np.linalg.norm(faces[:, a] - faces[:, b], axis=1, keepdims=True)
        for faces, (a, b) in ((driving, eye.lids[0]), (driving, eye.corners), (points, eye.corners))
    )
    shut_scale = np.minimum(lid_scale, np.minimum(new_width / width, 1))
    return np.asarray(
        shut_scale
        + (lid_scale - shut_scale) * np.interp(gap / width, (SHUT_EYE_THRESHOLD, _OPEN_EYE_THRESHOLD), (0, 1))
    )


def _match_gap(
    points: NDArray[np.float64],
    driving: AnyFloats,
    upper: tuple[int, ...],
    lower: tuple[int, ...],
    scale: float | AnyFloats,
) -> None:
    """Move two columns of landmarks in ``points`` equally, so that their gap is ``scale`` times that in ``driving``.

    ``upper`` and ``lower`` list the landmarks of the two columns. The gap is measured between the last landmark of each.
    """
    upper_edge = upper[-1]
    lower_edge = lower[-1]
    gap_deficit = scale * (driving[:, upper_edge] - driving[:, lower_edge]) - (
        points[:, upper_edge] - points[:, lower_edge]
    )
    points[:, upper] += gap_deficit[:, None] / 2
    points[:, lower] -= gap_deficit[:, None] / 2


def _compute_eye_scale(
    eye: Eye, matched: AnyFloats, reference: AnyFloats, is_shut: bool
) -> tuple[float, NDArray[np.float64]]:
    """Compare one eye of the reference with the same eye of the matched driving face.

    Both results are computed from these two faces, so they hold for the whole video. A map fitted to each frame's own
    contour would break down when the eye closes to a line. If the reference's eye is shut, only its width can be used.

    Returns:
        The factor by which the reference's lids open further, and a matrix ``[2, 2]`` that maps iris offsets (row
        vectors) from the driving eye to the reference's.
    """
    if is_shut:
        lid_scale = _measure_width(reference, eye.corners) / _measure_width(matched, eye.corners)
        return lid_scale, lid_scale * np.eye(2)

    # Fit a linear map between the two centred contours. Its singular values are its stretch factors, which are clipped.
    source = matched[list(eye.contour), :2]
    target = reference[list(eye.contour), :2]
    affine = np.linalg.lstsq(source - source.mean(axis=0), target - target.mean(axis=0), rcond=None)[0]
    U, gains, Vt = np.linalg.svd(affine)
    lid_scale = _measure_mean_gap(reference, eye.lids) / _measure_mean_gap(matched, eye.lids)
    return float(_clip_eye_scale(lid_scale)), np.asarray(U * _clip_eye_scale(gains) @ Vt)


def _clip_eye_scale(scale: Any) -> Any:
    """Clip scale factors to the range from ``1 / _MAX_EYE_SCALE`` to ``_MAX_EYE_SCALE``."""
    return np.clip(scale, 1 / _MAX_EYE_SCALE, _MAX_EYE_SCALE)


def _measure_mean_gap(face: AnyFloats, pairs: tuple[tuple[int, int], ...]) -> float:
    """Return the mean distance between the (upper, lower) pairs of landmarks in ``face[478, 3]``."""
    upper, lower = np.transpose(pairs)
    return float(np.linalg.norm(face[upper] - face[lower], axis=1).mean())


def _measure_width(face: AnyFloats, corners: tuple[int, int]) -> float:
    """Return the distance between the two corner landmarks of an eye or the mouth in ``face[478, 3]``."""
    return float(np.linalg.norm(face[corners[0]] - face[corners[1]]))
