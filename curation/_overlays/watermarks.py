"""Finds translucent lettering across a face, which is too faint for the search in single frames.

A mark stands still while the face moves. So a picture of the edges that stay shows the mark, and little of the face
(Dekel et al., "On the Effectiveness of Visible Watermarks", 2017). The detector of text looks at that picture.
"""

from collections.abc import Iterator, Sequence
from dataclasses import astuple, dataclass, field
from itertools import pairwise

import cv2
import numpy as np

from faceloom.curation._frames.timed_boxes import TimedBox
from faceloom.curation._overlays.laid_text import bound_line
from faceloom.curation._overlays.text_networks import Line, LineFinder
from faceloom.curation._overlays.views import compute_gradient
from faceloom.landmarks.landmarker import Box

_VIEWS, _LEAST_VIEWS = 8, 4  # of one look
_WIDTH, _HEIGHT, _FACE_PX = 256, 224, 146  # of its pictures
_LEAST_FACE = 0.4  # of the height of the largest
_DAMPING, _GAIN = 0.015, 7  # the first removes shading that is wider than a letter's strokes
_FADE = (0.4, 0.75)  # from the middle, in heights of the face. A busy room distracts the detector.
_STROKES_PX, _STROKES_GAIN = 11, 1.5  # a median over so many px has no strokes
_MIN_SCORE = 0.6
_LEAST_ASPECT = 1.8  # the detector takes a pair of eyes for a squat line
_LEAST_ACROSS = 0.3  # in heights of the face
_OVAL_DOWN, _OVAL = 0.03, (0.5, 0.43)  # in the face's box: the radii end below the lettering of a cap
_EYES, _BEYOND = ((0.3, 0.3), (0.7, 0.3)), 0.15  # in the face's box: about where they are, and how far glasses reach
_CHEEK_PX = 55  # from the middle of a look's pictures
_STROKE_LEVELS, _LEAST_STROKES = 3.5, 0.02  # an edge of a letter, and the share of a line that has one
_SHOWN = 0.6  # share of a mark's strongest edges


@dataclass(eq=False)
class _Look:
    """One fixed place around a face in some ``views``. ``faces`` are its boxes in those that show it, in source px."""

    views: range
    faces: list[Box]
    pictures: list[np.ndarray] = field(default_factory=list)

    def __post_init__(self) -> None:
        *centre, height = np.median([(*face.centre, face.height) for face in self.faces], axis=0)
        self.scale = height / _FACE_PX
        self.origin = centre - self.scale * np.array([_WIDTH, _HEIGHT]) / 2

    def cut(self, picture: np.ndarray, origin: np.ndarray | float = 0, scale: float = 1) -> np.ndarray:
        """Cut the place out of a ``picture`` that begins at ``origin`` of the source, and has ``scale`` source px per px."""
        move = np.column_stack([np.eye(2) * scale, origin - self.origin]) / self.scale
        times = 1 + int(self.scale / scale / 2)  # a warp alone would skip thin strokes
        large = cv2.warpAffine(
            picture, times * move, (times * _WIDTH, times * _HEIGHT), borderMode=cv2.BORDER_REPLICATE
        )
        return np.asarray(cv2.resize(large, (_WIDTH, _HEIGHT), interpolation=cv2.INTER_AREA))

    def place(self, line: Line) -> Line:
        """Move a ``line`` of its pictures to source px."""
        return Line(line.corners * self.scale + self.origin, line.score)


