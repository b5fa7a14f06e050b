"""Single-character footage (SkyReels-A1 §5.1): who the main character is, who else is in the picture, and for how long."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import cached_property

import numpy as np
from pydantic import Field

from faceloom.config import Section
from faceloom.curation._frames.spans import runs_of
from faceloom.landmarks.landmarker import Box, Face


class CharacterConfig(Section):
    """When footage shows one character, large enough and for long enough."""

    each: bool = Field(False, exclude_if=lambda each: not each)
    """Whether each person in the picture is followed, and gets a crop without the others. Windows are then chosen as with
    ``window.tile``."""
    max_people: float = Field(9.0, ge=1, exclude_if=lambda most: most == 9)
    """With ``each`` or ``window.tile``: a shot with more characters at once is a crowd, and is not looked at further."""
    rejoin: bool = Field(False, exclude_if=lambda wanted: not wanted)
    """With ``each`` or ``window.tile``: whether somebody who is lost in a pan, a turn or behind something keeps their lane.
    Finding them at another place is then no cut."""
    own_panel: bool = Field(False, exclude_if=lambda wanted: not wanted)
    """With ``each`` or ``window.tile``: whether overlays, other people and faults of the picture count only within a
    person's own panel of a split screen."""
    silhouettes: bool = Field(False, exclude_if=lambda wanted: not wanted)
    """With ``each`` or ``window.tile``: whether crops also leave out people who show no face, where they can."""
    max_silhouette_share: float | None = Field(None, ge=0, le=1, exclude_if=lambda share: share is None)
    """With ``silhouettes``: the largest share of a crop that the boxes around other people may cover."""
    max_passer_share: float | None = Field(None, ge=0, le=1, exclude_if=lambda share: share is None)
    """With ``each`` or ``window.tile``: the largest share of a crop that people who walk past may cross. With a limit, every
    frame is searched for them, and crops leave them out where they can."""
    min_face_px: float = 64.0
    """Minimum median height of the face from forehead to chin, in source px."""
    min_face_window_share: float = 0.15
    """Minimum height of the face as a share of the smallest crop that ``crop.max_upscale`` allows. A full-body shot passes if
    its face is large enough in that crop. With ``each`` or ``window.tile``, no crop is wider than this allows."""
    max_face_frame_share: float = 0.85
    """Largest share of the frame's height that the face may fill; with ``each`` or ``window.tile``, of the crop's."""
    second_face_area: float = 0.15
    """A second face counts as a second character from this share of the main face's area."""
    second_face_frame_share: float = 0.005
    """A second face also counts as a second character from this share of the frame's area."""
    max_contested_share: float = 0.05
    """Largest share of census frames in which a second character is tolerated. If there are more, the parts that show it are
    cut out. With ``each``, as in a build, crops leave the others out instead, and the rule ``second_face`` never fires."""
    max_contested_run: int = 2
    """Longest run of census frames in which a second character is tolerated. If there is a longer one, the parts that show it
    are cut out."""
    min_found_share: float = 0.95
    """Minimum share of a window's frames in which the face must be tracked."""
    max_gap: int = Field(3, ge=0)
    """Longest run of analysed frames without the face inside a window. Their landmarks are interpolated, and the frames are
    flagged."""


@dataclass(frozen=True)
class Cast:
    """Who is in the census frames at ``times_s[N]``: for each frame, the main character's face or None, and all other faces.

    ``tracks`` holds the other faces again, linked over the frames: one dictionary per person, from census frame to face.
    """

    times_s: np.ndarray
    main: list[Face | None]
    others: list[list[Face]]
    tracks: list[dict[int, Face]] = field(default_factory=list)

    def at(self, time_s: float) -> Face | None:
        """The main face in the census frame at exactly ``time_s``; None if there is no such frame or face."""
        frame = int(np.searchsorted(self.times_s, time_s))
        return self.main[frame] if frame < len(self.main) and self.times_s[frame] == time_s else None

    def expected(self, time_s: float) -> Box | None:
        """Where the main face should be at ``time_s``, interpolated between census frames that show it; None if none does."""
        times_s, boxes = self._seen
        if not len(times_s):
            return None
        at = int(np.searchsorted(times_s, time_s))
        before = max(0, at - 1)
        after = min(at, len(times_s) - 1)
        start = times_s[before]
        end = times_s[after]
        share = float(np.clip((time_s - start) / (end - start), 0, 1)) if end > start else 0.0
        return Box(*((1 - share) * boxes[before] + share * boxes[after]).tolist())

    @cached_property
    def _seen(self) -> tuple[np.ndarray, np.ndarray]:
        """The times ``[K]`` of the census frames that show the main face, and its boxes ``[K, 4]``."""
        seen = [i for i, face in enumerate(self.main) if face is not None]
        boxes = [(face.box.x0, face.box.y0, face.box.x1, face.box.y1) for face in self.main if face is not None]
        return self.times_s[seen], np.array(boxes, np.float64).reshape(-1, 4)


