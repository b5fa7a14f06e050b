"""The landmark backend of SkyReels-A1's release: SMIRK's parameters on a FLAME head, under a weak-perspective camera.

There is one difference. The release fits the affine map that places a pupil by RANSAC, in px of the picture that it draws:
:func:`carry_robustly`. This backend uses all 16 points of the eye, by least squares. The release also smooths the head's
rotation before it draws: :meth:`faceloom.landmarks.smirk_motion.SmirkMotion.steadied`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.landmarks.angles import Floats
from faceloom.landmarks.flame import FlameModel, read_flame, rotation_matrices
from faceloom.landmarks.record import POINTS, LandmarkRecord
from faceloom.landmarks.smirk_crop import SIDE
from faceloom.landmarks.smirk_motion import CAMERA, EXPRESSION, EYELIDS, JAW, POSE, SmirkMotion
from faceloom.landmarks.topology import EYES
from faceloom.storage.location import AnyPath
from faceloom.weights import models

if TYPE_CHECKING:
    from faceloom.landmarks.smirk_encoder import SmirkEncoder

_CHECKPOINT = "smirk-encoder"
_HEAD = ("flame", "smirk-landmarks", "smirk-left-eyelid", "smirk-right-eyelid")


class SmirkBackend:
    """Landmarks of the FLAME head: 105 points of the face mesh, and the pupils 468 and 473. The others are NaN.

    A frame counts as one without a face if the record's own landmarks are NaN.
    """

    name = "smirk"

    def __init__(self, flame: FlameModel) -> None:
        self._flame = flame

    def own(self, record: LandmarkRecord) -> NDArray[np.float32]:
        """The face where it is in its source frame; see :class:`faceloom.landmarks.backend.Backend`.

        Raises ``ValueError`` if the record was not made by SMIRK.
        """
        motion = _motion_of(record)
        rotation = rotation_matrices(motion.parameters[:, POSE])
        return self._place(record, rotation, motion, record.width, record.height)

    def onto(self, driving: LandmarkRecord, reference: LandmarkRecord) -> NDArray[np.float32]:
        """The motion of ``driving`` on the face of ``reference``; see :class:`faceloom.landmarks.backend.Backend`.

        Raises ``ValueError`` if either record was not made by SMIRK, or if ``reference`` is not one frame with a face.
        """
        motion = _motion_of(driving)
        still = _motion_of(reference)
        if len(reference) != 1 or not np.isfinite(reference.points).all():
            raise ValueError(f"the reference must be one frame with a face; it has {len(reference)} frames")
        R = rotation_matrices(motion.parameters[:, POSE])
        R_ref = rotation_matrices(still.parameters[0, POSE])
        return self._place(driving, R_ref @ R[0].T @ R, still, reference.width, reference.height)

    def _place(
        self, driving: LandmarkRecord, rotation: Floats, target: SmirkMotion, width: int, height: int
    ) -> NDArray[np.float32]:
        """Expression and pupils of ``driving`` on the shape, camera and crop of ``target``, turned by ``rotation``.

        ``target`` has one frame or as many as ``driving``; ``width`` and ``height`` are those of its source frame.
        """
        parameters = _motion_of(driving).parameters
        head = self._flame.landmarks(
            target.shape, parameters[:, EXPRESSION], rotation, parameters[:, JAW], parameters[:, EYELIDS]
        )
        frame_px = to_frame(project(head, target.parameters[:, CAMERA]), target.crop)
        points = np.full((len(driving), POINTS, 2), np.nan)
        points[:, self._flame.numbers] = frame_px / [width, height]

        has_face = np.isfinite(driving.points).all(axis=(1, 2))
        points[~has_face] = np.nan
        seen = driving.points[has_face, :, :2]
        drawn = points[has_face]
        for eye in EYES:
            pupil = eye.iris[0]
            points[has_face, pupil] = carry(seen[:, pupil], seen[:, eye.contour], drawn[:, eye.contour])
        return points.astype(np.float32)


@dataclass(frozen=True, eq=False)
class Smirk:
    """The encoder, which makes SMIRK's part of a record, and the backend, which uses it."""

    encoder: "SmirkEncoder"
    backend: SmirkBackend
    fingerprint: str  # of :func:`smirk_fingerprint`


