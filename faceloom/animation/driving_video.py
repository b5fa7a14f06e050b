"""Turn a driving video into landmark drawings for the portrait, one for each frame that the model generates.

:func:`read_driving_video` tracks the face, :func:`drive` retargets its motion to the portrait, and :class:`Drawings`
draws the resulting landmarks on the canvas.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain, repeat
from pathlib import Path
from typing import Literal, overload

import numpy as np
from numpy.typing import NDArray

from faceloom.animation.portrait import Portrait
from faceloom.curation.analysis.driving_face import DrivingFaceSelector
from faceloom.errors import UserError
from faceloom.landmarks.backend import Backend
from faceloom.landmarks.drawing import draw, draw_clip
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.geometry import iter_frame_chunks
from faceloom.landmarks.record import LandmarkRecord
from faceloom.landmarks.retargeting.travel import add_head_translation, forward_fill_indices
from faceloom.landmarks.smirk.backend import carry_robustly
from faceloom.landmarks.topology import EYES
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.storage.location import AnyPath, location
from faceloom.video.files.given_files import name_file_in_errors
from faceloom.video.frame_reader import FrameReader
from faceloom.video.frame_times import sample_indices
from faceloom.video.probe import Probe, probe

Motion = Literal["relative", "self"]
"""How the motion is transferred.

With ``relative``, the portrait takes on the expression of the driving video. Its head turns as in the driving video,
starting from its own rotation, and keeps its own position and size unless the model was trained with a moving head.
With ``self``, the landmarks of the driving video are used where they are, which suits a portrait that is one of its
frames.
"""

_ASPECT_TOLERANCE = 0.01
"""The largest relative difference between two aspect ratios that count as equal."""


@dataclass(frozen=True, eq=False)
class DrivingVideo:
    """A driving video that is sampled to T frames, with the face's landmarks. Pixels are decoded again whenever they
    are needed.

    Attributes:
        probed: The file's frame size and frame times.
        fps: The rate at which the frames were sampled.
    """

    path: Path
    probed: Probe
    frame_indices: NDArray[np.int64]
    """The indices of the sampled frames in the file, ``[T]``."""
    fps: int
    record: LandmarkRecord
    """The landmarks in the T frames. Gaps of up to three frames are filled, and in longer ones the landmarks are NaN."""
    note: str | None = None
    """A note for the user on whose face is tracked, if the video shows several people."""
    cut_notes: Sequence[str] = ()
    """A note for the user on where the video has cuts or jumps. It is empty if there are none."""

    def __len__(self) -> int:
        return len(self.frame_indices)

    @property
    def start_s(self) -> float:
        """The presentation time of the file's first frame, in seconds."""
        return float(self.probed.pts_s[0])

    def frames(self) -> Iterator[NDArray[np.uint8]]:
        """Decode and yield the sampled frames, uint8 RGB ``[H, W, 3]``."""
        return FrameReader(self.probed).frames(self.frame_indices)


class Drawings(Sequence[NDArray[np.uint8]]):
    """A lazy sequence of landmark drawings that acts like a uint8 array ``[T, 480, 720, 3]``, but stores only the points.

    Args:
        points_px: The landmarks in px of the canvas, float32 ``[T, 478, 2]``.
        style: A drawing style of :mod:`faceloom.landmarks.drawing`.
    """

    def __init__(self, points_px: NDArray[np.float32], style: str) -> None:
        self._points_px = points_px
        self._style = style

    def __len__(self) -> int:
        return len(self._points_px)

    @overload  # type: ignore[override] # a slice is one array
    def __getitem__(self, index: int) -> NDArray[np.uint8]: ...
    @overload
    def __getitem__(self, index: slice) -> NDArray[np.uint8]: ...
    def __getitem__(self, index: int | slice) -> NDArray[np.uint8]:
        if isinstance(index, slice):
            return draw_clip(self._points_px[index], HEIGHT, WIDTH, self._style)
        return draw(self._points_px[index], HEIGHT, WIDTH, self._style)


