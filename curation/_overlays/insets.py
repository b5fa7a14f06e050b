"""Finds a picture in the picture: a rectangle around the main character that is not the frame's own edge."""

import itertools

import cv2
import numpy as np
from numpy.typing import NDArray
from pydantic import Field

from faceloom.config import Section
from faceloom.curation._frames.shrinking import shrunk
from faceloom.landmarks.landmarker import Box, Region


class InsetConfig(Section):
    """When straight lines around a face are the border of an inset picture."""

    max_support: float = Field(0.7, gt=0, le=1)
    """Maximum share of its faintest side along which a rectangle around the face may be visible. Above that, the face is in
    an inset picture. Talking heads have no such rectangle: a door or a board behind a person has no lower side, because the
    person hides it. Inset pictures with a border have 0.9 or more."""


_WIDTH = 480
_STEP = 6  # minimum difference between neighbouring px at an edge, in levels ...
_CONTRAST = 2.0  # ... and as a multiple of the usual difference around it, because foliage and carpets stand still, too
_AROUND = 17  # ... px, centred on the edge
_MIN_EDGE_FRAME_FRACTION = (
    0.6  # minimum share of census frames: an edge vanishes where the inset picture has the colour of its border
)
_MARGIN = 0.02  # share of the picture: a line that is nearer to its edge is the picture's own
_CANDIDATES = 8  # per side


class InsetFinder:
    """Finds edges that stand still over the frames of a census. Frames are added one by one."""

    def __init__(self) -> None:
        self._looks = 0
        self._scale = 1.0
        self._grey: np.ndarray | None = None  # the last frame
        self._first: np.ndarray | None = None
        self._across: NDArray[np.int32] | None = None  # edges from one column to the next
        self._along: NDArray[np.int32] | None = None  # edges from one row to the next

    def add(self, frame: np.ndarray) -> None:
        """Add the next census frame, uint8 RGB ``[H, W, 3]``."""
        grey = shrunk(np.asarray(cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY)), _WIDTH)
        self._scale = grey.shape[1] / frame.shape[1]
        self._grey = grey
        self._first = grey if self._first is None else self._first
        across = _detect_edges(grey, 1)
        along = _detect_edges(grey, 0)
        self._across = across if self._across is None else self._across + across
        self._along = along if self._along is None else self._along + along
        self._looks += 1

    def support(self, face: Box, content: Region) -> float:
        """Visible part of the faintest side of the best rectangle around ``face``, 0 to 1; 0 if there is no rectangle.

        ``face`` and ``content`` are in px of the frames added. A side must also be visible next to the face, because the
        person's body would hide a line behind it.
        """
        if self._across is None or self._along is None:
            return 0.0
        x0, y0, x1, y1 = (round(v * self._scale) for v in (face.x0, face.y0, face.x1, face.y1))
        cx, cy, cw, ch = (round(v * self._scale) for v in content)
        columns = self._find_static_edges(self._across, 1)
        rows = self._find_static_edges(self._along, 0).T
        margin_x = max(2, round(_MARGIN * cw))
        margin_y = max(2, round(_MARGIN * ch))
        left = _find_candidate_lines(columns, range(cx + margin_x, min(x0, columns.shape[1])), y0, y1)
        right = _find_candidate_lines(columns, range(max(x1, 0), min(cx + cw - margin_x, columns.shape[1])), y0, y1)
        top = _find_candidate_lines(rows, range(cy + margin_y, min(y0, rows.shape[1])), x0, x1)
        bottom = _find_candidate_lines(rows, range(max(y1, 0), min(cy + ch - margin_y, rows.shape[1])), x0, x1)
        seen_x = np.cumsum(columns, axis=0)
        seen_y = np.cumsum(rows, axis=0)
        best = 0.0
        for a, b, c, d in itertools.product(left, right, top, bottom):
            sides = [(seen_x[d, x] - seen_x[c, x]) / (d - c) for x in (a, b)]
            sides += [(seen_y[b, y] - seen_y[a, y]) / (b - a) for y in (c, d)]
            best = max(best, float(min(sides)))
        return best

    def _find_static_edges(self, steps: NDArray[np.int32], axis: int) -> NDArray[np.int64]:
        """Where an edge stands still, to within one px on either side; 0/1."""
        often = (steps >= _MIN_EDGE_FRAME_FRACTION * self._looks).astype(np.uint8)
        kernel = np.ones((1, 3) if axis == 1 else (3, 1), np.uint8)
        return np.asarray(cv2.dilate(often, kernel)).astype(np.int64)


def _detect_edges(grey: np.ndarray, axis: int) -> NDArray[np.int32]:
    """Where ``grey[h, w]`` has an edge between one column (``axis`` 1) or row (0) and the next; 0/1."""
    before = np.hstack([grey[:, :1], grey[:, :-1]]) if axis == 1 else np.vstack([grey[:1], grey[:-1]])
    steps = cv2.absdiff(grey, before)
    usual = cv2.boxFilter(steps, cv2.CV_32F, (_AROUND, 1) if axis == 1 else (1, _AROUND))
    return np.asarray((steps >= _STEP) & (steps >= _CONTRAST * usual)).astype(np.int32)


def _find_candidate_lines(lines: NDArray[np.int64], at: range, start: int, stop: int) -> list[int]:
    """Those of the lines ``at`` (columns of ``lines``) that are most visible from ``start`` to ``stop``, by half at least."""
    start = max(0, start)
    stop = min(len(lines), stop)
    if not at or stop <= start:
        return []
    seen = lines[start:stop, at.start : at.stop].mean(axis=0)
    order = np.argsort(-seen, kind="stable")[:_CANDIDATES]
    return [at.start + int(i) for i in order if seen[i] >= 0.5]
