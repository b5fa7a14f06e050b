"""Finds what an editor has laid over a shot: subtitles, captions, logos with letters, banners and the text of slides.

Print on clothes moves with the person, and a sign moves with the room. An overlay appears from one frame to the next, flies
into a room that stands still, or is pinned to the frame.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import cv2
import numpy as np
from pydantic import Field

from faceloom.config import Section
from faceloom.curation._frames.changes import FrameChanges, to_grey_levels
from faceloom.curation._frames.timed_boxes import TimedBox
from faceloom.curation._overlays.lettering import TrackedTextLine
from faceloom.curation._shots.edits import iter_excess_surprise
from faceloom.landmarks.landmarker import Box


class OverlayConfig(Section):
    """What an editor has laid over the picture. Crops leave it out; nothing is painted over."""

    find: bool = False
    """With ``character.each`` or ``window.tile``: whether shots are searched for captions, logos, banners, slides, inset
    pictures and blurred filler."""
    thorough: bool = Field(False, exclude_if=lambda wanted: not wanted)
    """With ``find``: whether two frames a second are searched, also for stickers and borders, and a fitted model tells
    captions from text in the scene."""
    probe: bool = Field(False, exclude_if=lambda wanted: not wanted)
    """With ``find`` and the measure ``company``, whose network it shares: whether each crop gets a last check for graphics
    and for the surround of an inset."""
    watermarks: bool = Field(False, exclude_if=lambda wanted: not wanted)
    """With ``find`` and ``thorough``: whether faces are searched for translucent lettering that stands still."""
    max_share: float = Field(0.0, ge=0, le=1)
    """Largest share of a crop that overlays may cover if no crop leaves them out. Signs and print on clothes do not count."""


_LEAST_APART_S, _MOST_APART_S = 1.0, 3.0  # between two looks. The second is for text that fades in.
_SETTLING_S = 0.25  # a caption may grow into its place
_POP, _POP_LEVELS = 0.7, 6.0  # excess and change of a cell in which something appears
_CUT = 0.3  # if this share of all cells does so, the whole picture has changed
_PICTURE_CELLS, _PICTURE_LEVELS = 6, 16.0  # the least of a pop that is no text
_RESTING_S = 0.4
_REST_LEVELS = 1.0
_PERSON = np.array([-1.2, -0.6, 1.2, 1000.0])  # where clothes are, beyond a face's box, in its widths and heights
_HANDS = np.array([-2.5, 0.8, 2.5, 1000.0])  # and where hands are
_STILL_LEVELS = 1.0  # the change of half of all cells, if the camera stands still
_SHOWN_S = 8.0  # how long a picture that pops up usually stays, at most
_SETTLED = 0.5  # overlap of a line with its place one look later
_CENTRED = 0.02  # of the frame's width
_CORNER = (0.28, 0.35)  # from the middle of the frame, as shares of its width and height
_MARGIN, _EMBLEM = 0.3, 2.5  # in heights of a line: for its outline and shadow, and for a picture beside it


class ShotOverlays(NamedTuple):
    """Those of a shot that are ``sure``, and those that are ``doubtful``, because they may be things in the room."""

    sure: list[TimedBox]
    doubtful: list[TimedBox]


def choose_text_search_frames(times_s: np.ndarray, changes: FrameChanges, faces: Sequence[Box]) -> list[int]:
    """Which of a shot's frames at ``times_s[T]`` to search: both ends, and after a pop or a flight beside the ``faces``."""
    changes = changes.between(times_s[0], times_s[-1])
    popped = _popped(changes) & _beside(changes, faces)
    empty = _beside(changes, [_grown(face, reach) for face in faces for reach in (_PERSON, _HANDS)])
    flying = (to_grey_levels(changes.change[:, empty]) >= _PICTURE_LEVELS).sum(axis=1) >= _PICTURE_CELLS
    landed = np.append(False, flying[:-1] & ~flying[1:]) & _is_still(changes)
    due_s = changes.times_s[(popped[:, :, 1:] & popped[:, :, :-1]).any(axis=(1, 2)) | landed] + _SETTLING_S
    first, last = np.minimum(
        times_s.searchsorted([times_s[0] + _SETTLING_S, times_s[-1] - _SETTLING_S]), len(times_s) - 1
    )
    looks = [int(first)]
    while True:
        last_s = times_s[looks[-1]]
        next_s = np.clip(due_s[due_s > last_s].min(initial=np.inf), last_s + _LEAST_APART_S, last_s + _MOST_APART_S)
        if next_s > times_s[last] - _LEAST_APART_S / 2:
            return [*looks, int(last)] if last > first else looks
        looks.append(int(times_s.searchsorted(next_s)))