def read_driving_video(
    path: AnyPath, fps: int, reader: FaceReader, report: Callable[[int, int], None] = lambda _done, _of: None
) -> DrivingVideo:
    """Sample a driving video at ``fps`` frames per second, and track the face in it.

    Args:
        report: A progress callback. It receives the number of frames searched so far, and the total number.

    Raises:
        UserError: If the video cannot be decoded or shows no face. The message names the file and the remedy.
    """
    path = location(path)
    with name_file_in_errors(path, "driving"):
        video_info = probe(str(path))
        frame_indices = sample_indices(video_info.pts_s, fps)

        # ``iter_frames`` is called once per pass. The first pass counts its frames from 0, and the second continues
        # from the number of frames.
        progress_offsets = chain([0], repeat(len(frame_indices)))

        def iter_frames() -> Iterator[NDArray[np.uint8]]:
            # The first pass chooses the person and the second tracks their face, so each counts as half of the
            # progress.
            for num_decoded, frame in enumerate(FrameReader(video_info).frames(frame_indices), next(progress_offsets)):
                if num_decoded % 2 == 0:
                    report(num_decoded // 2, len(frame_indices))
                yield frame

        # Creating the selector runs the first pass. In each scene, it chooses the face that is largest for longest.
        face_selector = DrivingFaceSelector(iter_frames, fps, reader)
        record = face_selector.read()
    note = next(iter(face_selector.describe_people(path)), None)
    return DrivingVideo(path, video_info, frame_indices, fps, record, note, face_selector.describe_cuts(path, record))


def drive(
    portrait: Portrait,
    driving: DrivingVideo,
    backend: Backend,
    motion: Motion,
    inertia: float = 0.0,
    robust_pupils: bool = False,
    travels: bool = False,
) -> tuple[NDArray[np.float32], int]:
    """Transfer the motion of the driving video to the portrait's landmarks.

    Frames without a face repeat the last landmarks before the gap, or at the start of the video the first ones after it.

    Args:
        inertia: How much the rotation of SMIRK's head is smoothed (see
            :meth:`faceloom.landmarks.smirk.motion.SmirkMotion.steadied`).
        robust_pupils: With SMIRK, move each pupil to the position that it has within its eye in the driving video, as
            SkyReels-A1's inference does (see :func:`faceloom.landmarks.smirk.backend.carry_robustly`).
        travels: With ``relative`` motion, also transfer the head's changes of position and size.

    Returns:
        The landmarks in px of the canvas, float32 ``[T, 478, 2]``, and the number of frames without a face.

    Raises:
        UserError: If ``motion`` is ``self`` and the portrait does not have the aspect ratio of the driving video.
    """
    record = driving.record
    has_face = np.asarray(np.isfinite(record.points).all(axis=(1, 2)))

    # ``record.smirk`` holds the parameters of the fitted head model, and is None with the MediaPipe backend.
    if record.smirk is not None and inertia:
        record = replace(record, smirk=record.smirk.steadied(has_face, inertia))

    # ``own`` returns the driving face's landmarks where they are. ``onto`` returns the portrait's landmarks with the
    # driving expression and head turns, but at the portrait's position and size. Both are normalised to the image.
    if motion == "self":
        _check_same_aspect_ratio(portrait, driving)
        points = backend.own(record)
    else:
        points = backend.onto(record, portrait.record)

    # Map each frame to the frame with a face that stands in for it, and convert to canvas px in chunks, which keeps the
    # intermediate arrays small.
    source_indices = forward_fill_indices(has_face)
    points_px = np.empty_like(points)
    for chunk in iter_frame_chunks(len(points)):
        points_px[chunk] = portrait.in_canvas(points[source_indices[chunk]])

    # This modifies ``points_px`` in place. ``face_bounds`` is the part of the canvas within which the face may move.
    if travels and motion == "relative":
        add_head_translation(points_px, record, source_indices, backend, portrait.face_bounds)
    if record.smirk is not None and robust_pupils:
        _place_pupils(points_px, record, source_indices)
    return points_px, int((~has_face).sum())


def _place_pupils(points_px: NDArray[np.float32], record: LandmarkRecord, source_indices: NDArray[np.intp]) -> None:
    """Move each pupil in ``points_px`` to the position that it has within its eye in the driving video.

    Args:
        points_px: The retargeted landmarks, ``[T, 478, 2]``. They are modified in place.
        record: The landmarks of the driving video.
        source_indices: The frame of ``record`` that drives each frame of ``points_px``, ``[T]``.
    """
    frame_size = np.array([record.width, record.height])
    for target_px, source_index in zip(points_px, source_indices, strict=True):
        source_px = record.points[source_index, :, :2] * frame_size
        for eye in EYES:
            pupil = eye.iris[0]  # The first landmark of the iris is its centre.
            contour = list(eye.contour)
            pupil_px = carry_robustly(source_px[pupil], source_px[contour], target_px[contour])
            if np.isfinite(pupil_px).all():
                target_px[pupil] = pupil_px


def _check_same_aspect_ratio(portrait: Portrait, driving: DrivingVideo) -> None:
    """Raise :class:`UserError` if the portrait and the driving video have different aspect ratios."""
    portrait_record = portrait.record
    driving_record = driving.record
    if (
        abs(portrait_record.width / portrait_record.height * driving_record.height / driving_record.width - 1)
        > _ASPECT_TOLERANCE
    ):
        raise UserError(
            f"{driving.path} has frames of {driving_record.width}x{driving_record.height} px, but the portrait has "
            f"{portrait_record.width}x{portrait_record.height} px: motion=self is only for a portrait that is a frame "
            "of the driving video; for any other, use --set motion=relative"
        )
