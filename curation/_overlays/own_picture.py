"""Finds the camera's own picture where an editor has put it between blurred filler, or into an inset."""

import itertools
from collections.abc import Iterable

import numpy as np
import scipy

from faceloom.curation._overlays.insets import InsetFinder, _detect_edges, _find_candidate_lines
from faceloom.landmarks.landmarker import Box, Region

_RIM = 2  # lines of the shrunk picture that a border smears
_MARGIN = 0.03  # of the picture: a line that is nearer to its edge is its own
_SEAM = 0.3  # share of a filler's seam that must be visible; the filler has the picture's colours
_BLURRED = 0.15  # the filler's share of edges, as a multiple of the picture's
_CLOSED, _CORNER = 0.7, 0.8  # visible share of each side of an inset that has all four, and of one in a corner
_FLAT, _FLAT_SHARE = 2, 0.7  # levels, and the share of the ground beside an inset that is within these

Bounds = tuple[int, int, int, int]
"""Left, right, top and bottom in px of the shrunk picture."""


def find_camera_region(edges: InsetFinder, face: Box, panel: Region, content: Region) -> Region:
    """The part of ``panel`` that the camera of ``face`` has filmed, in the picture ``content``. All are in source px."""
    if edges._across is None or edges._along is None or edges._grey is None:
        return panel
    whole, frame = (np.array([x, x + width, y, y + height]) for x, y, width, height in (panel, content))
    most = np.repeat(edges._grey.shape[::-1], 2)
    start, outer = (np.minimum(np.round(each * edges._scale), most).astype(int) for each in (whole, frame))
    own = np.round(np.array([face.x0, face.x1, face.y0, face.y1]) * edges._scale).astype(int)
    columns = edges._find_static_edges(edges._across, 1)
    rows = edges._find_static_edges(edges._along, 0).T
    detail = (edges._across + edges._along) / edges._looks
    left, right, top, bottom = outer.tolist()  # the panel may end at some of the seams
    left, right = _between_filler(columns[top:bottom], detail[top:bottom], left, right, own[:2])
    top, bottom = _between_filler(rows[left:right], detail.T[left:right], top, bottom, own[2:])
    within = _clipped((left, right, top, bottom), start)
    bounds = _inset(columns, rows, edges._grey, within, own)
    if bounds == within and edges._first is not None:
        bounds = _clipped(_moving_inset((edges._first, edges._grey), tuple(outer.tolist()), own), np.array(within))
    if bounds == tuple(start):
        return panel
    bounds = _without_bars(edges._grey, bounds, own)
    x0, x1, y0, y1 = np.where(start == bounds, whole, np.round(np.array(bounds) / edges._scale)).astype(int).tolist()
    return x0, y0, x1 - x0, y1 - y0


def _clipped(bounds: Bounds, within: np.ndarray) -> Bounds:
    left, right, top, bottom = np.clip(bounds, within[[0, 0, 2, 2]], within[[1, 1, 3, 3]]).tolist()
    return left, right, top, bottom


def _between_filler(lines: np.ndarray, detail: np.ndarray, low: int, high: int, face: np.ndarray) -> tuple[int, int]:
    """The columns between two seams that are equally far from ``low`` and ``high``, and have only blur outside."""
    seen = lines.mean(axis=0)
    sharp = detail.mean(axis=0)
    best = 0.0
    found = (low, high)
    for depth in range(max(2 * _RIM, round(_MARGIN * (high - low))), min(face[0] - low, high - face[1]) - _RIM):
        first = low + depth
        end = high - depth
        outside = max(sharp[low : first - _RIM].mean(), sharp[end + _RIM : high].mean())
        support = min(seen[first], seen[end])
        if support >= max(best, _SEAM) and outside <= _BLURRED * sharp[first + _RIM : end - _RIM].mean():
            best = support
            found = (first + _RIM, end - _RIM)
    return found