def classify_overlays(
    lines: Sequence[TrackedTextLine], looks_s: np.ndarray, changes: FrameChanges, faces: Sequence[Sequence[Box]]
) -> ShotOverlays:
    """The overlays among the ``lines`` of a shot, and pictures that pop up. ``faces`` are those in each look."""
    events = _Events(changes, looks_s, faces)
    spans = {line: events.span(line) for line in lines}
    flying = {line for line in lines if events.flies(line)}
    # A title that was still slowing down in one look is a new line in the next.
    flying |= {
        line
        for other in flying
        for line in lines
        if line.first == other.last + 1 and line.box.iou(other.box) >= _SETTLED
    }
    changing = {line for line in lines if spans[line][2] or _is_subtitle(line, changes.size)}
    landed = [line for line in flying if line.certain and (_is_pinned(line) or line.ground != line.box)]
    changing |= {line for line in flying if any(_is_with(line, other) for other in landed)}
    boxes = np.array([(line.box.x0, line.box.y0, line.box.x1, line.box.y1) for line in lines]).reshape(-1, 4)
    grounds = np.array([(line.ground.x0, line.ground.x1) for line in lines]).reshape(-1, 2)
    known = np.array([line in changing for line in lines], bool)
    changing |= {line for line in lines if line.level and _in_row(line.box, boxes[known]).any()}
    known = np.array([line in changing for line in lines], bool)
    found = events.pictures()
    for line in lines:
        t0_s, t1_s, _ = spans[line]
        if line in changing:
            # The words between two looks may be longer than those that were seen.
            row = grounds[known & _in_row(line.box, boxes)]
            box = Box(float(row.min()), line.ground.y0, float(row.max()), line.ground.y1)
            found.sure.append(TimedBox(_with_margin(box, line), t0_s, t1_s))
            found.doubtful.append(TimedBox(_with_margin(box, line, 1, 1), t0_s, t1_s))  # its plate, or an emoji
        elif line in flying:  # or it is on a dark stage, where nothing else shows that the camera moves
            found.doubtful.append(TimedBox(_with_margin(line.ground, line), t0_s, t1_s))
        elif _is_pinned(line):
            drawn = line.level and (
                line.flat or _is_centred(line.box, changes.size) or _in_corner(line.box, changes.size)
            )
            sure = line.certain and (drawn or np.mean(np.logical_and(line.pinned, line.behind)) >= 0.5)
            (found.sure if sure else found.doubtful).append(TimedBox(_with_margin(line.ground, line), t0_s, t1_s))
            if _in_corner(line.box, changes.size):  # a logo often has an emblem beside its letters
                found.doubtful.append(TimedBox(_with_margin(line.ground, line, _EMBLEM), t0_s, t1_s))
    return found


def find_pop_ups(looks_s: np.ndarray, changes: FrameChanges, faces: Sequence[Sequence[Box]]) -> ShotOverlays:
    """Only the pictures that pop up. The arguments are as for :func:`classify_overlays`."""
    return _Events(changes, looks_s, faces).pictures()


