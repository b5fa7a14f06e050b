"""Puts the expression of one face on another, in metric space: the maths of the MediaPipe backend (SkyReels-A1 §3.2).

Faces are metric points in canonical head space (cm; x to the image's right, y up, z towards the camera), as
:func:`faceloom.landmarks.geometry.metric_landmarks` returns them. Only identity and expression are left in them. The
reference keeps its identity and gets the difference in expression, V = V_ref + (V_driving - V_matched). V_matched is the
driving face with the reference's expression; with a neutral face instead, a smiling portrait would smile twice. With
differences alone, lips could cross or never meet, so openings are transferred as openings: closed is closed on any face.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks._eyes import SHUT_EYE_THRESHOLD
from faceloom.landmarks._matching import match_expression
from faceloom.landmarks.angles import Floats
from faceloom.landmarks.topology import EYES, LIPS, MOUTH_CORNERS, Eye

_SHUT = 0.5  # a blink above this hides how far the eye opens
_MAX_EYE_SCALE = 2.0  # if the matching eye of the driving face is nearly shut, a ratio of openings says little
_OPEN = 0.21  # of its width; an eye that opens this far gets the portrait's proportions
_UPPER_LIP = 0.1  # its share in opening the mouth; the jaw does the rest


def transfer_expression(
    driving: Floats, driving_blendshapes: Floats, reference: Floats, reference_blendshapes: Floats
) -> NDArray[np.float64]:
    """The face ``reference[478, 3]`` with the expressions of ``driving[T, 478, 3]``, both metric: ``[T, 478, 3]``.

    Blendshapes are MediaPipe's, ``[T, 52]`` and ``[52]``. If the reference is a frame of ``driving``, the result is
    ``driving``. Frames that are NaN stay NaN. Raises ``ValueError`` if no frame of ``driving`` has a face.
    """
    matched = matching_face(driving, driving_blendshapes, reference_blendshapes, reference)
    return worn(driving, matched, reference, reference_blendshapes)


def worn(
    driving: Floats, matched: Floats, reference: Floats, reference_blendshapes: Floats, _is_own: bool = False
) -> NDArray[np.float64]:
    """:func:`transfer_expression` for some frames, given the driving face that matches the reference's expression.

    ``matched[478, 3]`` is :func:`matching_face` of all driving frames; ``driving[T, 478, 3]`` are any of them. ``_is_own``
    says that the reference is one of these frames.
    """
    driving = np.asarray(driving, np.float64)
    reference = np.asarray(reference, np.float64)
    points = reference + (driving - matched)

    lip_scale = _width(reference, MOUTH_CORNERS) / _width(matched, MOUTH_CORNERS)
    if not _is_own:
        _move_jaw(points, driving, reference, lip_scale)
    for upper, lower in LIPS:
        _open(points, driving, upper, lower, lip_scale)
    for eye in EYES:
        size, iris_map = _eye_scale(eye, matched, reference, shut=bool(reference_blendshapes[eye.blink] > _SHUT))
        sizes = size if _is_own else _spare_shut_lids(eye, points, driving, size)
        for upper_lid, lower_lid in eye.lids:
            _open(points, driving, (upper_lid,), (lower_lid,), sizes)
        offset = driving[:, eye.iris, :2] - driving[:, eye.contour, :2].mean(axis=1, keepdims=True)
        points[:, eye.iris, :2] = points[:, eye.contour, :2].mean(axis=1, keepdims=True) + offset @ iris_map
    return points


def matching_face(
    driving: Floats, blendshapes: Floats, wanted: Floats, _reference: Floats | None = None
) -> NDArray[np.float64]:
    """The driving face with the expression ``wanted[52]``: ``[478, 3]``, in the space of ``driving[T, 478, 3]``.

    If a frame's ``blendshapes[T, 52]`` are exactly the wanted ones, the result is that frame. Otherwise, eyes and mouth are
    each a mean of the few frames that come nearest for that part. A broader mean would include a held expression, and take
    it away. The rest is a mean with weights 1/d⁴ (Shepard 1968), which evens out the noise and pose of single frames.
    With the face ``_reference[478, 3]``, the gap between the lips is matched, too.
    """
    return match_expression(driving, blendshapes, wanted, _reference)


def transfer_rotation(driving: Floats, reference: Floats) -> NDArray[np.float64]:
    """Poses ``[T, 4, 4]`` of the reference's head, turning as the driving head does: R_ref · R_0⁻¹ · R_i at t_ref.

    These are rotations as the camera sees them (:func:`apparent_rotation`). ``driving[T, 4, 4]`` and ``reference[4, 4]``
    are poses from :func:`faceloom.landmarks.geometry.metric_landmarks`. Frame 0 is the first of ``driving`` that is not
    NaN.
    """
    seen = apparent_rotation(driving)
    first = seen[np.isfinite(seen).all(axis=(1, 2))][0]
    pose = np.tile(np.asarray(reference, np.float64), (len(driving), 1, 1))
    pose[:, :3, :3] = ray_rotation(pose[:, :3, 3]) @ apparent_rotation(reference) @ first.T @ seen
    return pose


def apparent_rotation(pose: Floats) -> NDArray[np.float64]:
    """Rotation of the head as the camera sees it, ``[..., 3, 3]``, from ``pose[..., 4, 4]``.

    It is measured against the ray from the camera to the head, not against the camera's axis. A head that only moves
    sideways shows the camera another side. The transfer must keep that view although it drops the movement.
    """
    pose = np.asarray(pose, np.float64)
    return np.asarray(np.swapaxes(ray_rotation(pose[..., :3, 3]), -1, -2) @ pose[..., :3, :3])


def ray_rotation(towards: Floats) -> NDArray[np.float64]:
    """The smallest rotation ``[..., 3, 3]`` that turns the camera's axis, -z, to ``towards[..., 3]``.

    Source: Rodrigues' formula. The direction must not be +z, behind the camera.
    """
    direction = towards / np.linalg.norm(towards, axis=-1, keepdims=True)
    x, y, z = np.moveaxis(np.asarray(direction, np.float64), -1, 0)
    # Axis -z × d = (y, -x, 0) and cosine -z; its cross-product matrix K gives I + K + K² / (1 + cosine).
    zero = np.zeros_like(x)
    K = np.stack([zero, zero, -x, zero, zero, -y, x, y, zero], axis=-1).reshape(*x.shape, 3, 3)
    return np.asarray(np.eye(3) + K + K @ K / (1 - z)[..., None, None])


def _move_jaw(points: NDArray[np.float64], driving: Floats, reference: Floats, scale: float) -> None:
    """Move mouth and chin, so that the upper lip nearly keeps its place when :func:`_open` moves both lips equally."""
    upper, lower = (column[-1] for column in LIPS[0])
    missing = scale * (driving[:, upper] - driving[:, lower]) - (points[:, upper] - points[:, lower])
    share = np.interp(reference[upper, 1] - reference[:, 1:2], (-1, 0), (0, 1))  # the nose stays
    share[[*np.ravel(LIPS), *MOUTH_CORNERS]] = 1
    points -= (0.5 - _UPPER_LIP) * share * missing[:, None]


def _spare_shut_lids(eye: Eye, points: Floats, driving: Floats, size: float) -> NDArray[np.float64]:
    """``size`` for each frame, ``[T, 1]``. What remains between shut lids is an error of measurement, and must not grow."""
    gap, width, new_width = (
        np.linalg.norm(faces[:, a] - faces[:, b], axis=1, keepdims=True)
        for faces, (a, b) in ((driving, eye.lids[0]), (driving, eye.corners), (points, eye.corners))
    )
    when_shut = np.minimum(size, np.minimum(new_width / width, 1))
    return np.asarray(when_shut + (size - when_shut) * np.interp(gap / width, (SHUT_EYE_THRESHOLD, _OPEN), (0, 1)))


def _open(
    points: NDArray[np.float64],
    driving: Floats,
    upper: tuple[int, ...],
    lower: tuple[int, ...],
    scale: float | Floats,
) -> None:
    """Move the columns ``upper`` and ``lower`` so that their last points are ``scale`` × as far apart as in ``driving``."""
    u, l = upper[-1], lower[-1]  # noqa: E741
    missing = scale * (driving[:, u] - driving[:, l]) - (points[:, u] - points[:, l])
    points[:, upper] += missing[:, None] / 2
    points[:, lower] -= missing[:, None] / 2


def _eye_scale(eye: Eye, matched: Floats, reference: Floats, shut: bool) -> tuple[float, NDArray[np.float64]]:
    """How much further the reference's lids open than those of the driving face, and a map ``[2, 2]`` of iris offsets.

    The map is for row vectors. Both results are computed from the whole eyes, once per clip: a map fitted to each frame's
    own contour would break down when the eye closes to a line. If the reference's eye is ``shut``, only its width can be
    used.
    """
    if shut:
        size = _width(reference, eye.corners) / _width(matched, eye.corners)
        return size, size * np.eye(2)
    source = matched[list(eye.contour), :2]
    target = reference[list(eye.contour), :2]
    affine = np.linalg.lstsq(source - source.mean(axis=0), target - target.mean(axis=0), rcond=None)[0]
    U, gains, Vt = np.linalg.svd(affine)
    size = _openings(reference, eye.lids) / _openings(matched, eye.lids)
    return float(_bounded(size)), np.asarray(U * _bounded(gains) @ Vt)


def _bounded(scale: Any) -> Any:
    return np.clip(scale, 1 / _MAX_EYE_SCALE, _MAX_EYE_SCALE)


def _openings(face: Floats, pairs: tuple[tuple[int, int], ...]) -> float:
    upper, lower = np.transpose(pairs)
    return float(np.linalg.norm(face[upper] - face[lower], axis=1).mean())


def _width(face: Floats, corners: tuple[int, int]) -> float:
    return float(np.linalg.norm(face[corners[0]] - face[corners[1]]))