class WatermarkFinder:
    """Is shown the views of a shot at ``times_s[N]``, about two a second, with the ``faces`` of each in source px.

    ``found`` is complete after the last view. Only the pictures of three looks at each face are in memory.
    The ``former`` search, which begun builds keep, takes some eyes and glasses for lettering.
    """

    def __init__(
        self, finder: LineFinder, times_s: np.ndarray, faces: Sequence[Sequence[Box]], *, former: bool = False
    ) -> None:
        self.found: list[TimedBox] = []
        self.seen = 0
        self._finder = finder
        self._times_s = times_s
        self._former = former
        ends = np.linspace(0, len(faces), 1 + max(1, round(len(faces) / _VIEWS)), dtype=int).tolist()
        self._coming = [(stop, [*_plan_looks(range(start, stop), faces)]) for start, stop in pairwise(ends)]
        self._before: list[_Look] = []
        self._waiting: list[_Look] = []  # for the next looks, which show where a mark ends

    def add(self, frame: np.ndarray) -> None:
        """Add the next view, uint8 RGB ``[H, W, 3]``."""
        stop, looks = self._coming[0]
        for look in looks:
            look.pictures.append(look.cut(frame))
        self.seen += 1
        if self.seen == stop:
            del self._coming[0]
            self._advance(looks)
            if not self._coming:
                self._advance([])

    def _advance(self, after: list[_Look]) -> None:
        for look in self._waiting:
            self.found += self._search(look, self._before + after)
        self._before = self._waiting
        self._waiting = after

    def _search(self, look: _Look, neighbours: Sequence[_Look]) -> Iterator[TimedBox]:
        steady = _draw_steady_edges(look.pictures)
        lines = self._find_marks(steady, look)
        if self._former:
            lines = lines or self._find_marks(_keep_strokes(steady), look)
        else:
            lines = [
                each for each in lines if _has_strokes(each, steady) and not _is_eyes(look.place(each), look.faces)
            ]
        for line in lines:
            shown = [*look.views, *_find_again(line, steady, look, neighbours)]
            # It may come just after the view before its first, and stay until the view after its last.
            t0_s, t1_s = self._times_s.take([min(shown) - 1, max(shown) + 1], mode="clip").tolist()
            yield TimedBox(bound_line(look.place(line)), t0_s, t1_s)

    def _find_marks(self, picture: np.ndarray, look: _Look) -> list[Line]:
        return [line for line in self._finder(picture, _MIN_SCORE) if _crosses(look.place(line), look.faces)]


def _plan_looks(views: range, faces: Sequence[Sequence[Box]]) -> Iterator[_Look]:
    """A look at each large face that stays in about one place."""
    boxes = [face for at in views for face in faces[at]]
    least_px = _LEAST_FACE * max((face.height for face in boxes), default=0)
    boxes = [face for face in boxes if face.height >= least_px]
    while len(boxes) >= _LEAST_VIEWS:
        own = max(([other for other in boxes if face.holds(other.centre)] for face in boxes), key=len)
        if len(own) < _LEAST_VIEWS:
            return
        yield _Look(views, own)
        boxes = [face for face in boxes if face not in own]


def _draw_steady_edges(pictures: Sequence[np.ndarray]) -> np.ndarray:
    """Draw on grey the edges that all ``pictures`` have, or all but one. Each picture is uint8 RGB ``[H, W, 3]``."""
    stack = np.array(pictures, np.int16)
    zero = np.int16(0)
    down, across = (
        np.diff(_keep_steady(np.diff(stack, axis=axis + 1)), axis=axis, prepend=zero, append=zero) for axis in (0, 1)
    )
    # Poisson's equation gives the picture with these gradients. After a cosine transform, it is a division.
    y, x = np.ogrid[:_HEIGHT, :_WIDTH]
    laplacian = (2 * np.cos(np.pi * y / _HEIGHT) + 2 * np.cos(np.pi * x / _WIDTH) - 4 - _DAMPING).astype(np.float32)
    gain = np.interp(np.hypot(x - _WIDTH / 2, y - _HEIGHT / 2) / _FACE_PX, _FADE, (_GAIN, 0))
    planes = (cv2.idct(cv2.dct(each) / laplacian) for each in cv2.split((down + across).astype(np.float32)))
    return np.dstack([np.clip(128 + gain * each, 0, 255).astype(np.uint8) for each in planes])


