"""Tracks the main face of a video with MediaPipe."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.curation._analyse.driving import DrivingFaceSelector
from faceloom.curation._analyse.photos import find_portrait
from faceloom.errors import UserError
from faceloom.evaluation.footage import Footage, Frame
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.geometry import CanonicalFace, metric_landmarks
from faceloom.landmarks.landmarker import Box, landmark_box
from faceloom.landmarks.mediapipe_backend import _measure_centred_faces
from faceloom.landmarks.mouth import lip_gap_cm
from faceloom.landmarks.record import BLENDSHAPES, POINTS, LandmarkRecord
from faceloom.storage.location import AnyPath, location


@dataclass(frozen=True, eq=False)
class FaceTrack:
    """One face over T frames. In frames without it, all values are NaN."""

    points_px: NDArray[np.float32]  # [T, 478, 2]
    blendshapes: NDArray[np.float32]  # [T, 51], 0..1, MediaPipe's without `_neutral`
    pose: NDArray[np.float32]  # [T, 4, 4], as in faceloom.landmarks.angles
    lip_gap_cm: NDArray[np.float64]  # [T]

    def __len__(self) -> int:
        return len(self.pose)

    @property
    def found(self) -> NDArray[np.bool_]:
        """Which frames show the face, bool ``[T]``."""
        return np.asarray(np.isfinite(self.lip_gap_cm))

    def box(self, frame: int) -> Box:
        """The face's bounding box in px."""
        return landmark_box(self.points_px[frame], 1, 1)

    def read(self, offset: int, frames: int) -> "FaceTrack":
        """``frames`` frames, starting at ``offset``, which may be negative. Frames outside the track are NaN."""
        index = np.arange(offset, offset + frames)
        inside = (index >= 0) & (index < len(self))

        def taken(values: NDArray[Any]) -> NDArray[Any]:
            out = np.full((frames, *values.shape[1:]), np.nan, values.dtype)
            out[inside] = values[index[inside]]
            return out

        return FaceTrack(taken(self.points_px), taken(self.blendshapes), taken(self.pose), taken(self.lip_gap_cm))


class FaceTracker:
    """MediaPipe's landmarker for one process, loaded from its bundle ``face_landmarker``. Use it in a ``with`` statement."""

    def __init__(self, task_file: AnyPath) -> None:
        self._reader = FaceReader("mediapipe", "faceloom evaluate", _task_file=location(task_file))

    def track(self, footage: Footage) -> FaceTrack:
        """Track the largest face of the first frame that shows one through all frames. Gaps are not filled."""
        return self._measure(len(footage), lambda: self._reader.moving(lambda: footage, _max_gap=0))

    def _find_portrait(self, picture: Frame) -> tuple[FaceTrack, int]:
        """The face that ``animate`` moves, and the number of all faces."""
        try:
            record, faces = find_portrait(picture, self._reader)
        except UserError:
            return _nobody(1), 0
        return track_of(record, self._reader._canonical), max(1, len(faces))

    def _make_casting(self, footage: Footage, place: Box | None = None) -> DrivingFaceSelector:
        return DrivingFaceSelector(lambda: footage, footage.fps, self._reader, place)

    def _track_person(self, footage: Footage, casting: DrivingFaceSelector) -> FaceTrack:
        """Track the chosen person and the head's pose as ``animate`` does, but fill no gaps."""

        def read() -> LandmarkRecord:
            record = casting.read(max_gap=0)
            # Otherwise, the same head would be turned by up to 15° at another place in the frame.
            return replace(record, pose=_measure_centred_faces(record, self._reader._canonical)[0].pose)

        return self._measure(len(footage), read)

    def _measure(self, frames: int, read: Callable[[], LandmarkRecord]) -> FaceTrack:
        try:
            return track_of(read(), self._reader._canonical)
        except UserError:  # no face in any frame
            return _nobody(frames)

    def close(self) -> None:
        """Free the landmarker."""
        self._reader.close()

    def __enter__(self) -> "FaceTracker":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def track_of(record: LandmarkRecord, canonical: CanonicalFace) -> FaceTrack:
    """The face of a landmark record."""
    metric = metric_landmarks(record.points, record.width, record.height, canonical).points
    return FaceTrack(
        record.points[..., :2] * np.array([record.width, record.height], np.float32),
        record.blendshapes[:, 1:],
        record.pose,
        lip_gap_cm(metric),
    )


def _nobody(frames: int) -> FaceTrack:
    return FaceTrack(
        np.full((frames, POINTS, 2), np.nan, np.float32),
        np.full((frames, BLENDSHAPES - 1), np.nan, np.float32),
        np.full((frames, 4, 4), np.nan, np.float32),
        np.full(frames, np.nan),
    )