class _Events:
    """When something appears or vanishes in a shot while the people and the room stay."""

    def __init__(self, changes: FrameChanges, looks_s: np.ndarray, faces: Sequence[Sequence[Box]]) -> None:
        self._changes = changes
        self._looks_s = looks_s
        self._faces = faces
        self._popped = _popped(changes)
        self._still = _is_still(changes)

    def span(self, line: TrackedTextLine) -> tuple[float, float, bool]:
        """From when to when ``line`` may be shown, and whether it comes or goes in one frame."""
        times_s = self._changes.times_s
        looks_s = self._looks_s
        t0_s = looks_s[line.first - 1] if line.first else times_s[0]
        t1_s = looks_s[line.last + 1] if line.last + 1 < len(looks_s) else times_s[-1]
        comes = [*self._pops(line, t0_s, looks_s[line.first])] if line.first else []
        goes = [*self._pops(line, looks_s[line.last], t1_s)] if line.last + 1 < len(looks_s) else []
        # It may slide in or out, and change its words on the way.
        t0_s = max(t0_s, comes[0] - _SETTLING_S) if comes else t0_s
        t1_s = min(t1_s, goes[-1] + _SETTLING_S) if goes else t1_s
        return float(t0_s), float(t1_s), bool(comes or goes) and not line.moved

    def flies(self, line: TrackedTextLine) -> bool:
        """Whether ``line`` comes or goes between two looks, and is neither worn by somebody nor hidden by them."""
        before = max(line.first - 1, 0)
        after = min(line.last + 1, len(self._looks_s) - 1)
        faces = [face for present in self._faces[before : after + 1] for face in present]
        fixed = line.level and (_is_pinned(line) or (line.certain and line.ground != line.box and not line.moved))
        if not fixed and (not line.certain or any(_grown(face, _PERSON).holds(line.box.centre) for face in faces)):
            return False
        for looks in ([before, line.first], [line.last, after]):
            frames = slice(*self._changes.times_s.searchsorted(self._looks_s[looks], "right"))
            own = to_grey_levels(self._changes.change[(frames, *self._changes.box_to_cells(line.box))])
            if (own >= _POP_LEVELS).any(axis=(0, 1)).mean() >= 0.8 and self._still[frames].mean() >= 0.9:
                return True
        return False

    def pictures(self) -> ShotOverlays:
        """What pops up, with letters or without. It is there until the same place pops again, or else on one side."""
        times_s = self._changes.times_s
        pops = []
        for at in filter(self._is_local, np.flatnonzero(self._popped.sum(axis=(1, 2)) >= _PICTURE_CELLS).tolist()):
            strong = self._popped[at] & (to_grey_levels(self._changes.surprise[at]) >= _PICTURE_LEVELS)
            count, labels = cv2.connectedComponents(strong.astype(np.uint8))
            parts = (labels == label for label in range(1, count))
            pictures = (part for part in parts if part.sum() >= _PICTURE_CELLS and self._rests(part, at))
            pops += [(self._changes.cells_to_box(part), float(times_s[at])) for part in pictures]
        found = ShotOverlays([], [])
        for number, (box, time_s) in enumerate(pops):
            later = (at_s for other, at_s in pops[number + 1 :] if other.iou(box) >= 0.5 and at_s < time_s + _SHOWN_S)
            found.sure.append(TimedBox(box, time_s - _SETTLING_S, next(later, time_s) + _SETTLING_S))
            found.doubtful.append(TimedBox(box, time_s - _SHOWN_S, time_s + _SHOWN_S))
        return found

    def _pops(self, line: TrackedTextLine, start_s: float, stop_s: float) -> Iterator[float]:
        changes = self._changes
        for at in range(*changes.times_s.searchsorted([start_s, stop_s], "right")):
            if self._popped[at][changes.box_to_cells(line.box)].any(axis=0).mean() >= 0.5 and self._is_local(at):
                yield float(changes.times_s[at])

    def _rests(self, cells: np.ndarray, at: int) -> bool:
        """Whether ``cells`` stand still just before or after frame ``at``. A hand that jerks in choppy video does not."""
        change = self._changes.change
        frames = max(1, round(_RESTING_S * self._changes.fps))
        sides = change[max(0, at - frames) : at], change[at + 1 : at + 1 + frames]
        return any(
            len(side) == frames and np.median(to_grey_levels(side[:, cells].max(axis=0))) <= _REST_LEVELS
            for side in sides
        )

    def _is_local(self, at: int) -> bool:
        """Whether frame ``at`` leaves the room and the faces as they are, which a jump cut does not."""
        changes = self._changes
        faces = self._faces[int(np.abs(self._looks_s - changes.times_s[at]).argmin())]
        return all(
            cells.mean() < _CUT
            for cells in (self._popped[at], *(self._popped[at][changes.box_to_cells(f)] for f in faces))
        )


