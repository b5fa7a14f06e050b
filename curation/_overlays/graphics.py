"""Finds overlays that need no letters, such as stickers, logos and figures, by edges that keep their place in the frame.

Such a shape is an overlay if the room moves meanwhile, or if the same room shows without it at another time. Otherwise,
a crisp shape that stands alone may be a logo, or a picture on a wall.
"""

from collections.abc import Iterator
from typing import NamedTuple

import cv2
import numpy as np

from faceloom.curation._overlays.lettering import _box_to_slices
from faceloom.curation._overlays.views import (
    LIKELY_PROBABILITY,
    POSSIBLE_PROBABILITY,
    SURE_PROBABILITY,
    OverlayDetection,
    OverlaySearchFrames,
    compute_gradient,
    correlate,
    scale_box,
)
from faceloom.landmarks.landmarker import Box

_EDGE, _CLEAR, _CRISP = 6.0, 12.0, 28.0  # levels per px: of any edge, of a translucent logo, and of an opaque one
_HELD = 3  # views
_EXACT, _BRIEF, _LASTING, _OTHER = 0.06, 0.12, 0.3, 0.6
"""Change of a gradient, as a share of it: of a drawing, of an edge that stands for some views or all, and of a lost one."""
_MOVED_PX = 1.0
_LEAST_EDGES = 80  # px
_ROUND = 0.3  # 0 if all edges are parallel, so that they may move unseen, and 1 for a circle
_WHOLE = 0.4  # share of the edges in a shape's box that stand
_JOINING = np.ones((7, 7), np.uint8)
_AROUND_PX, _ALONE = 10, 0.04  # and the share of edges within that distance
_LOGO = 0.05  # of the picture, at most
_SAME = 0.3  # overlap
_FOUND = 0.6  # correlation
_ZOOM = 0.08  # change of a face's height


class _Shape(NamedTuple):
    """Standing ``edges`` (bool ``[h, w]``), their ``box`` in small px, and their mean ``strength``."""

    edges: np.ndarray
    box: Box
    strength: float


def find_graphics(views: OverlaySearchFrames) -> Iterator[OverlayDetection]:
    """The graphics in ``views``. One graphic may have many marks."""
    gradients = np.stack([compute_gradient(grey) for grey in views.small])
    gradients[:, :3] = gradients[:, -3:] = gradients[..., :3] = gradients[..., -3:] = 0  # often a dark line
    lasting: list[OverlayDetection] = []
    if len(gradients) > _HELD:
        whole = _Span(views, gradients, slice(0, len(gradients)), _LASTING)
        lasting = [*whole.find_floating()]
        yield from (*lasting, *whole.find_lone())
    for start in range(len(gradients) - _HELD + 1):
        brief = _Span(views, gradients, slice(start, start + _HELD), _BRIEF)
        for mark in (*brief.find_floating(), *brief.find_passing()):
            # A brief mark is less exact: a collar that rests for a second joins it.
            if not any(known.chance >= mark.chance and known.box.iou(mark.box) >= _SAME for known in lasting):
                yield mark


