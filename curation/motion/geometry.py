"""The two ways in which datasets derive head pose and shape from landmarks, and the one choice between them.

New builds measure the head *as seen*, so that its position in the frame does not matter. Datasets that were begun up to
version 0.6.0, and plain ``curate``, measure it through MediaPipe's *nominal camera*, and must keep their bytes. Code
that needs a pose takes its :class:`HeadGeometry` from ``CurationConfig.head_geometry``.

Landmarks are ``[T, 478, 3]``, with x and z as fractions of the frame's width and y of its height. Poses are
``[T, 4, 4]``. Both are NaN in frames without a face. A size is a width and a height in px.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

import numpy as np

from faceloom.landmarks.geometry import CanonicalFace, MetricFace, metric_landmarks
from faceloom.landmarks.head_pose import fit_as_seen

Size = tuple[int, int]


class HeadGeometry(ABC):
    """A way to derive head pose and shape from landmarks."""

    tags: ClassVar[Mapping[str, str]]
    """The entries that mark a result of this geometry, in a sample's ``meta.json`` and in cache keys."""
    depends_on_position: ClassVar[bool]
    """Whether the same face gets other angles elsewhere in the frame, and therefore also in a crop."""

    @abstractmethod
    def fit(
        self, points: np.ndarray, size: Size, canonical: CanonicalFace, only: Sequence[int] | np.ndarray = ()
    ) -> MetricFace:
        """Return the poses, and the landmarks with the indices ``only`` in cm in canonical head space."""

    @abstractmethod
    def measure_turns_deg(self, points: np.ndarray, size: Size, canonical: CanonicalFace) -> np.ndarray:
        """Return the angle between each face's forward direction and its line to the camera, ``[T]``."""

    @abstractmethod
    def remove_pan(self, pose: np.ndarray) -> np.ndarray:
        """Return the poses with their rotations relative to a camera that always points at the face."""

    def fit_poses_in_crop(
        self, points: np.ndarray, size: Size, canonical: CanonicalFace, centre: tuple[float, float], filmed_size: Size
    ) -> np.ndarray:
        """Return the poses for a camera that is aimed at the centre of a crop.

        Args:
            centre: The crop's centre in px of the frame.
            filmed_size: The size of the camera's image: the frame without its bars, or one panel of a split screen.
        """
        width, height = size
        w, h = filmed_size
        centred = (points * [width, height, width] - [*centre, 0]) / [w, h, w] + [0.5, 0.5, 0]
        return self.fit(centred, filmed_size, canonical).pose


class _AsSeen(HeadGeometry):
    """Measures the head as the camera sees it. Rotations are relative to the line from the face to the camera."""

    tags: ClassVar = {"pose_convention": "as_seen"}
    depends_on_position = False

    def fit(
        self, points: np.ndarray, size: Size, canonical: CanonicalFace, only: Sequence[int] | np.ndarray = ()
    ) -> MetricFace:
        return fit_as_seen(points, *size, canonical, only=only)

    def measure_turns_deg(self, points: np.ndarray, size: Size, canonical: CanonicalFace) -> np.ndarray:
        # The third column of the rotation is the face's forward direction, and the z axis points at the camera.
        cosines = self.fit(points, size, canonical).pose[:, 2, 2].astype(np.float64)
        return np.asarray(np.degrees(np.arccos(cosines.clip(-1, 1))))

    def remove_pan(self, pose: np.ndarray) -> np.ndarray:
        return pose


class _NominalCamera(HeadGeometry):
    """Measures the head through a camera with a field of view of 63°, as MediaPipe does.

    That turns a face by about a quarter of the angle between its line of sight and the camera's axis. The corrections
    below turn it back by the whole angle, which is worse. They remain only so that begun datasets keep their bytes.
    """

    tags: ClassVar = {}
    depends_on_position = True

    def fit(
        self, points: np.ndarray, size: Size, canonical: CanonicalFace, only: Sequence[int] | np.ndarray = ()
    ) -> MetricFace:
        return metric_landmarks(points, *size, canonical, only=only)

    def measure_turns_deg(self, points: np.ndarray, size: Size, canonical: CanonicalFace) -> np.ndarray:
        # The pose's third column is the face's forward direction, and its fourth is the face's position.
        pose = self.fit(points, size, canonical).pose.astype(np.float64)
        face_directions = pose[:, :3, 2]
        face_positions = pose[:, :3, 3]
        cosines = (
            -(face_directions * face_positions).sum(axis=1)
            / np.linalg.norm(face_directions, axis=1)
            / np.linalg.norm(face_positions, axis=1)
        )
        return np.asarray(np.degrees(np.arccos(cosines.clip(-1, 1))))

    def remove_pan(self, pose: np.ndarray) -> np.ndarray:
        # Build the axes of the camera that points at the face. Its z axis points from the face to the camera, and its
        # x axis stays level.
        back = -pose[:, :3, 3] / np.linalg.norm(pose[:, :3, 3], axis=1, keepdims=True)
        right = np.cross([0.0, 1.0, 0.0], back)
        right /= np.linalg.norm(right, axis=1, keepdims=True)
        centred_pose = pose.astype(np.float64)
        centred_pose[:, :3, :3] = np.stack([right, np.cross(back, right), back], axis=1) @ pose[:, :3, :3]
        return centred_pose


AS_SEEN: HeadGeometry = _AsSeen()
NOMINAL_CAMERA: HeadGeometry = _NominalCamera()


def choose_head_geometry(fixes: int) -> HeadGeometry:
    """Return the geometry of a dataset with this value of the setting ``history.fixes``."""
    return AS_SEEN if fixes >= 2 else NOMINAL_CAMERA


def get_sample_geometry(meta: Mapping[str, Any]) -> HeadGeometry:
    """Return the geometry with which a sample was made, as its ``meta.json`` records it."""
    return AS_SEEN if AS_SEEN.tags.items() <= meta.items() else NOMINAL_CAMERA
