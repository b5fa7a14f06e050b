"""Who drives a portrait in a video that may have cuts, covered faces and other people, and what the user should know."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from itertools import pairwise
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation._analyse.shots import find_shots
from faceloom.curation._quality.quality import picture_change, thumbnail
from faceloom.curation._shots.shots import ShotConfig
from faceloom.curation.character._character import Cast, _assign_roles
from faceloom.curation.character._continuity import ContinuityConfig, at_breaks, leaps, view
from faceloom.curation.character._faces import CensusConfig, FaceFinder
from faceloom.curation.character._rejoining import group_faces_by_person
from faceloom.landmarks.angles import geodesic_deg
from faceloom.landmarks.extract import faces_of
from faceloom.landmarks.face_reader import FaceReader
from faceloom.landmarks.geometry import metric_landmarks
from faceloom.landmarks.landmarker import Box, Face, landmark_box, landmarker_file
from faceloom.landmarks.mediapipe_backend import _measure_centred_faces
from faceloom.landmarks.record import LandmarkRecord

_CENSUS = CensusConfig(tiles=4)  # tiles need no further model
_SAME_CUT_S = 1.0
_LEAST_LEVELS = 25
"""How much some part of the picture changes at a cut. The hue of black clothes may flip although nothing is seen."""
_TOLD_CUTS = 5
_TURNED_DEG = 20


def open_face_finder() -> closing[FaceFinder]:
    """Curation's census, for a ``with`` statement."""
    return closing(FaceFinder(landmarker_file("finding faces"), _CENSUS))