def _keep_steady(steps: np.ndarray) -> np.ndarray:
    """The value nearest to 0 between the second lowest and second highest of ``steps[N, ...]``. Sorting is far slower."""
    lowest = high = np.minimum(steps[0], steps[1])
    highest = low = np.maximum(steps[0], steps[1])
    for step in steps[2:]:
        low = np.minimum(low, np.maximum(lowest, step))
        lowest = np.minimum(lowest, step)
        high = np.maximum(high, np.minimum(highest, step))
        highest = np.maximum(highest, step)
    return np.asarray(np.maximum(low, 0) + np.minimum(high, 0))


def _keep_strokes(steady: np.ndarray) -> np.ndarray:
    """Remove the shading of a face that hardly moves, for the former search. Its eyes then look like letters."""
    return np.asarray(cv2.addWeighted(steady, _STROKES_GAIN, cv2.medianBlur(steady, _STROKES_PX), -_STROKES_GAIN, 128))


def _crosses(line: Line, faces: Sequence[Box]) -> bool:
    """Whether ``line`` is long, and lies on most of the ``faces``. A face would hide a sign."""
    top_left, top_right, bottom_right, bottom_left = line.corners
    length = np.linalg.norm(top_right - top_left)
    middle = np.linspace(top_left + bottom_left, top_right + bottom_right) / 2
    across = []
    for face in faces:
        offsets = ((middle - face.centre) / (face.width, face.height) - (0, _OVAL_DOWN)) / _OVAL
        across.append(np.mean(np.linalg.norm(offsets, axis=1) < 1) * length / face.height)
    return bool(length >= _LEAST_ASPECT * np.linalg.norm(bottom_left - top_left) and np.median(across) >= _LEAST_ACROSS)


def _has_strokes(line: Line, steady: np.ndarray) -> bool:
    """Whether ``line`` has sharp edges on the face in ``steady``. The detector may take its shading for a word."""
    face = np.s_[:, _WIDTH // 2 - _CHEEK_PX : _WIDTH // 2 + _CHEEK_PX]
    edges = np.abs(np.diff(steady.astype(np.int16), axis=1, prepend=128)).max(axis=2)[face][_fill(line)[face]]
    return bool(np.sum(edges >= _STROKE_LEVELS * _GAIN) > _LEAST_STROKES * len(edges))


def _fill(line: Line) -> np.ndarray:
    """Which px of a look's pictures are inside ``line``; bool ``[H, W]``."""
    return np.asarray(cv2.fillConvexPoly(np.zeros((_HEIGHT, _WIDTH), np.uint8), line.corners.astype(np.int32), 1) > 0)


def _is_eyes(line: Line, faces: Sequence[Box]) -> bool:
    """Whether ``line`` holds both eyes and ends with the face. On a still head, eyes and glasses are steady edges, too."""
    x0, y0, x1, y1 = np.median([astuple(face) for face in faces], axis=0)
    corners = ((line.corners - (x0, y0)) / (x1 - x0, y1 - y0)).astype(np.float32)
    ends_with_face = corners[:, 0].min() >= -_BEYOND and corners[:, 0].max() <= 1 + _BEYOND
    return bool(ends_with_face) and all(cv2.pointPolygonTest(corners, eye, measureDist=False) >= 0 for eye in _EYES)


def _find_again(line: Line, steady: np.ndarray, look: _Look, neighbours: Sequence[_Look]) -> Iterator[int]:
    """The views of the ``neighbours`` that have the edges of ``line`` in ``steady``, the picture of ``look``."""
    inside = _fill(line)
    edges = compute_gradient(cv2.cvtColor(steady, cv2.COLOR_RGB2GRAY)) / _GAIN
    strong = inside & (np.abs(edges) > np.quantile(np.abs(edges[inside]), 0.8))
    for other in neighbours:
        for at, picture in zip(other.views, other.pictures, strict=True):
            there = compute_gradient(look.cut(cv2.cvtColor(picture, cv2.COLOR_RGB2GRAY), other.origin, other.scale))
            if np.sum((there[strong] / edges[strong]).real > 0.5) > _SHOWN * strong.sum():
                yield at
