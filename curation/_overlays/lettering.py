"""Follows lines of text through a few frames of one shot, and notes how each behaves. That tells overlays from signs."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

import cv2
import numpy as np

from faceloom.curation._overlays.text_networks import Line, LineFinder
from faceloom.landmarks.landmarker import Box

_TEXT_SEARCH_PIXELS = 768 * 432  # in which subtitles are 14 px high or more
_MIN_SCORE, _CERTAIN = 0.6, 0.8  # patterns reach the first, and seldom the second
_LEVEL_DEG = 2.0
_SAME, _FOUND = 0.8, 0.65
"""Correlation of a line with the same place of another frame, and with the best place nearby."""
_REACH = 0.12  # of the frame, between two looks
_PINNED_PX = 0.15
_CHANGED, _BEHIND = 12, 0.2  # levels, and the share of the pixels around a line that change so much
_FLAT = 2.0  # levels
_BANNER = 0.25  # a flat ground that fills more of the frame is a slide or a wall


@dataclass(eq=False)
class TrackedTextLine:
    """A line of text that stays in one place from look ``first`` to look ``last``. Boxes are in source px.

    ``ground`` is the box of the banner that it stands on, or else its own. Unless it is ``certain``, it may be a pattern.
    It is ``level`` if it is horizontal, and ``flat`` if its ground has one colour.

    For each pair of its looks, ``pinned`` says whether it kept its place to a fraction of a pixel, and ``behind`` whether
    the picture around it changed. It has ``moved`` if it is nearby in the look before or after.
    """

    box: Box
    ground: Box
    first: int
    last: int
    certain: bool
    level: bool
    flat: bool
    moved: bool = False
    pinned: list[bool] = field(default_factory=list)
    behind: list[bool] = field(default_factory=list)


def track_text_lines(
    frames: Iterable[np.ndarray], faces: Sequence[Sequence[Box]], finder: LineFinder
) -> list[TrackedTextLine]:
    """The text in ``frames`` (uint8 RGB ``[H, W, 3]``). ``faces`` are those in each, whose eyes and teeth look like text."""
    found: list[TrackedTextLine] = []
    before: np.ndarray | None = None
    for look, (frame, present) in enumerate(zip(frames, faces, strict=True)):
        scale = min(1.0, (_TEXT_SEARCH_PIXELS / (frame.shape[0] * frame.shape[1])) ** 0.5)
        picture = np.asarray(cv2.resize(frame, None, fx=scale, fy=scale, interpolation=cv2.INTER_AREA))
        grey = np.asarray(cv2.cvtColor(picture, cv2.COLOR_RGB2GRAY))
        staying = []
        for known in (each for each in found if each.last == look - 1 and before is not None):
            assert before is not None
            if _stays(known, before, grey, scale):
                known.last = look
                staying.append(known)
        for line in finder(picture, _MIN_SCORE):
            box = Box(*(np.concatenate([line.corners.min(axis=0), line.corners.max(axis=0)]) / scale).tolist())
            again = [known for known in staying if box.iou(known.box) > 0.6]
            for known in again:
                known.certain |= line.score >= _CERTAIN
            if again or any(_is_facial_feature(face, box) for face in present):
                continue
            flat, ground = _find_text_background(picture, box, scale)
            new = TrackedTextLine(box, ground, look, look, line.score >= _CERTAIN, _is_level(line), flat)
            if before is not None and _stays(new, grey, before, scale):  # the network missed it there
                new.first = look - 1
            found.append(new)
        before = grey
    return found


def _is_facial_feature(face: Box, box: Box) -> bool:
    """The network takes eyes, teeth and whole faces for text. A caption across a face is wide and low."""
    is_tall = box.height > 0.5 * face.height
    return (face.holds(box.centre) and (box.width < face.width or is_tall)) or (is_tall and box.iou(face) > 0.2)


def _is_level(line: Line) -> bool:
    across, down = line.corners[1] - line.corners[0]
    return bool(abs(down) <= max(1.0, abs(across) * np.tan(np.radians(_LEVEL_DEG))))


def _stays(line: TrackedTextLine, own: np.ndarray, other: np.ndarray, scale: float) -> bool:
    """Whether ``line`` of the grey picture ``own`` is in the same place of ``other``. Notes in it how it behaves."""
    place = _box_to_slices(line.box, scale, own.shape)
    patch = own[place]
    there = other[place]
    if min(patch.shape) < 4:
        return False
    if float(cv2.matchTemplate(there, patch, cv2.TM_CCOEFF_NORMED)[0, 0]) < _SAME:
        nearby = other[_box_to_slices(line.box, scale, own.shape, _REACH * max(own.shape))]
        line.moved |= bool(cv2.matchTemplate(nearby, patch, cv2.TM_CCOEFF_NORMED).max() >= _FOUND)
        return False
    line.pinned.append(_estimate_shift_px(patch, there) <= _PINNED_PX)
    changed = cv2.absdiff(own, other) > _CHANGED
    around = _box_to_slices(line.ground, scale, own.shape, len(patch))
    inside = _box_to_slices(line.ground, scale, own.shape)
    above = changed[around[0].start : inside[0].start, inside[1]]
    below = changed[inside[0].stop : around[0].stop, inside[1]]
    # On both sides, because hands move above a sign on a desk.
    line.behind.append(all(side.size and side.mean() >= _BEHIND for side in (above, below)))
    return True


def _estimate_shift_px(patch: np.ndarray, there: np.ndarray) -> float:
    """How far the strongest edges of ``patch`` have moved, if that is less than a pixel: one step of Lucas and Kanade."""
    gradients = np.stack(
        [cv2.Sobel(patch, cv2.CV_32F, *axis, scale=1 / 8).ravel() for axis in ((1, 0), (0, 1))], axis=1
    )
    strength = np.linalg.norm(gradients, axis=1)
    strong = strength >= np.quantile(strength, 0.8)
    difference = there.ravel().astype(np.float32) - patch.ravel()
    return float(np.linalg.norm(np.linalg.lstsq(gradients[strong], difference[strong], rcond=None)[0]))


def _find_text_background(picture: np.ndarray, box: Box, scale: float) -> tuple[bool, Box]:
    """Whether ``box`` stands on one flat colour, and the box around the banner of that colour; else ``box`` itself."""
    rows, columns = _box_to_slices(box, scale, picture.shape, 1)
    rim = np.concatenate([picture[rows.start, columns], picture[rows.stop - 1, columns]]).astype(np.int16)
    colour = np.median(rim, axis=0)
    if np.quantile(np.abs(rim - colour).max(axis=1), 0.7) > _FLAT:
        return False, box
    same = np.asarray(cv2.inRange(picture, np.maximum(colour - 4 * _FLAT, 0), np.minimum(colour + 4 * _FLAT, 255)))
    same[rows, columns] = 255
    filled, _, _, (x, y, width, height) = cv2.floodFill(same, None, (columns.start, rows.start), (128,))
    is_banner = width * height <= _BANNER * same.size and filled >= 0.6 * width * height
    return True, Box(x / scale, y / scale, (x + width) / scale, (y + height) / scale) if is_banner else box


def _box_to_slices(box: Box, scale: float, shape: tuple[int, ...], margin: float = 0) -> tuple[slice, slice]:
    """The rows and columns of ``box`` (source px) in a picture of this ``shape``, with a ``margin`` in its own px."""

    def span(start: float, stop: float, limit: int) -> slice:  # without NumPy, which is slow on single numbers
        low = round(min(max(start * scale - margin, 0), limit - 1))
        return slice(low, round(min(max(stop * scale + margin, low + 1), limit)))

    return span(box.y0, box.y1, shape[0]), span(box.x0, box.x1, shape[1])
