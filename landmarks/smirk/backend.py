"""The landmark backend of SkyReels-A1's release: SMIRK's parameters on a FLAME head, with a weak-perspective camera.

The parameters are stored in the record. The pupils are taken from MediaPipe's landmarks, and mapped into each FLAME eye
by an affine map.

This backend fits that map to all 16 points of the eye by least squares, whereas the release fits it by RANSAC, in px of
the image that it draws (:func:`carry_robustly`). The release also smooths the head's rotation before it draws. This
backend leaves that to its callers; see :meth:`faceloom.landmarks.smirk.motion.SmirkMotion.steadied`.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import AnyFloats
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host.messages.advice import Suggestion
from faceloom.landmarks.record import POINTS, LandmarkRecord
from faceloom.landmarks.smirk.crop import SIDE
from faceloom.landmarks.smirk.flame import FlameModel, read_flame, rotation_matrices
from faceloom.landmarks.smirk.motion import CAMERA, EXPRESSION, EYELIDS, JAW, POSE, SmirkMotion
from faceloom.landmarks.topology import EYES
from faceloom.storage.location import AnyPath
from faceloom.weights import models

if TYPE_CHECKING:
    from faceloom.landmarks.smirk.encoder import SmirkEncoder

_CHECKPOINT = "smirk-encoder"
"""The name of the encoder's checkpoint in Faceloom's list of models."""
_HEAD_FILES = ("flame", "smirk-landmarks", "smirk-left-eyelid", "smirk-right-eyelid")
"""The names of the files that define the head model, in the order of the arguments of :func:`read_flame`."""


class SmirkBackend:
    """Places the landmarks of the FLAME head: 105 points of the face mesh, and the pupils 468 and 473.

    The other points are NaN. A frame counts as having no face if the record's MediaPipe landmarks are NaN.
    """

    name = "smirk"

    def __init__(self, flame: FlameModel) -> None:
        self._flame = flame

    def own(self, record: LandmarkRecord) -> NDArray[np.float32]:
        """Return the landmarks of the recorded face, ``[T, 478, 2]``, normalised to its source frame.

        Raises:
            ValueError: If the record was not made with SMIRK.
        """
        motion = _get_smirk_motion(record)
        rotation = rotation_matrices(motion.parameters[:, POSE])
        return self._place_landmarks(record, rotation, motion, record.width, record.height)

    def onto(self, driving: LandmarkRecord, reference: LandmarkRecord) -> NDArray[np.float32]:
        """Return the reference face animated with the driving motion, ``[T, 478, 2]``, in the reference's frame.

        The points are normalised. :meth:`faceloom.landmarks.backend.Backend.onto` describes what is transferred.

        Raises:
            ValueError: If either record was not made with SMIRK, or if ``reference`` is not one frame with a face.
        """
        driving_motion = _get_smirk_motion(driving)
        reference_motion = _get_smirk_motion(reference)
        if len(reference) != 1 or not np.isfinite(reference.points).all():
            raise ValueError(f"the reference must be one frame with a face; it has {len(reference)} frames")
        R = rotation_matrices(driving_motion.parameters[:, POSE])
        R_ref = rotation_matrices(reference_motion.parameters[0, POSE])
        return self._place_landmarks(driving, R_ref @ R[0].T @ R, reference_motion, reference.width, reference.height)

    def _place_landmarks(
        self, driving: LandmarkRecord, rotation: AnyFloats, target: SmirkMotion, width: int, height: int
    ) -> NDArray[np.float32]:
        """Pose the FLAME head, and return its landmarks ``[T, 478, 2]``, normalised to the target's frame.

        Args:
            driving: Supplies the expression, the jaw, the eyelids and the pupils.
            rotation: The head's rotation, ``[T, 3, 3]``.
            target: Supplies the shape, the camera and the crop. It has one frame, or T.
            width: The width of the target's source frame in px.
            height: The height of the target's source frame in px.
        """
        parameters = _get_smirk_motion(driving).parameters
        head = self._flame.landmarks(
            target.shape, parameters[:, EXPRESSION], rotation, parameters[:, JAW], parameters[:, EYELIDS]
        )
        frame_px = to_frame(project(head, target.parameters[:, CAMERA]), target.crop)

        # ``numbers`` holds MediaPipe's index for each of FLAME's 105 landmarks.
        points = np.full((len(driving), POINTS, 2), np.nan)
        points[:, self._flame.numbers] = frame_px / [width, height]

        has_face = np.isfinite(driving.points).all(axis=(1, 2))
        points[~has_face] = np.nan

        # Map each pupil from MediaPipe's eye contour to FLAME's.
        mediapipe_points = driving.points[has_face, :, :2]
        flame_points = points[has_face]
        for eye in EYES:
            pupil = eye.iris[0]
            points[has_face, pupil] = carry(
                mediapipe_points[:, pupil], mediapipe_points[:, eye.contour], flame_points[:, eye.contour]
            )
        return points.astype(np.float32)


@dataclass(frozen=True, eq=False)
class Smirk:
    """SMIRK's encoder, which computes the FLAME parameters of a record, and the backend that uses them."""

    encoder: "SmirkEncoder"
    backend: SmirkBackend
    fingerprint: str
    """The hash of the model files, as :func:`smirk_fingerprint` computes it."""


