"""Load the face models, and extract landmark records from images and videos.

The SMIRK backend needs the parameters of FLAME in the record, so this module adds them with SMIRK's encoder.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from faceloom.errors import UserError
from faceloom.landmarks.backend import Backend
from faceloom.landmarks.config import BackendName
from faceloom.landmarks.extract import FaceCorrector, extract
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import Face, Landmarker, landmark_box, landmarker_file
from faceloom.landmarks.mediapipe.backend import MediaPipeBackend
from faceloom.landmarks.mediapipe.block_means import block_means
from faceloom.landmarks.record import LandmarkRecord, from_region, interpolate_missing
from faceloom.storage.location import AnyPath

_FACE_PX = 200
"""The height of a face in the landmark model's input. From a face twice as high, sampling would skip pixels."""


class FaceReader:
    """The face models of one process. Use it in a ``with`` statement, or call :meth:`close`.

    Args:
        backend: The backend for which records are made. It is available as the attribute ``backend``.
        wanted_by: The command that error messages name.
        folders: Further folders that may hold the model files that users supply.
        task_file: MediaPipe's model bundle. By default, it is located or downloaded.

    Raises:
        UserError: If a model is missing and cannot be fetched.
    """

    def __init__(
        self, backend: BackendName, wanted_by: str, folders: Sequence[AnyPath] = (), task_file: AnyPath | None = None
    ) -> None:
        task_file = task_file or landmarker_file(wanted_by)
        self.canonical = read_geometry(task_file)
        self._encoder = None
        self.backend: Backend = MediaPipeBackend(self.canonical)
        if backend == "smirk":
            from faceloom.landmarks.smirk.backend import load_smirk

            smirk = load_smirk(f"{wanted_by} with SMIRK's landmarks", folders=folders)
            self.backend = smirk.backend
            self._encoder = smirk.encoder
        self.landmarker = Landmarker(task_file)

    def still(self, picture: NDArray[np.uint8]) -> LandmarkRecord:
        """Return a one-frame record of the largest face in ``picture``, uint8 RGB ``[H, W, 3]``.

        Raises:
            UserError: If there is no face. The message has no file name.
        """
        record = extract([picture], self.landmarker, self.canonical)

        # Measure a large face again in a downscaled image, to avoid aliasing.
        box = landmark_box(record.points[0], record.width, record.height)
        block_px = int(max(box.width, box.height) / _FACE_PX)
        if block_px > 1:
            record = self._extract_downscaled(picture, block_px) or record
        return self._add_smirk_parameters(record, lambda: [picture], averaged=True)

    def record_face(self, image: NDArray[np.uint8], face: Face) -> LandmarkRecord:
        """Return the one-frame record of a face that the caller has already found in ``image``."""
        # ``correct`` chooses the face of each frame, so this callback replaces the search.
        record = extract([image], self.landmarker, self.canonical, correct=lambda *_: face)
        return self._add_smirk_parameters(record, lambda: [image], averaged=True)

    def _extract_downscaled(self, image: NDArray[np.uint8], block_px: int) -> LandmarkRecord | None:
        """Find the face in a copy of ``image`` that is downscaled by the factor ``block_px``.

        Returns:
            The record in the coordinates of the full image, or None if the copy shows no face.
        """
        height, width = image.shape[:2]

        # Drop the incomplete blocks at the right and bottom edges, which would be padded with black. The landmarks are
        # then normalised to this region (x, y, width, height), and ``from_region`` normalises them to the full image.
        covered_region = (0, 0, width // block_px * block_px, height // block_px * block_px)
        downscaled = block_means(image[: covered_region[3], : covered_region[2]], block_px)
        try:
            record = extract([downscaled], self.landmarker, self.canonical)
        except UserError:
            return None
        points = from_region(record.points, covered_region, width, height)
        return replace(record, points=points, width=width, height=height)

    def moving(
        self,
        frames: Callable[[], Iterable[NDArray[np.uint8]]],
        correct: FaceCorrector | None = None,
        max_gap: int = 3,
        in_place: bool = False,
        fps: float = 12,
    ) -> LandmarkRecord:
        """Track the face in a video, and return its record. :func:`faceloom.landmarks.extract.extract` chooses the face.

        Args:
            frames: A function that returns all frames from the first on, uint8 RGB ``[H, W, 3]``. It is called a second
                time for SMIRK, so that no frame has to be kept in memory.
            correct: Chooses the face of each frame, in place of a search of the whole frame.
            max_gap: Gaps of up to this many frames without a face are filled. Longer ones stay NaN.
            in_place: Skip the detector while the face stays where it was last detected.
            fps: The rate of the frames.
        """
        record = extract(frames(), self.landmarker, self.canonical, in_place, correct, fps)
        return self._add_smirk_parameters(interpolate_missing(record, max_gap), frames)

    def _add_smirk_parameters(
        self, record: LandmarkRecord, frames: Callable[[], Iterable[NDArray[np.uint8]]], *, averaged: bool = False
    ) -> LandmarkRecord:
        """Return the record with SMIRK's parameters added, or unchanged if the backend is not SMIRK.

        With ``averaged``, large faces are downscaled by averaging before SMIRK's crop is sampled.
        """
        if self._encoder is None:
            return record
        return replace(record, smirk=self._encoder.encode(frames(), record.points, record.found, averaged=averaged))

    def close(self) -> None:
        """Free the landmarker."""
        self.landmarker.close()

    def __enter__(self) -> "FaceReader":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
