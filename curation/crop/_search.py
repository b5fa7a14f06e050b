"""Searches all sizes, scales and places for the best crop, where the ideal one shows something that it should not."""

from dataclasses import dataclass

import numpy as np

from faceloom.curation.crop._composition import (
    _MAX_ABOVE_HEAD_FRACTION,
    _OFF_CENTRE_TOLERANCE,
    count_composition_faults,
)
from faceloom.curation.crop._crop import CropConfig, CropWindow
from faceloom.curation.crop._export_crop import (
    _FACE_Y_FRACTION,
    _HEADROOM_FRACTION,
    _MIN_WHOLE_FRACTION,
    CropSubject,
    ExportConfig,
    _overlaps_region,
    choose_export_crop,
)
from faceloom.curation.crop._neighbours import _get_far_half_plane, boxes_to_array
from faceloom.curation.crop._surroundings import Surroundings
from faceloom.landmarks.landmarker import Box

_SCALES = 12
_MOST_EDGES = 32  # on each side: a slide has hundreds of boxes, and the time would grow with their cube
_SPARING = 8 / 9  # of the limit on enlargement; the rest is only for a crop that needs it
_SHOULDERS = 0.5  # in faces, below the box of the head
_ARMS, _TRUNK = 0.7, 2.0  # in heads, beside and below the head
# Costs, where 1 is the cost of showing the likeliest sign. The first five break a limit, or cut the head. What is forbidden
# costs least of them, so that a window is rejected for the caption itself, not for a crop that flees from it.
_ENLARGED = 1e8
_CUT = 1e6
_AT_EDGE = 1e4
_LOW = 1e3
_FORBIDDEN = 1e2
_FILLED = 10.0  # for a crop that is full of other people or overlays
_UNLIKE = 0.5  # for sharing nothing with the ideal crop
_ASIDE, _SUNK, _TIGHT = 0.1, 0.2, 0.3
"""What costs 1: shares of the crop by which the head is too far aside or down, and the lost share of head and shoulders."""
_CRAMPED = 0.05  # the same for lost room above the hair, in faces; a vase is not worth it


def search_crop(
    subject: CropSubject, around: Surroundings, export: ExportConfig, limits: CropConfig, min_face_share: float
) -> CropWindow:
    """The crop of least cost in one of ``export.sizes``. It never cuts the head to leave something out."""
    ideal = choose_export_crop(subject.with_avoided_heads(()), export, limits.max_upscale * _SPARING, min_face_share)
    large = around.large or ()
    forbidden = [*subject.avoid, *large, *(around.overlays or ()), *(around.passers or ())]
    people = [*(around.bodies or ()), *around.small, *(box for head in large for box in _guess_body(head, subject))]
    signs = [sign for sign in around.signs if not sign.iou(subject._core_box)]
    boxes = [*forbidden, *people, *signs]
    is_good = shows_head(ideal, subject, limits) and not count_composition_faults(ideal, subject.boxes, limits)
    if is_good and not any(map(ideal.part_inside, boxes)):
        return ideal
    costs = [(1.0, _FILLED)] * (len(forbidden) + len(people))
    costs += [(rank**-0.5, 0.0) for rank in range(1, len(signs) + 1)]
    tallest = subject.face_px / min_face_share if min_face_share > 0 else np.inf
    search = _Search(subject, ideal, limits, tallest, boxes_to_array(boxes), np.reshape(costs, (-1, 2)), len(forbidden))
    return min(map(search.find_best, export.sizes), key=lambda each: each[0])[1]


def shows_head(crop: CropWindow, subject: CropSubject, limits: CropConfig) -> bool:
    """Whether ``crop`` has hair, ears and chin as far as the source has them, not too low and not enlarged too much."""
    is_low = subject.place.head.y0 - crop.y > (limits.max_above_head or np.inf) * crop.h
    return (
        not is_low and crop.upscale <= limits.max_upscale and crop.part_inside(subject._core_box) >= _MIN_WHOLE_FRACTION
    )


def _guess_body(head: Box, subject: CropSubject) -> list[Box]:
    """Where the neighbour with ``head`` may reach: their half of the picture, and their trunk and arms."""
    if not _overlaps_region(head, subject.content):  # in another panel
        return []
    beside = _ARMS * head.width
    below = _TRUNK * head.height
    return [
        _get_far_half_plane(subject.place.face, head),
        Box(head.x0 - beside, head.y1, head.x1 + beside, head.y1 + below),
    ]


