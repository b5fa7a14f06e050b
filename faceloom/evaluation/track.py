"""Track the main face of a video with MediaPipe, and extract the per-frame values that the metrics compare.

A :class:`LandmarkRecord` is the raw result of tracking. The :class:`FaceReader` runs MediaPipe, and its ``canonical``
is MediaPipe's average face in cm, against which poses and distances are measured.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.array_types import Frame
from faceloom.curation.analysis.driving_face import DrivingFaceSelector
from faceloom.curation.analysis.photos import find_portrait
from faceloom.errors import UserError
from faceloom.evaluation.footage import Footage
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks
from faceloom.landmarks.landmarker import Box, landmark_box
from faceloom.landmarks.mediapipe.backend import measure_centred_faces
from faceloom.landmarks.mouth import lip_gap_cm
from faceloom.landmarks.record import BLENDSHAPES, POINTS, LandmarkRecord
from faceloom.storage.location import AnyPath, location


@dataclass(frozen=True, eq=False)
class FaceTrack:
    """One face in each of T frames. In frames without the face, all values are NaN."""

    points_px: NDArray[np.float32]
    """The landmarks in px, ``[T, 478, 2]``."""
    blendshapes: NDArray[np.float32]
    """MediaPipe's blendshapes without ``_neutral``, from 0 to 1, ``[T, 51]``."""
    pose: NDArray[np.float32]
    """The head's pose as in :mod:`faceloom.landmarks.angles`, ``[T, 4, 4]``."""
    lip_gap_cm: NDArray[np.float64]
    """The gap between the lips, ``[T]``."""

    def __len__(self) -> int:
        return len(self.pose)

    @property
    def found(self) -> NDArray[np.bool_]:
        """Which frames show the face, bool ``[T]``."""
        return np.asarray(np.isfinite(self.lip_gap_cm))

    def box(self, frame: int) -> Box:
        """Return the face's bounding box in px, in the frame with this index."""
        # The points are already in px, so they are scaled by a frame size of 1×1.
        return landmark_box(self.points_px[frame], 1, 1)

    def read(self, offset: int, frames: int) -> "FaceTrack":
        """Return a slice of the track, in which frames outside the track are NaN.

        Args:
            offset: The index of the first frame, which may be negative.
            frames: The number of frames.
        """
        frame_indices = np.arange(offset, offset + frames)
        is_inside = (frame_indices >= 0) & (frame_indices < len(self))

        def take_frames(values: NDArray[Any]) -> NDArray[Any]:
            out = np.full((frames, *values.shape[1:]), np.nan, values.dtype)
            out[is_inside] = values[frame_indices[is_inside]]
            return out

        return FaceTrack(
            take_frames(self.points_px),
            take_frames(self.blendshapes),
            take_frames(self.pose),
            take_frames(self.lip_gap_cm),
        )


class FaceTracker:
    """A face tracker that holds MediaPipe's landmarker for one process. Use it in a ``with`` statement.

    Args:
        task_file: The path of MediaPipe's model bundle ``face_landmarker``.
    """

    def __init__(self, task_file: AnyPath) -> None:
        self._reader = FaceReader("mediapipe", "faceloom evaluate", task_file=location(task_file))

    def track(self, footage: Footage) -> FaceTrack:
        """Track a face through all frames, starting with the largest face in the first frame that has one.

        If that face is lost, the largest one in the frame takes over, whoever's it is. Gaps are not filled.
        """
        return self._read_track(len(footage), lambda: self._reader.moving(lambda: footage, max_gap=0, fps=footage.fps))

    def find_portrait(self, picture: Frame) -> tuple[FaceTrack, int]:
        """Return the face that ``faceloom animate`` would animate in an image, as a one-frame track, and the number of
        faces.

        If there is no face, the track is NaN and the number is 0.
        """
        try:
            record, faces = find_portrait(picture, self._reader)
        except UserError:
            return _make_empty_track(1), 0

        # The reader may find a face that the separate search for all faces has missed, so count at least one.
        return track_of(record, self._reader.canonical), max(1, len(faces))

    def make_casting(self, footage: Footage, place: Box | None = None) -> DrivingFaceSelector:
        """Scan a video and choose the person to track, preferring the one in the box ``place`` if it is passed."""
        return DrivingFaceSelector(lambda: footage, footage.fps, self._reader, place)

    def track_person(self, footage: Footage, casting: DrivingFaceSelector) -> FaceTrack:
        """Track the person whom ``casting`` has chosen, and their head pose, as ``faceloom animate`` does, but fill no
        gaps.
        """

        def read_centred_record() -> LandmarkRecord:
            record = casting.read(max_gap=0)
            # Compute the pose as if the face were in the frame's centre. Otherwise, the same head would seem turned by
            # up to 15° at another place in the frame.
            return replace(record, pose=measure_centred_faces(record, self._reader.canonical)[0].pose)

        return self._read_track(len(footage), read_centred_record)

    def _read_track(self, num_frames: int, read_record: Callable[[], LandmarkRecord]) -> FaceTrack:
        """Call ``read_record`` and convert its record to a track, which is all NaN if no face is found."""
        try:
            return track_of(read_record(), self._reader.canonical)
        except UserError:  # No frame shows a face.
            return _make_empty_track(num_frames)

    def close(self) -> None:
        """Free the landmarker."""
        self._reader.close()

    def __enter__(self) -> "FaceTracker":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def track_of(record: LandmarkRecord, canonical: CanonicalFace) -> FaceTrack:
    """Convert a landmark record to a :class:`FaceTrack`.

    Args:
        canonical: MediaPipe's canonical face, which gives the lip gap its scale in cm.
    """
    metric_points = metric_landmarks(record.points, record.width, record.height, canonical).points
    return FaceTrack(
        record.points[..., :2] * np.array([record.width, record.height], np.float32),
        record.blendshapes[:, 1:],
        record.pose,
        lip_gap_cm(metric_points),
    )


def _make_empty_track(num_frames: int) -> FaceTrack:
    """Return a track in which no frame shows a face."""
    return FaceTrack(
        np.full((num_frames, POINTS, 2), np.nan, np.float32),
        np.full((num_frames, BLENDSHAPES - 1), np.nan, np.float32),
        np.full((num_frames, 4, 4), np.nan, np.float32),
        np.full(num_frames, np.nan),
    )