def load_smirk(wanted_by: str, folders: Sequence[AnyPath] = ()) -> Smirk:
    """Load the encoder and the backend from the files that the user has supplied.

    Args:
        wanted_by: The config key that needs them, which error messages name.
        folders: Further folders to search for the files; see :func:`faceloom.weights.models.user_paths`.

    Raises:
        UserError: If files are missing, which are then all listed, a file has wrong content, or timm is missing.
    """
    from faceloom.landmarks.smirk.encoder import SmirkEncoder

    paths = _locate_user_files((_CHECKPOINT, *_HEAD_FILES), wanted_by, folders)
    return Smirk(
        encoder=SmirkEncoder(paths[_CHECKPOINT]),
        backend=SmirkBackend(read_flame(*(paths[name] for name in _HEAD_FILES))),
        fingerprint=_hash_files(paths),
    )


def smirk_fingerprint(wanted_by: str) -> str:
    """Return one hash over the user's SMIRK and FLAME files, without loading the models. Users may have different copies.

    Raises:
        UserError: If files are missing.
    """
    return _hash_files(_locate_user_files((_CHECKPOINT, *_HEAD_FILES), wanted_by))


def head_fingerprint(wanted_by: str) -> str:
    """Return one hash over the files of :func:`load_smirk_backend`. Raise :class:`UserError` if any is missing."""
    return _hash_files(_locate_user_files(_HEAD_FILES, wanted_by))


def load_smirk_backend(wanted_by: str) -> SmirkBackend:
    """Load only the backend, to draw existing records. This needs FLAME, but neither the encoder's checkpoint nor torch."""
    paths = _locate_user_files(_HEAD_FILES, wanted_by)
    return SmirkBackend(read_flame(*(paths[name] for name in _HEAD_FILES)))


def project(head: AnyFloats, camera: AnyFloats) -> AnyFloats:
    """Project ``head[T, N, 3]`` with a weak-perspective camera to px of SMIRK's crop, ``[T, N, 2]``.

    ``camera[T or 1, 3]`` holds (s, tx, ty), and x' = s·(x + tx), y' = s·(y + ty). The crop spans −1 to 1 in these
    coordinates, with y' pointing up. The y axis of the result points down, so y_px = (1 − y') / 2 · SIDE.
    """
    scale = camera[:, None, :1].astype(np.float64)
    shift = camera[:, None, 1:]
    return np.asarray((scale * (head[..., :2] + shift) * [1, -1] + 1) / 2 * SIDE)


def to_frame(crop_px: AnyFloats, crop: AnyFloats) -> AnyFloats:
    """Convert ``crop_px[T, N, 2]`` to px of the frame with the affine maps ``crop[T or 1, 2, 3]``."""
    return np.asarray(crop_px @ crop[:, :, :2].transpose(0, 2, 1) + crop[:, None, :, 2])


def carry(point: AnyFloats, source: AnyFloats, target: AnyFloats) -> NDArray[np.float64]:
    """Map ``point[T, 2]`` with the affine map that best takes ``source[T, N, 2]`` to ``target[T, N, 2]`` in each frame.

    The map is fitted by least squares. Units do not affect the fit, so they may differ between source and target, and
    between x and y.
    """
    ones = np.ones((*source.shape[:2], 1))
    affine = np.linalg.pinv(np.concatenate([source, ones], axis=2, dtype=np.float64)) @ target
    return np.asarray(np.einsum("ti,tij->tj", point, affine[:, :2]) + affine[:, 2])


def carry_robustly(point: AnyFloats, source: AnyFloats, target_px: AnyFloats) -> NDArray[np.float64]:
    """Map ``point[2]`` with the affine map that takes most of ``source[N, 2]`` to ``target_px[N, 2]``.

    Points that the map misses by more than 3 px are ignored, as in SkyReels-A1's release (OpenCV's RANSAC). The result
    is NaN if no map is found.
    """
    affine, _ = cv2.estimateAffine2D(source.astype(np.float32), target_px.astype(np.float32))
    return np.full(2, np.nan) if affine is None else np.asarray(affine @ [*point, 1])


def _locate_user_files(names: Sequence[str], wanted_by: str, folders: Sequence[AnyPath] = ()) -> dict[str, Path]:
    """Return the path of each model file that the user has supplied, by name.

    Raises:
        UserError: If files are missing. The message also says which download has all of them, and how to do without them.
    """
    try:
        return models.user_paths(names, wanted_by, folders)
    except UserError as error:
        raise UserError(
            f"{error}\nThe SkyReels-A1 release includes them all. If you have it: export FACELOOM_MODELS=DIR/extra_models\n"
            "To make a dataset without them, use landmarks.backend=mediapipe, as in: "
            + Suggestion.BUILD_WITH_MEDIAPIPE.format()
        ) from None


def _get_smirk_motion(record: LandmarkRecord) -> SmirkMotion:
    """Return the SMIRK parameters of a record, or raise ``ValueError`` if it has none."""
    if record.smirk is None:
        raise ValueError(
            "this record was made with the backend mediapipe, but smirk can only draw records made with smirk"
        )
    return record.smirk


def _hash_files(paths: Mapping[str, Path]) -> str:
    """Return one hash over the names and contents of the files."""
    return fingerprint(**{name: models.file_sha256(path) for name, path in paths.items()})