def find_cast(times_s: np.ndarray, faces: Sequence[Sequence[Face]]) -> Cast:
    """Link faces over the census frames into tracks, and choose the main one: that with the largest sum of area times score.

    ``faces[N]`` are the verified faces of the frames at ``times_s[N]``. Linking is greedy, takes the best overlap first, and
    bridges one missed census frame. A main character who leaves and returns stays the main one. A track that never coexists
    with the main one joins it; the checks for shots and continuity must find out whether it is the same person.
    """
    ranked = sorted(_link_face_tracks(faces), key=lambda t: -sum(f.box.area * f.score for f in t.values()))
    return _assign_roles(times_s, faces, ranked, lambda track, main: any(frame in main for frame in track))


def _assign_roles(
    times_s: np.ndarray,
    faces: Sequence[Sequence[Face]],
    ranked: Sequence[dict[int, Face]],
    clash: Callable[[Collection[int], Collection[int]], bool],
) -> Cast:
    """Each track in turn joins the main one, unless their frames ``clash``. This follows it through cuts and absences."""
    main: dict[int, Face] = {}
    rest = []
    for track in ranked:
        if main and clash(track, main):
            rest.append(track)
        else:
            main |= track
    others = [[face for face in present if face is not main.get(i)] for i, present in enumerate(faces)]
    return Cast(np.asarray(times_s, np.float64), [main.get(i) for i in range(len(faces))], others, rest)


def _link_face_tracks(faces: Sequence[Sequence[Face]]) -> list[dict[int, Face]]:
    """The tracks of ``faces[N]``, each from census frame to face, in the order of their first frames."""
    tracks: list[dict[int, Face]] = []
    for frame, present in enumerate(faces):
        open_tracks = [(track, track[last]) for track in tracks if frame - (last := next(reversed(track))) <= 2]
        pairs = [
            (before.box.iou(face.box), -i, track, face)
            for track, before in open_tracks
            for i, face in enumerate(present)
            if before.box.continues(face.box)
        ]
        taken: set[int] = set()
        for _, _, track, face in sorted(pairs, key=lambda pair: pair[:2], reverse=True):
            if frame not in track and id(face) not in taken:
                track[frame] = face
                taken.add(id(face))
        tracks.extend({frame: face} for face in present if id(face) not in taken)
    return tracks


def contested(cast: Cast, frame_area: float, config: CharacterConfig) -> np.ndarray:
    """For each census frame, whether a second face is large enough to be a second character; bool ``[N]``."""
    result = np.zeros(len(cast.main), bool)
    for i, (main, others) in enumerate(zip(cast.main, cast.others, strict=True)):
        limit = config.second_face_frame_share * frame_area
        if main is not None:
            limit = min(limit, config.second_face_area * main.box.area)
        result[i] = any(face.box.area >= limit for face in others)
    return result


def tolerated(contest: np.ndarray, config: CharacterConfig) -> bool:
    """Whether contested frames are so few and brief that they only show a passer-by."""
    runs = [stop - start for start, stop in runs_of(contest)]
    return float(contest.mean()) <= config.max_contested_share and max(runs, default=0) <= config.max_contested_run


def clear_frames(times_s: np.ndarray, cast: Cast, contest: np.ndarray) -> np.ndarray:
    """Which of the frames at ``times_s[T]`` lie between two uncontested census frames; bool ``[T]``.

    A census frame next to a contested one counts as contested, too: a person who enters is often missed at first, half turned
    or half in the picture.
    """
    contest = contest | np.append(contest[1:], False) | np.append(False, contest[:-1])
    after = np.clip(np.searchsorted(cast.times_s, times_s, side="left"), 0, len(contest) - 1)
    before = np.clip(np.searchsorted(cast.times_s, times_s, side="right") - 1, 0, len(contest) - 1)
    return np.asarray(~(contest[before] | contest[after]))


def face_height_px(points: np.ndarray, width: int, height: int) -> np.ndarray:
    """Distance from forehead (10) to chin (152) in source px, for ``points[..., 478, 3]`` normalised to the source frame."""
    span = (points[..., 10, :2] - points[..., 152, :2]) * np.array([width, height])
    return np.asarray(np.linalg.norm(span, axis=-1))