@dataclass(frozen=True)
class _Search:
    """Crops of ``subject``, at most ``tallest`` px high, among ``boxes[B, 4]``, of which the first are ``forbidden``.

    ``costs[B, 2]`` are for showing any part of a box, and for filling the crop with it.
    """

    subject: CropSubject
    ideal: CropWindow
    limits: CropConfig
    tallest: float
    boxes: np.ndarray
    costs: np.ndarray
    forbidden: int

    def find_best(self, size: tuple[int, int]) -> tuple[float, CropWindow]:
        """The least cost in ``size``, and its crop."""
        (face, head, *_), core, aspect = self.subject.place, self.subject._core_box, size[0] / size[1]
        _, _, width, height = self.subject.content
        most = max(2, int(min(height, width / aspect, self.tallest)))
        least = min(most, np.ceil(max(size[1] / self.limits.max_upscale, core.height, core.width / aspect)))
        h = np.unique(np.clip([*np.geomspace(least, most, _SCALES).round(), self.ideal.h], least, most))[:, None, None]
        w = np.clip((h * aspect).round(), 1, width)
        x = self._place(0, w, head.centre[0] - w / 2)
        y = self._place(1, h, np.maximum(face.centre[1] - _FACE_Y_FRACTION * h, head.y0 - _HEADROOM_FRACTION * h))
        cost = self._weigh_boxes(x, y, w, h) + self._weigh_looks(x, y.swapaxes(1, 2), w, h)
        cost += _ENLARGED * np.where(size[1] / h > self.limits.max_upscale, size[1] / h, 0)
        cost += abs(np.log(np.prod(size) / np.prod(self.ideal.size)))  # where the sizes differ in their px
        scale, column, row = np.unravel_index(cost.argmin(), cost.shape)
        left, top, wide, tall = (int(each.item()) for each in (x[scale, column], y[scale, row], w[scale], h[scale]))
        return float(cost.min()), CropWindow(left, top, wide, tall, self.ideal.mode, (left, left + wide), size)

    def _place(self, axis: int, lengths: np.ndarray, wanted: np.ndarray) -> np.ndarray:
        """Where crops of ``lengths[S, 1, 1]`` may begin along ``axis``, ``[S, N, 1]``: as ``wanted``, or against a box."""
        (low, high), (edge, extent) = (
            boxes_to_array([self.subject._core_box])[0, axis::2],
            self.subject.content[axis::2],
        )
        starts = np.unique(np.floor(self.boxes[:, axis]))
        stops = np.unique(np.ceil(self.boxes[:, axis + 2]))
        edges = starts[starts >= high], stops[stops <= low][::-1]  # the nearest to the head first
        after, before = (each[:: 1 + len(each) // _MOST_EDGES, None] for each in edges)
        places = np.hstack([wanted, after - lengths, before[::-1] + 0 * lengths])
        places = np.clip(places, np.minimum(low, high - lengths), np.maximum(low, high - lengths))
        return np.asarray(np.clip(places.round(), edge, edge + extent - lengths))

    def _weigh_boxes(self, x: np.ndarray, y: np.ndarray, w: np.ndarray, h: np.ndarray) -> np.ndarray:
        """The cost ``[S, X, Y]`` of what the crops at ``x[S, X, 1]`` and ``y[S, Y, 1]`` show."""
        x0, y0, x1, y1 = self.boxes.T
        across = _overlap(x, w, x0, x1) / w
        down = (_overlap(y, h, y0, y1) / h).swapaxes(1, 2)
        breaks_rule = across[..., : self.forbidden] @ down[:, : self.forbidden] > 0
        shown = (np.sign(across) * self.costs[:, 0]) @ np.sign(down) + (across * self.costs[:, 1]) @ down
        return np.asarray(_FORBIDDEN * breaks_rule + shown)

    def _weigh_looks(self, x: np.ndarray, y: np.ndarray, w: np.ndarray, h: np.ndarray) -> np.ndarray:
        """The cost ``[S, X, Y]`` of how the crops at ``x[S, X, 1]`` and ``y[S, 1, Y]`` frame the person."""
        subject = self.subject
        ideal = self.ideal
        head = self.subject.place.head

        def share_inside(box: Box) -> np.ndarray:
            return np.asarray(_overlap(x, w, box.x0, box.x1) * _overlap(y, h, box.y0, box.y1) / max(box.area, 1))

        x0, y0, x1, y1 = subject.boxes.T
        at_edge = np.percentile(np.abs((x0 + x1 - w) / 2 - x) / w, 90, axis=2)[..., None] > self.limits.max_off_centre
        at_top = np.median((y0[:, None] - y) / (y1 - y0)[:, None], axis=1)[:, None] < self.limits.min_headroom
        whole = share_inside(subject._core_box)
        bust = share_inside(Box(head.x0, head.y0, head.x1, head.y1 + _SHOULDERS * subject.face_px))
        alike = share_inside(Box(ideal.x, ideal.y, ideal.x + ideal.w, ideal.y + ideal.h))
        return np.asarray(
            _CUT * (whole < _MIN_WHOLE_FRACTION) * (2 - whole)
            + _AT_EDGE * (at_edge | at_top)
            + _LOW * (head.y0 - y > (self.limits.max_above_head or np.inf) * h)
            + (np.maximum(np.abs(head.centre[0] - x - w / 2) / w - _OFF_CENTRE_TOLERANCE, 0) / _ASIDE) ** 2
            + (np.maximum((head.y0 - y) / h - _MAX_ABOVE_HEAD_FRACTION, 0) / _SUNK) ** 2
            + (np.maximum(y - head.y0, 0) / subject.face_px / _CRAMPED) ** 2
            + ((1 - bust) / _TIGHT) ** 2
            + _UNLIKE * (1 - alike / (1 + w * h / (ideal.w * ideal.h) - alike))
        )


def _overlap(start: np.ndarray, length: np.ndarray, low: np.ndarray | float, high: np.ndarray | float) -> np.ndarray:
    return np.asarray(np.maximum(np.minimum(start + length, high) - np.maximum(start, low), 0))