def _moving_inset(ends: Iterable[np.ndarray], within: Bounds, face: np.ndarray) -> Bounds:
    """What is inside a rectangle around ``face`` in both grey ``ends`` of a shot; else ``within``."""
    found = []
    for grey in ends:
        columns, rows = (scipy.ndimage.maximum_filter1d(_detect_edges(grey, axis), 3, axis) for axis in (1, 0))
        found.append(_inset(columns, rows.T, None, within, face))
        if found[-1] == within:
            return within
    lefts, rights, tops, bottoms = zip(*found, strict=True)
    return max(lefts) + _RIM, min(rights) - _RIM, max(tops) + _RIM, min(bottoms) - _RIM


def _inset(columns: np.ndarray, rows: np.ndarray, grey: np.ndarray | None, within: Bounds, face: np.ndarray) -> Bounds:
    """The smallest rectangle around ``face`` with four visible sides, or a corner on flat ``grey``; else ``within``."""
    left, right, top, bottom = within
    beside, above = (max(2 * _RIM + 1, round(_MARGIN * length)) for length in (right - left, bottom - top))
    sides = (
        [left, *_find_candidate_lines(columns, range(left + beside, min(face[0], right)), face[2], face[3])],
        [right, *_find_candidate_lines(columns, range(max(face[1], left), right - beside), face[2], face[3])],
        [top, *_find_candidate_lines(rows, range(top + above, min(face[2], bottom)), face[0], face[1])],
        [bottom, *_find_candidate_lines(rows, range(max(face[3], top), bottom - above), face[0], face[1])],
    )
    seen_x, seen_y = (np.cumsum(np.pad(lines, ((1, 0), (0, 0))), axis=0) for lines in (columns, rows))
    found = [within]
    for a, b, c, d in itertools.product(*sides):
        upright = [x for x in (a, b) if x not in (left, right)]
        level = [y for y in (c, d) if y not in (top, bottom)]
        if not (upright and level):
            continue
        shares = [(seen_x[d, x] - seen_x[c, x]) / (d - c) for x in upright]
        shares += [(seen_y[b, y] - seen_y[a, y]) / (b - a) for y in level]
        closed = len(shares) == 4
        if min(shares) < (_CLOSED if closed else _CORNER):
            continue
        if closed or (grey is not None and _is_on_flat_ground(grey, (a, b, c, d), upright, level)):
            found.append(
                (a + _RIM * (a != left), b - _RIM * (b != right), c + _RIM * (c != top), d - _RIM * (d != bottom))
            )
    return min(found, key=lambda each: (each[1] - each[0]) * (each[3] - each[2]))


def _without_bars(grey: np.ndarray, bounds: Bounds, face: np.ndarray) -> Bounds:
    """The picture may have had black bars before it was put there."""
    left, right, top, bottom = bounds
    black = grey[top:bottom, left:right] <= 4 * _FLAT
    lines = [np.asarray(black.all(axis=axis)) for axis in (0, 1)]
    bars = [int(np.cumprod(each[::way]).sum()) for each in lines for way in (1, -1)]
    room = face[0] - left, right - face[1], face[2] - top, bottom - face[3]
    a, b, c, d = (bar + 1 if 0 < bar < most else 0 for bar, most in zip(bars, room, strict=True))
    return left + a, right - b, top + c, bottom - d


def _is_on_flat_ground(grey: np.ndarray, bounds: Bounds, upright: list[int], level: list[int]) -> bool:
    """Whether it is flat beyond these sides of ``bounds``. Else they are those of a door, or a board behind the person."""
    left, right, top, bottom = bounds
    lines = [grey[top:bottom, x + 2 * _RIM * (1 if x == right else -1)] for x in upright]
    lines += [grey[y + 2 * _RIM * (1 if y == bottom else -1), left:right] for y in level]
    return all(np.mean(np.abs(line - np.median(line)) <= _FLAT) >= _FLAT_SHARE for line in lines)
