"""Find the main person of a shot, who else is visible, and for how long (SkyReels-A1 §5.1: single-character footage).

A census frame is *contested* if it shows a second character.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import cached_property

import numpy as np

from faceloom.curation.character.config import CharacterConfig
from faceloom.landmarks.landmarker import Box, Face
from faceloom.landmarks.runs import find_runs
from faceloom.landmarks.topology import CHIN, FOREHEAD


@dataclass(frozen=True)
class Cast:
    """The faces in the census frames, divided into the main character's and all others.

    Attributes:
        times_s: The times of the census frames, ``[N]``.
        main: For each frame, the main character's face, or None if it was not found.
        others: For each frame, all other faces.
        tracks: The other faces again, linked across frames. Each dictionary belongs to one person, and maps the index
            of a census frame to the face.
    """

    times_s: np.ndarray
    main: list[Face | None]
    others: list[list[Face]]
    tracks: list[dict[int, Face]] = field(default_factory=list)

    def at(self, time_s: float) -> Face | None:
        """Return the main face in the census frame at exactly ``time_s``, or None if there is no such frame or face."""
        frame = int(np.searchsorted(self.times_s, time_s))
        return self.main[frame] if frame < len(self.main) and self.times_s[frame] == time_s else None

    def expected(self, time_s: float) -> Box | None:
        """Estimate the box of the main face at ``time_s`` by interpolating between the census frames that show it.

        Before the first and after the last of these frames, the nearest box is used. Returns None if no frame shows the
        face.
        """
        times_s, boxes = self._main_detections
        if not len(times_s):
            return None
        index = int(np.searchsorted(times_s, time_s))
        before = max(0, index - 1)
        after = min(index, len(times_s) - 1)
        start_s = times_s[before]
        end_s = times_s[after]
        weight = float(np.clip((time_s - start_s) / (end_s - start_s), 0, 1)) if end_s > start_s else 0.0
        return Box(*((1 - weight) * boxes[before] + weight * boxes[after]).tolist())

    @cached_property
    def _main_detections(self) -> tuple[np.ndarray, np.ndarray]:
        """The times ``[K]`` of the census frames that show the main face, and its boxes ``[K, 4]`` in these frames."""
        indices = [i for i, face in enumerate(self.main) if face is not None]
        boxes = [(face.box.x0, face.box.y0, face.box.x1, face.box.y1) for face in self.main if face is not None]
        return self.times_s[indices], np.array(boxes, np.float64).reshape(-1, 4)


def find_cast(times_s: np.ndarray, faces: Sequence[Sequence[Face]]) -> Cast:
    """Link the faces of the census frames into tracks, and choose the main character.

    The main track is the one with the largest sum of box area times detection score. Linking is greedy, takes the best
    overlap first, and bridges one missed census frame.

    A track that never shares a frame with the main track is merged into it, so a main character who leaves and returns
    remains the main one. The later checks for cuts and continuity must find out whether that is really the same person.

    Args:
        times_s: The times of the census frames, ``[N]``.
        faces: The verified faces of each census frame.
    """
    ranked_tracks = sorted(
        link_face_tracks(faces), key=lambda track: -sum(face.box.area * face.score for face in track.values())
    )
    return assign_roles(times_s, faces, ranked_tracks, lambda track, main: any(frame in main for frame in track))


def assign_roles(
    times_s: np.ndarray,
    faces: Sequence[Sequence[Face]],
    ranked_tracks: Sequence[dict[int, Face]],
    conflicts: Callable[[Collection[int], Collection[int]], bool],
) -> Cast:
    """Build a cast by merging each track into the main track unless the two conflict.

    Merging lets the main track continue through cuts and absences.

    Args:
        times_s: The times of the census frames, ``[N]``.
        faces: All faces of each census frame.
        ranked_tracks: The tracks, with the main one first. Each maps the index of a census frame to a face.
        conflicts: Takes the frame indices of a track and of the main track so far, and returns whether they must stay
            apart.
    """
    main: dict[int, Face] = {}
    other_tracks = []
    for track in ranked_tracks:
        if main and conflicts(track, main):
            other_tracks.append(track)
        else:
            main |= track
    others = [[face for face in frame_faces if face is not main.get(i)] for i, frame_faces in enumerate(faces)]
    return Cast(np.asarray(times_s, np.float64), [main.get(i) for i in range(len(faces))], others, other_tracks)


def link_face_tracks(faces: Sequence[Sequence[Face]]) -> list[dict[int, Face]]:
    """Link the faces of consecutive census frames into tracks, greedily and by the overlap of their boxes.

    Returns:
        The tracks in the order of their first frames. Each maps the index of a census frame to a face.
    """
    tracks: list[dict[int, Face]] = []
    for frame, frame_faces in enumerate(faces):
        # A track can be continued if it has missed at most one frame.
        open_tracks = [
            (track, track[last_frame]) for track in tracks if frame - (last_frame := next(reversed(track))) <= 2
        ]

        # ``continues`` accepts boxes that overlap enough, or that are close and of similar size. The index is negated
        # so that, in the descending sort, the earlier face wins a tie.
        matches = [
            (last_face.box.iou(face.box), -i, track, face)
            for track, last_face in open_tracks
            for i, face in enumerate(frame_faces)
            if last_face.box.continues(face.box)
        ]
        linked_ids: set[int] = set()
        for _, _, track, face in sorted(matches, key=lambda match: match[:2], reverse=True):
            if frame not in track and id(face) not in linked_ids:
                track[frame] = face
                linked_ids.add(id(face))
        tracks.extend({frame: face} for face in frame_faces if id(face) not in linked_ids)
    return tracks


def find_contested_frames(cast: Cast, frame_area: float, config: CharacterConfig) -> np.ndarray:
    """Return for each census frame whether another face is large enough to be a second character, as bool ``[N]``.

    Args:
        frame_area: The area of a frame in px².
    """
    is_contested = np.zeros(len(cast.main), bool)
    for i, (main, others) in enumerate(zip(cast.main, cast.others, strict=True)):
        min_area = config.second_face_frame_share * frame_area
        if main is not None:
            min_area = min(min_area, config.second_face_area * main.box.area)
        is_contested[i] = any(face.box.area >= min_area for face in others)
    return is_contested


def is_second_character_tolerated(contest: np.ndarray, config: CharacterConfig) -> bool:
    """Return whether a second character appears so rarely and briefly that it is only a passer-by.

    Args:
        contest: The result of :func:`find_contested_frames`, bool ``[N]``.
    """
    run_lengths = [stop - start for start, stop in find_runs(contest)]
    return (
        float(contest.mean()) <= config.max_contested_share and max(run_lengths, default=0) <= config.max_contested_run
    )


def clear_frames(times_s: np.ndarray, cast: Cast, contest: np.ndarray) -> np.ndarray:
    """Return for each of the frames at ``times_s`` whether it lies between two uncontested census frames, ``[T]``.

    A census frame next to a contested one counts as contested too. A person who enters is often missed at first,
    because they are half turned away or half outside the frame.

    Args:
        contest: The result of :func:`find_contested_frames`, bool ``[N]``.
    """
    contest = contest | np.append(contest[1:], False) | np.append(False, contest[:-1])
    after = np.clip(np.searchsorted(cast.times_s, times_s, side="left"), 0, len(contest) - 1)
    before = np.clip(np.searchsorted(cast.times_s, times_s, side="right") - 1, 0, len(contest) - 1)
    return np.asarray(~(contest[before] | contest[after]))


def face_height_px(points: np.ndarray, width: int, height: int) -> np.ndarray:
    """Return the distance from the top of the forehead to the bottom of the chin in source px.

    Args:
        points: Landmarks ``[..., 478, 3]``, normalised to a source frame of ``width`` × ``height`` px.
    """
    span = (points[..., FOREHEAD, :2] - points[..., CHIN, :2]) * np.array([width, height])
    return np.asarray(np.linalg.norm(span, axis=-1))