def _popped(changes: FrameChanges) -> np.ndarray:
    """The cells in which something appears or vanishes; bool ``[N, R, C]``."""
    blocks = [
        (found >= _POP) & (to_grey_levels(changes.surprise[part]) >= _POP_LEVELS)
        for part, found in iter_excess_surprise(changes)
    ]
    return np.concatenate(blocks)


def _is_still(changes: FrameChanges) -> np.ndarray:
    """In which frames the camera stands still; bool ``[N]``."""
    return np.asarray(to_grey_levels(np.median(changes.change, axis=(1, 2))) <= _STILL_LEVELS)


def _beside(changes: FrameChanges, boxes: Sequence[Box]) -> np.ndarray:
    """The cells that none of the ``boxes`` touches; bool ``[R, C]``."""
    free = np.ones(changes.change.shape[1:], bool)
    for box in boxes:
        free[changes.box_to_cells(box)] = False
    return free


def _grown(face: Box, reach: np.ndarray) -> Box:
    return Box(*((face.x0, face.y0, face.x1, face.y1) + reach * np.tile((face.width, face.height), 2)).tolist())


def _is_pinned(line: TrackedTextLine) -> bool:
    return bool(line.pinned and np.mean(line.pinned) >= 0.5 and not line.moved)


def _is_with(line: TrackedTextLine, other: TrackedTextLine) -> bool:
    """Whether ``line`` is ``other``, or is shown just above or below it for the same time."""
    return (line.first, line.last) == (other.first, other.last) and _with_margin(other.box, other, 0, 1).iou(
        line.box
    ) > 0


def _is_subtitle(line: TrackedTextLine, size: tuple[int, int]) -> bool:
    """Words that fade or grow make no sudden change. But they are in the middle, and in one look only."""
    return line.first == line.last and line.certain and line.level and not line.moved and _is_centred(line.box, size)


def _is_centred(box: Box, size: tuple[int, int]) -> bool:
    return abs(box.centre[0] / size[0] - 0.5) <= _CENTRED


def _in_corner(box: Box, size: tuple[int, int]) -> bool:
    return bool((np.abs(np.divide(box.centre, size) - 0.5) >= _CORNER).all())


def _in_row(box: Box, others: np.ndarray) -> np.ndarray:
    """Which of the lines at ``others[K, 4]`` can be the words of the same caption at another time; bool ``[K]``."""
    x0, y0, x1, y1 = others.T
    shared = np.minimum(box.y1, y1) - np.maximum(box.y0, y0)
    return np.asarray((shared >= 0.6 * np.maximum(box.height, y1 - y0)) & (box.x0 < x1) & (x0 < box.x1))


def _with_margin(box: Box, line: TrackedTextLine, beside: float = _MARGIN, above: float = _MARGIN) -> Box:
    across, down = np.multiply((beside, above), min(line.box.height, line.box.width)).tolist()
    return Box(box.x0 - across, box.y0 - down, box.x1 + across, box.y1 + down)
