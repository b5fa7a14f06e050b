"""Reads faces in pictures and videos as records that a backend can use, and loads the models for that."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from faceloom.errors import UserError
from faceloom.landmarks.backend import Backend, BackendName
from faceloom.landmarks.block_means import block_means
from faceloom.landmarks.extract import _FaceCorrector, extract
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import Face, Landmarker, landmark_box, landmarker_file
from faceloom.landmarks.mediapipe_backend import MediaPipeBackend
from faceloom.landmarks.record import LandmarkRecord, from_region, interpolate_missing
from faceloom.storage.location import AnyPath

_FACE_PX = 200
"""Height of a face in the picture that the network for landmarks sees. Of a face twice as high, it would skip pixels."""


class FaceReader:
    """The models of a process that reads faces. Use it in a ``with`` statement, or :meth:`close` it.

    ``wanted_by`` is the command that errors name. ``folders`` may hold files that users supply. Raises
    :class:`faceloom.errors.UserError` if a model is missing and cannot be fetched.
    """

    def __init__(
        self, backend: BackendName, wanted_by: str, folders: Sequence[AnyPath] = (), _task_file: AnyPath | None = None
    ) -> None:
        task_file = _task_file or landmarker_file(wanted_by)
        self._canonical = read_geometry(task_file)
        self._encoder = None
        self.backend: Backend = MediaPipeBackend(self._canonical)
        if backend == "smirk":
            from faceloom.landmarks.smirk_backend import load_smirk

            smirk = load_smirk(f"{wanted_by} with SMIRK's landmarks", folders=folders)
            self.backend = smirk.backend
            self._encoder = smirk.encoder
        self.landmarker = Landmarker(task_file)

    def still(self, picture: NDArray[np.uint8]) -> LandmarkRecord:
        """The largest face in ``picture``, uint8 ``[H, W, 3]``, as a record of one frame.

        Raises :class:`faceloom.errors.UserError` if there is none. The message has no file name.
        """
        record = extract([picture], self.landmarker, self._canonical)
        box = landmark_box(record.points[0], record.width, record.height)
        block = int(max(box.width, box.height) / _FACE_PX)
        if block > 1:
            record = self._of_means(picture, block) or record
        return self._with_smirk(record, lambda: [picture], averaged=True)

    def _record_face(self, picture: NDArray[np.uint8], face: Face) -> LandmarkRecord:
        """Make the record of a ``face`` that another search has found in ``picture``."""
        record = extract([picture], self.landmarker, self._canonical, _correct=lambda *_: face)
        return self._with_smirk(record, lambda: [picture], averaged=True)

    def _of_means(self, picture: NDArray[np.uint8], block: int) -> LandmarkRecord | None:
        """The record of ``picture``, but found in its :func:`block_means`; None if they show no face."""
        height, width = picture.shape[:2]
        whole = (0, 0, width // block * block, height // block * block)
        means = block_means(picture[: whole[3], : whole[2]], block)
        try:
            record = extract([means], self.landmarker, self._canonical)
        except UserError:
            return None
        points = from_region(record.points, whole, width, height)
        return replace(record, points=points, width=width, height=height)

    def moving(
        self,
        frames: Callable[[], Iterable[NDArray[np.uint8]]],
        _correct: _FaceCorrector | None = None,
        _max_gap: int = 3,
        _in_place: bool = False,
    ) -> LandmarkRecord:
        """The face in a video, as a record; :func:`faceloom.landmarks.extract.extract` says which face.

        ``frames()`` returns all frames from the first on, uint8 ``[H, W, 3]``. It is called a second time for SMIRK, so
        that no frame has to be kept. Gaps of up to three frames are filled; longer ones are NaN.
        """
        record = interpolate_missing(extract(frames(), self.landmarker, self._canonical, _in_place, _correct), _max_gap)
        return self._with_smirk(record, frames)

    def _with_smirk(
        self, record: LandmarkRecord, frames: Callable[[], Iterable[NDArray[np.uint8]]], *, averaged: bool = False
    ) -> LandmarkRecord:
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
