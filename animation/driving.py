"""Turns a driving video into drawings of landmarks on the portrait, one for each frame of the result."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain, repeat
from pathlib import Path
from typing import Literal, overload

import numpy as np
from numpy.typing import NDArray

from faceloom.animation.portrait import Portrait
from faceloom.curation._analyse.driving import DrivingFaceSelector
from faceloom.curation.footage.given_files import naming
from faceloom.curation.footage.video import FrameReader, Probe, probe, sample_indices
from faceloom.errors import UserError
from faceloom.landmarks._travel import add_head_translation, forward_fill_indices
from faceloom.landmarks.backend import Backend
from faceloom.landmarks.drawing import draw, draw_clip
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.geometry import pieces
from faceloom.landmarks.record import LandmarkRecord
from faceloom.landmarks.smirk_backend import carry_robustly
from faceloom.landmarks.topology import EYES
from faceloom.shards.schema import HEIGHT, WIDTH
from faceloom.storage.location import AnyPath, location

Motion = Literal["relative", "self"]
"""``relative``: the portrait takes on the expression of the driving video. Its head turns as in the driving video, starting
from its own rotation, and keeps its own position and size. ``self``: the landmarks of the driving video are used where they
are, for a portrait that is one of its frames."""

_ASPECT_TOLERANCE = 0.01


@dataclass(frozen=True, eq=False)
class DrivingVideo:
    """A driving video: the frames that are used, and the face in them. Pixels are decoded again each time they are needed."""

    path: Path
    probed: Probe
    shown: NDArray[np.int64]
    """Numbers [T] of the used frames in the file."""
    fps: int
    record: LandmarkRecord
    """T frames. Gaps of up to three frames are filled; in longer ones, landmarks are NaN."""
    note: str | None = None
    """If the video shows several people: whom the record is about, for the user."""
    _cut_notes: Sequence[str] = ()

    def __len__(self) -> int:
        return len(self.shown)

    @property
    def start_s(self) -> float:
        """Time of the first frame on the file's own clock, in seconds."""
        return float(self.probed.pts_s[0])

    def frames(self) -> Iterator[NDArray[np.uint8]]:
        """Yield the T frames, uint8 RGB [H, W, 3]."""
        return FrameReader(self.probed).frames(self.shown)


class Drawings(Sequence[NDArray[np.uint8]]):
    """Landmarks drawn on the canvas on request: like uint8 [T, 480, 720, 3], but only the points are kept in memory.

    ``points_px`` is float32 [T, 478, 2], in px of the canvas.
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
    """Find the face in the video ``path``, sampled ``fps`` times per second.

    ``report`` is called with the number of frames searched so far and that of all frames. Raises :class:`UserError` that
    names the file and the remedy if the video cannot be decoded or shows no face.
    """
    path = location(path)
    with naming(path, "driving"):
        probed = probe(str(path))
        shown = sample_indices(probed.pts_s, fps)
        starts = chain([0], repeat(len(shown)))

        def frames() -> Iterator[NDArray[np.uint8]]:
            # Each of the two passes counts as half of the search.
            for done, frame in enumerate(FrameReader(probed).frames(shown), next(starts)):
                if done % 2 == 0:
                    report(done // 2, len(shown))
                yield frame

        casting = DrivingFaceSelector(frames, fps, reader)
        record = casting.read()
    note = next(iter(casting.describe_people(path)), None)
    return DrivingVideo(path, probed, shown, fps, record, note, casting.describe_cuts(path, record))


def drive(
    portrait: Portrait,
    driving: DrivingVideo,
    backend: Backend,
    motion: Motion,
    inertia: float = 0.0,
    robust_pupils: bool = False,
    travels: bool = False,
) -> tuple[NDArray[np.float32], int]:
    """Put the motion of the driving video on the portrait. Returns its landmarks, and how many frames hold still.

    The landmarks are float32 [T, 478, 2] in px of the canvas. In gaps that are too long to fill, a frame repeats the last
    landmarks before it, or at the beginning the first ones after it. ``inertia`` smooths the rotation of SMIRK's head
    (:meth:`faceloom.landmarks.smirk_motion.SmirkMotion.steadied`). ``robust_pupils`` places SMIRK's pupils with
    :func:`faceloom.landmarks.smirk_backend.carry_robustly`. If the head ``travels``, ``relative`` also transfers its changes
    of place and size. Raises :class:`UserError` if ``motion`` is ``self`` and the
    portrait does not have the aspect ratio of the driving video.
    """
    record = driving.record
    seen = np.asarray(np.isfinite(record.points).all(axis=(1, 2)))
    if record.smirk is not None and inertia:
        record = replace(record, smirk=record.smirk.steadied(seen, inertia))
    if motion == "self":
        _check_same_shape(portrait, driving)
        points = backend.own(record)
    else:
        points = backend.onto(record, portrait.record)
    shown = forward_fill_indices(seen)
    px = np.empty_like(points)
    for piece in pieces(len(points)):
        px[piece] = portrait.in_canvas(points[shown[piece]])
    if travels and motion == "relative":
        add_head_translation(px, record, shown, backend, portrait._face_bounds)
    if record.smirk is not None and robust_pupils:
        _place_pupils(px, record, shown)
    return px, int((~seen).sum())


def _place_pupils(points_px: NDArray[np.float32], record: LandmarkRecord, shown: NDArray[np.intp]) -> None:
    """Place the pupils among ``points_px`` [T, 478, 2] anew, where frame ``shown[t]`` of ``record`` has them in its eyes."""
    size = np.array([record.width, record.height])
    for own, frame in zip(points_px, shown, strict=True):
        seen = record.points[frame, :, :2] * size
        for eye in EYES:
            pupil = eye.iris[0]
            contour = list(eye.contour)
            placed = carry_robustly(seen[pupil], seen[contour], own[contour])
            if np.isfinite(placed).all():
                own[pupil] = placed


def _check_same_shape(portrait: Portrait, driving: DrivingVideo) -> None:
    own = portrait.record
    other = driving.record
    if abs(own.width / own.height * other.height / other.width - 1) > _ASPECT_TOLERANCE:
        raise UserError(
            f"{driving.path} has frames of {other.width}x{other.height} px, but the portrait has "
            f"{own.width}x{own.height} px: motion=self is only for a portrait that is a frame of the driving video; for "
            "any other, use --set motion=relative"
        )