class _Span:
    """The edges among ``gradients[N, h, w]`` that change by less than ``tolerance`` in a ``part`` of the ``views``."""

    def __init__(self, views: OverlaySearchFrames, gradients: np.ndarray, part: slice, tolerance: float) -> None:
        self._views = views
        self._gradients = gradients
        self._part = part
        self._usual = gradients[part].sum(axis=0) * np.float32(1 / (part.stop - part.start))
        self._strength = np.abs(self._usual)
        self._first = np.abs(gradients[part.start])
        self._change = np.abs(gradients[part] - self._usual).mean(axis=0) / np.maximum(self._strength, _EDGE)
        self._standing = (self._strength >= _EDGE) & (self._change < tolerance)
        # Single px of an edge that moves stand by chance.
        near, edges = (
            cv2.blur(each.astype(np.float32), _JOINING.shape) for each in (self._standing, self._first >= _EDGE)
        )
        self._standing &= near >= _WHOLE * edges
        self._room = ~views.near_people[part.start]

    def find_floating(self) -> Iterator[OverlayDetection]:
        """What stands while the room moves."""
        path = self._views.background_shift[self._part]
        if np.median(np.linalg.norm(path - np.median(path, axis=0), axis=1)) < _MOVED_PX:
            return
        for shape in self._split(self._standing):
            # Shadows on a bare wall look like a moving room, too.
            rest = self._standing[(self._first >= _EDGE) & self._room & ~shape.edges]
            moves = len(rest) >= _LEAST_EDGES and rest.mean() < _WHOLE
            if moves or shape.strength >= _CRISP:
                yield self._mark(shape, SURE_PROBABILITY if moves and shape.strength >= _CRISP else LIKELY_PROBABILITY)

    def find_passing(self) -> Iterator[OverlayDetection]:
        """What is missing in the first or the last view, although nobody hides it there."""
        views = self._views
        at = self._part.start
        for other in sorted({0, len(views.small) - 1} - {at, self._part.stop - 1}):
            visible = self._standing & ~(self._room & views.near_people[other])
            lost = np.abs(self._gradients[other] - self._usual) > _OTHER * self._strength
            for shape in self._split(visible & lost):
                if self._change[shape.edges].mean() > _EXACT:
                    continue
                own, nearby = (_box_to_slices(shape.box, 1, lost.shape, reach) for reach in (0, 3 * _AROUND_PX))
                if correlate(views.small[other][nearby], views.small[at][own]).max() >= _FOUND:
                    continue
                rest = lost[visible & self._room & ~shape.edges]
                now, then = (max((face.height for face in views.faces[view]), default=0) for view in (at, other))
                stays = rest.mean() < _WHOLE if len(rest) >= _LEAST_EDGES else abs(now - then) < _ZOOM * now
                if stays and self._room[shape.edges].mean() >= 0.5:
                    yield self._mark(shape, SURE_PROBABILITY)
                elif shape.strength >= _CRISP:  # it may be a hand at rest
                    yield self._mark(shape, LIKELY_PROBABILITY)

    def find_lone(self) -> Iterator[OverlayDetection]:
        """What is much crisper than all that stands around it."""
        for least in (_EDGE, _CLEAR, _CRISP):
            edges = self._standing & (self._strength >= least)
            for shape in self._split(edges, least):
                inner, outer = (edges[_box_to_slices(shape.box, 1, edges.shape, reach)] for reach in (0, _AROUND_PX))
                is_alone = outer.sum() - inner.sum() <= _ALONE * (outer.size - inner.size)
                is_drawn = shape.strength >= 1.5 * least and np.median(self._change[shape.edges]) <= _EXACT
                if is_alone and is_drawn and inner.size <= _LOGO * edges.size:
                    yield self._mark(shape, POSSIBLE_PROBABILITY)

    def _split(self, edges: np.ndarray, least: float = _EDGE) -> Iterator[_Shape]:
        """The shapes in ``edges[h, w]`` that may be drawn. ``least`` is the strength of an edge."""
        if np.count_nonzero(edges) < _LEAST_EDGES:
            return
        faces = [scale_box(face, self._views.scale) for face in self._views.faces[self._part.start]]
        _, labels = cv2.connectedComponents(cv2.dilate(edges.view(np.uint8), _JOINING))
        for label in np.flatnonzero(np.bincount(labels[edges]) >= _LEAST_EDGES).tolist():
            own = edges & (labels == label)
            x, y, wide, tall = cv2.boundingRect(own.view(np.uint8))
            box, gradients = Box(x, y, x + wide, y + tall), self._usual[own]
            strengths = np.abs(gradients)
            if (
                strengths.mean() >= _CLEAR
                and len(gradients) >= _WHOLE * (self._first[y : y + tall, x : x + wide] >= least).sum()
                and abs((gradients**2).sum()) <= (1 - _ROUND) * (strengths**2).sum()
                and not any(box.holds(face.centre) for face in faces)
            ):
                yield _Shape(own, box, float(strengths.mean()))

    def _mark(self, shape: _Shape, chance: float) -> OverlayDetection:
        return OverlayDetection(
            scale_box(shape.box, 1 / self._views.scale), self._part.start, self._part.stop - 1, chance
        )