class DrivingFaceSelector:
    """Chooses a person in a first pass over ``frames()`` (uint8 RGB) at ``fps``, and reads them in a second.

    In each scene, it is the one who begins in the ``place``, or else the face that is largest for longest.
    """

    def __init__(
        self, frames: Callable[[], Iterable[np.ndarray]], fps: float, reader: FaceReader, place: Box | None = None
    ) -> None:
        self._frames = frames
        self._fps = fps
        self._reader = reader
        self._place = place
        self._views: list[np.ndarray] = []
        self._changes: list[float] = []
        self.looks: dict[int, list[Face]] = {}
        """All faces of some frames, by frame number."""
        self._cuts = [start for start, _ in find_shots(self._watch(), fps, ShotConfig())[1:]]
        self._starts = [0, *_find_scenes(self.looks, self._lasting(self._cuts))]
        self._casts = [
            _choose_driver({at: faces for at, faces in self.looks.items() if start <= at < stop}, fps, place)
            for start, stop in pairwise([*self._starts, len(self._views)])
        ]

    def read(self, max_gap: int = 3, in_place: bool = False) -> LandmarkRecord:
        """The chosen face, with gaps of up to ``max_gap`` frames filled. Raises :class:`UserError` if there is none."""
        return self._reader.moving(self._frames, self._correct, max_gap, in_place)

    def _correct(self, number: int, frame: np.ndarray, followed: Face | None) -> Face | None:
        """The driver's face in frame ``number``, given the face that was ``followed`` from the frames before."""
        cast = self._casts[bisect_right(self._starts, number) - 1]
        landmarker = self._reader.landmarker
        expected = cast.expected(time_s := number / self._fps)
        if expected is None or not cast.tracks:
            face = followed or next(iter(faces_of(frame, landmarker)), None)
            return face or (landmarker.follow(frame, expected) if expected else None)
        look = int(np.searchsorted(cast.times_s, time_s))
        others = [face.box for faces in cast.others[max(0, look - 1) : look + 1] for face in faces]

        def admit(face: Face | None) -> Face | None:
            if face is None or any(
                face.box.continues(box) and face.box.iou(box) > face.box.iou(expected) for box in others
            ):
                return None
            return face if cast.at(time_s) is None or face.box.continues(expected) else None

        return admit(followed) or admit(landmarker.follow(frame, expected))

    def describe(self, path: Path, motion: LandmarkRecord, portrait: LandmarkRecord) -> list[str]:
        """All notes on the video at ``path``."""
        start = describe_start_pose(path, motion, portrait, self._fps, self._reader)
        return [*self.describe_people(path), *self.describe_cuts(path, motion), *start]

    def describe_people(self, path: Path, role: str = "the portrait moves like") -> list[str]:
        """A note on who drives, if there is a choice."""
        for start, cast in zip(self._starts, self._casts, strict=True):
            shared = [(main, others) for main, others in zip(cast.main, cast.others, strict=True) if main and others]
            if len(shared) >= min(2, len(cast.main)) > 0:  # one look may take a hand for a face
                main, others = sorted(shared, key=lambda look: len(look[1]))[len(shared) // 2]
                left = sum(other.box.centre < main.box.centre for other in others)
                place = "on the left" if not left else "on the right" if left == len(others) else "in the middle"
                since = f" from {start / self._fps:.1f} s" if start else ""
                return [f"{path} shows {len(others) + 1} people{since}; {role} the one {place}"]
        return []

    def describe_cuts(self, path: Path, record: LandmarkRecord) -> list[str]:
        """A note on where the picture is cut, or the face of ``record`` does not continue."""
        canonical = self._reader._canonical
        config = ContinuityConfig()
        rigid = metric_landmarks(record.points, record.width, record.height, canonical, only=canonical.basis).points
        leapt = leaps(record, rigid, np.arange(rigid.shape[1]), config)
        breaks = np.flatnonzero(at_breaks(leapt, np.array(self._changes), np.stack(self._views), self._cuts, config))
        seen = np.flatnonzero(record.found).tolist()
        boxes = {at: landmark_box(record.points[at], record.width, record.height) for at in seen}
        moves = [after for before, after in pairwise(seen) if not boxes[after].continues(boxes[before])]
        cuts = [at for at in self._lasting([*self._cuts, *breaks.tolist(), *moves]) if seen[0] < at <= seen[-1]]
        if not cuts:
            return []
        times = ", ".join(f"{at / self._fps:.1f} s" for at in cuts[:_TOLD_CUTS])
        more = f" and {len(cuts) - _TOLD_CUTS} more" if len(cuts) > _TOLD_CUTS else ""
        return [
            f"{path} has a cut or jump at {times}{more}; the portrait may jump or change shape there, so use one shot"
        ]

    def _watch(self) -> Iterator[np.ndarray]:
        before = None
        with open_face_finder() as finder:
            for number, frame in enumerate(self._frames()):
                if number % max(1, round(self._fps / _CENSUS.fps)) == 0:
                    faces = self.looks[number] = finder.census(frame)
                    # The census misses a far face.
                    known = finder.follow(frame, self._place) if self._place else None
                    if known and not any(known.box.continues(face.box) for face in faces):
                        faces.append(known)
                small = thumbnail(frame)
                grey = cv2.cvtColor(small, cv2.COLOR_RGB2GRAY).astype(np.float32)
                self._changes.append(0.0 if before is None else picture_change(before, grey))
                self._views.append(view(before := grey))
                yield small

    def _lasting(self, cuts: Sequence[int]) -> list[int]:
        """The first of each group of close ``cuts``, unless the picture then comes back, as after a flash or cover."""
        ordered = np.unique(cuts)
        lasting = []
        for group in np.split(ordered, np.flatnonzero(np.diff(ordered) > _SAME_CUT_S * self._fps) + 1) if cuts else ():
            changes = [cv2.norm(self._views[group[0] - 1], self._views[at], cv2.NORM_L1) for at in group]
            peak = cv2.norm(self._views[group[0] - 1], self._views[group[-1]], cv2.NORM_INF)
            if changes[-1] > max(changes) / 2 and peak >= _LEAST_LEVELS:
                lasting.append(int(group[0]))
        return lasting


def describe_start_pose(
    path: Path, motion: LandmarkRecord, portrait: LandmarkRecord, fps: float, reader: FaceReader
) -> list[str]:
    """A note if a later frame has a pose much nearer to the portrait's, because all turns count from the first frame."""
    poses, own = (_measure_centred_faces(each, reader._canonical)[0].pose for each in (motion, portrait))
    seen = np.flatnonzero(motion.found)
    apart = geodesic_deg(poses[seen], np.repeat(own, len(seen), axis=0))
    if apart[0] - apart.min() < _TURNED_DEG:
        return []
    near = seen[np.argmax(apart < apart.min() + _TURNED_DEG / 4)]
    return [
        f"{path} begins with the head turned {apart[0]:.0f}° from the portrait's pose, so all turns are off by that much; "
        f"start it at {near / fps:.1f} s"
    ]


def _find_scenes(looks: dict[int, list[Face]], cuts: Sequence[int]) -> Iterator[int]:
    """The ``cuts`` across which nobody stays in place. At the others, something may only have covered one person."""
    numbers = list(looks)
    for cut in cuts:
        at = bisect_right(numbers, cut - 1)
        if at < len(numbers):
            before, after = looks[numbers[at - 1]], looks[numbers[at]]
            if not any(one.box.iou(other.box) > 0.5 for one in before for other in after):
                yield cut


def _choose_driver(looks: dict[int, list[Face]], fps: float, place: Box | None) -> Cast:
    """Others drive only if they come wholly before or after the driver."""

    def rank(person: dict[int, Face]) -> tuple[bool, float]:
        placed = place is not None and person[min(person)].box.continues(place)
        return not placed, -sum(face.box.area for face in person.values())

    faces = [*looks.values()]
    ranked = sorted(group_faces_by_person(faces), key=rank)
    return _assign_roles(np.array([*looks]) / fps, faces, ranked, lambda a, b: min(a) <= max(b) and min(b) <= max(a))