def load_smirk(wanted_by: str, device: str = "cpu", folders: Sequence[AnyPath] = ()) -> Smirk:
    """Load encoder and backend from the user's files; ``wanted_by`` is the config key that needs them.

    ``folders`` are further places of these files (:func:`faceloom.weights.models.user_paths`).

    Raises :class:`faceloom.errors.UserError` that lists all missing files, or names a file with wrong content.
    """
    from faceloom.landmarks.smirk_encoder import SmirkEncoder

    paths = _user_paths((_CHECKPOINT, *_HEAD), wanted_by, folders)
    return Smirk(
        encoder=SmirkEncoder(paths[_CHECKPOINT], device),
        backend=SmirkBackend(read_flame(*(paths[name] for name in _HEAD))),
        fingerprint=_fingerprint(paths),
    )


def smirk_fingerprint(wanted_by: str) -> str:
    """One hash over the user's files, without loading them. Users may have different copies.

    Raises like :func:`load_smirk` if files are missing.
    """
    return _fingerprint(_user_paths((_CHECKPOINT, *_HEAD), wanted_by))


def head_fingerprint(wanted_by: str) -> str:
    """One hash over the files of :func:`load_smirk_backend`. Raises like that function if files are missing."""
    return _fingerprint(_user_paths(_HEAD, wanted_by))


def load_smirk_backend(wanted_by: str) -> SmirkBackend:
    """Load only the backend, for existing records. This needs FLAME, but neither the checkpoint nor torch."""
    paths = _user_paths(_HEAD, wanted_by)
    return SmirkBackend(read_flame(*(paths[name] for name in _HEAD)))


def project(head: Floats, camera: Floats) -> Floats:
    """Weak perspective: ``head[T, N, 3]`` under ``camera[T or 1, 3]`` (s, tx, ty) to px of SMIRK's crop, ``[T, N, 2]``.

    x' = s·(x + tx), y' = s·(y + ty); the crop spans −1 to 1, and its y axis points down.
    """
    scale = camera[:, None, :1].astype(np.float64)
    shift = camera[:, None, 1:]
    return np.asarray((scale * (head[..., :2] + shift) * [1, -1] + 1) / 2 * SIDE)


def to_frame(crop_px: Floats, crop: Floats) -> Floats:
    """Convert ``crop_px[T, N, 2]`` to px of the frame with the affine maps ``crop[T or 1, 2, 3]``."""
    return np.asarray(crop_px @ crop[:, :, :2].transpose(0, 2, 1) + crop[:, None, :, 2])


def carry(point: Floats, source: Floats, target: Floats) -> NDArray[np.float64]:
    """Move ``point[T, 2]`` by the affine map that is closest to ``source[T, N, 2]`` → ``target[T, N, 2]``.

    The map is fitted by least squares. Units do not matter, and may differ between the sides and between x and y: the fit
    is the same.
    """
    ones = np.ones((*source.shape[:2], 1))
    affine = np.linalg.pinv(np.concatenate([source, ones], axis=2, dtype=np.float64)) @ target
    return np.asarray(np.einsum("ti,tij->tj", point, affine[:, :2]) + affine[:, 2])


def carry_robustly(point: Floats, source: Floats, target_px: Floats) -> NDArray[np.float64]:
    """Move ``point[2]`` by the affine map from ``source[N, 2]`` to most of ``target_px[N, 2]``; NaN if there is none.

    Points that the map misses by more than 3 px do not count, as in SkyReels-A1's release (OpenCV's RANSAC).
    """
    affine, _ = cv2.estimateAffine2D(source.astype(np.float32), target_px.astype(np.float32))
    return np.full(2, np.nan) if affine is None else np.asarray(affine @ [*point, 1])


def _user_paths(names: Sequence[str], wanted_by: str, folders: Sequence[AnyPath] = ()) -> dict[str, Path]:
    """Like ``models.user_paths``, but the error also says which download has all of them, and how to do without."""
    try:
        return models.user_paths(names, wanted_by, folders)
    except UserError as error:
        raise UserError(
            f"{error}\nThe SkyReels-A1 release includes them all. If you have it: export FACELOOM_MODELS=DIR/extra_models\n"
            "To make a dataset without them, use landmarks.backend=mediapipe, as --config skyreels_a1_mediapipe does."
        ) from None


def _motion_of(record: LandmarkRecord) -> SmirkMotion:
    if record.smirk is None:
        raise ValueError(
            "this record was made with the backend mediapipe, but smirk can only draw records made with smirk"
        )
    return record.smirk


def _fingerprint(paths: Mapping[str, Path]) -> str:
    return fingerprint(**{name: models.file_sha256(path) for name, path in paths.items()})
