"""Finds logos in the corners of a video by their edges, with letters or without.

A logo keeps its edges while cuts and the camera change the picture behind it. If that never changes, a small shape that
stands alone in a corner may be a logo, or a lamp.
"""

import itertools
from collections.abc import Iterator, Sequence

import cv2
import numpy as np

from faceloom.curation._frames.spans import runs_of
from faceloom.curation._frames.timed_boxes import TimedBox
from faceloom.curation._overlays.overlays import ShotOverlays
from faceloom.landmarks.landmarker import Box

_STEP_S = 0.5
_MOST_FRAMES = 128
_CORNER = (0.5, 0.3)  # width and height of what is searched, in short sides of the frame
_CHANGED = 12  # levels
_EDGE = 7.0  # levels per px, which a translucent logo has
_CLEAR_EDGES = (16.0, 32.0)  # of one that is known by its shape alone; the second sets it apart from a busy room
_AGREE = 0.9  # cosine of the angle between an edge in two views
_MOSTLY = 0.66  # of the frames, because a logo may be off for a title
_AROUND = 0.8  # share of the px around a logo that must change
_LEAST_SIDE, _NEAR = 0.04, 0.14  # in short sides: of a logo, and its distance from the frame's edges
_SOLID = 0.25  # share of a logo's box that has edges; a line across a wall has less
_JOINING = np.ones((5, 5), np.uint8)


class EmblemFinder:
    """Looks for logos in frames with ``size`` (width, height). They are added one by one, shrunk to about 256 × 144 px."""

    def __init__(self, size: tuple[int, int]) -> None:
        self._size = size
        self._step_s = _STEP_S
        self._times_s: list[float] = []
        self._frames: list[np.ndarray] = []

    def add(self, time_s: float, grey: np.ndarray) -> None:
        """Add the next frame, uint8 ``[h, w]``. Only some are kept, evenly spread."""
        if not self._times_s or time_s >= self._times_s[-1] + self._step_s:
            self._times_s.append(time_s)
            self._frames.append(grey.copy())
        if len(self._frames) > _MOST_FRAMES:
            del self._times_s[1::2], self._frames[1::2]
            self._step_s *= 2

    def find_emblems(self) -> ShotOverlays:
        """Those of all frames that were added, of which there must be one."""
        frames = np.stack(self._frames)
        times_s = np.array(self._times_s)
        found = ShotOverlays([], [])
        (height, width), short = frames.shape[1:], min(frames.shape[1:])
        wide, tall = (round(share * short) for share in _CORNER)
        for down, across in itertools.product((1, -1), repeat=2):
            # Mirrored, so that the frame's corner is always at the top left.
            for box, shown, sure in _in_corner(frames[:, ::down, ::across][:, :tall, :wide].astype(np.float32), short):
                xs = (box.x0, box.x1) if across > 0 else (width - box.x1, width - box.x0)
                ys = (box.y0, box.y1) if down > 0 else (height - box.y1, height - box.y0)
                place = Box(*(np.column_stack([xs, ys]) * self._size / (width, height)).ravel().tolist())
                (found.sure if sure else found.doubtful).extend(
                    TimedBox(place, float(times_s[start] - self._step_s), float(times_s[stop - 1] + self._step_s))
                    for start, stop in runs_of(shown)
                )
        return found


def _in_corner(patches: np.ndarray, short: int) -> Iterator[tuple[Box, np.ndarray, bool]]:
    """Each logo in ``patches[N, h, w]``: its box in their px, which of them show it, and whether it is sure."""
    if min(patches.shape[1:]) < len(_JOINING):
        return
    gradients = np.stack(np.gradient(patches, axis=(1, 2)), axis=1)
    views = _views(patches)
    firsts = np.unique(views)
    commonest = np.flatnonzero(views == np.bincount(views).argmax())
    # Across views, each counts once, however long its shot lasts.
    for box, shown in _shapes(gradients, firsts, [_EDGE], short) if len(firsts) > 1 else ():
        inside = np.zeros(patches.shape[1:], np.uint8)
        inside[int(box.y0) : int(box.y1), int(box.x0) : int(box.x1)] = 1
        around = patches[shown][:, cv2.dilate(inside, _JOINING) > inside]
        if len(around) and np.mean(np.ptp(around, axis=0) > 2 * _CHANGED) >= _AROUND:
            yield box, shown, True
    yield from ((box, shown, False) for box, shown in _shapes(gradients, commonest, _CLEAR_EDGES, short))


def _views(patches: np.ndarray) -> np.ndarray:
    """For each of ``patches``, the first that shows the same view; int ``[N]``. A flash or a fade is no other view."""
    centred = (patches - patches.mean(axis=(1, 2), keepdims=True)).reshape(len(patches), -1)
    products = centred @ centred.T / centred.shape[1]
    variances = products.diagonal() + 1e-3
    unexplained = np.maximum.outer(variances, variances) * (1 - products**2 / np.outer(variances, variances))
    views = np.zeros(len(patches), int)
    for at, row in enumerate(unexplained):
        known = np.unique(views)
        views[at] = at if row[known].min() >= _CHANGED**2 and at else known[row[known].argmin()]
    return views


def _shapes(
    gradients: np.ndarray, among: np.ndarray, levels: Sequence[float], short: int
) -> Iterator[tuple[Box, np.ndarray]]:
    """The small shapes whose edges stay in the frames ``among`` of ``gradients[N, 2, h, w]``, and which frames show each.

    Each of ``levels`` is tried as the least per px of an edge. ``short`` is the short side of the whole frame.
    """
    ranked = np.sort(gradients[among], axis=0)  # quicker than np.median
    usual = (ranked[(len(among) - 1) // 2] + ranked[len(among) // 2]) / 2
    strengths = np.linalg.norm(gradients, axis=1)
    strength = np.linalg.norm(usual, axis=0)
    same = (strengths >= _EDGE) & ((gradients * usual).sum(axis=1) >= _AGREE * strengths * strength)
    standing = same[among].sum(axis=0) >= max(_MOSTLY * len(among), min(len(among), 3))
    standing[:2] = standing[:, :2] = False  # many videos have a dark line there
    for least in levels:
        for box, edges in _split(standing & (strength >= least), short):
            yield box, same[:, edges].mean(axis=1) >= 0.5


def _split(standing: np.ndarray, short: int) -> Iterator[tuple[Box, np.ndarray]]:
    """The box and the edges of each shape in ``standing[h, w]`` that has the size and place of a logo."""
    count, labels, rects, _ = cv2.connectedComponentsWithStats(cv2.dilate(standing.astype(np.uint8), _JOINING))
    for label in range(1, count):
        (x, y, wide, tall), edges = rects[label, :4].tolist(), standing & (labels == label)
        sides = np.ptp(np.nonzero(edges), axis=1) + 1
        is_apart = max(x, y) <= _NEAR * short and x + wide < edges.shape[1] and y + tall < edges.shape[0]
        if is_apart and sides.min() >= _LEAST_SIDE * short and edges.sum() >= _SOLID * sides.prod():
            yield Box(x, y, x + wide, y + tall), edges
