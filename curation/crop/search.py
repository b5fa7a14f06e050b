"""Search sizes, scales and positions for the best crop of an exported clip, when the ideal crop has a fault.

The *ideal* crop is the one that would be chosen if nothing had to be avoided. Each candidate gets a cost for what it
shows and for its composition, and the cheapest one wins. Three kinds of boxes are avoided:

- *Forbidden* boxes can fail a filter: faces on posters and in mirrors, the large heads of neighbours, overlays and
  passers-by.
- Other parts of people: bodies and small heads.
- Signs, such as text or logos that could also belong to the scene.

The unit of cost is that of showing the likeliest sign. Here, the subject's ``avoid`` holds the faces on posters and in
mirrors.
"""

from dataclasses import dataclass

import numpy as np

from faceloom.curation.crop.composition import MAX_ABOVE_HEAD_FRACTION, OFF_CENTRE_TOLERANCE, count_composition_faults
from faceloom.curation.crop.config import CropConfig, ExportConfig
from faceloom.curation.crop.export_crop import (
    FACE_Y_FRACTION,
    HEADROOM_FRACTION,
    MIN_WHOLE_FRACTION,
    CropSubject,
    choose_export_crop,
    overlaps_region,
)
from faceloom.curation.crop.neighbours import boxes_to_array, get_far_half_plane
from faceloom.curation.crop.surroundings import Surroundings
from faceloom.curation.crop.window import CropWindow
from faceloom.landmarks.landmarker import Box

_NUM_SCALES = 12
"""The number of crop heights that are tried for each size, besides the ideal crop's."""
_MAX_EDGES = 32
"""The maximum number of box edges on each side of the head against which a crop is tried.

A slide has hundreds of boxes, and the time would grow with the cube of their number.
"""
_IDEAL_UPSCALE_FRACTION = 8 / 9
"""The ideal crop may use this fraction of the allowed enlargement. The rest is reserved for crops that need it."""
_SHOULDER_DEPTH = 0.5
"""How far the shoulders reach below the box of the head, in face heights."""
_ARM_REACH = 0.7
"""How far a neighbour's arms reach to each side of the head, in head widths."""
_TRUNK_LENGTH = 2.0
"""How far a neighbour's trunk reaches below the head, in head heights."""
# The next five costs are for violating a limit or cropping the head. Showing a forbidden box is the cheapest of them, so
# that footage is rejected for the caption that it contains, and not for a bad crop that avoids the caption.
_OVER_ENLARGED_COST = 1e8
"""The cost of exceeding ``max_upscale``. It is multiplied by the enlargement."""
_CROPPED_HEAD_COST = 1e6
"""The cost of cropping the face, hair, ears or chin. It rises to twice as much with the lost fraction."""
_AT_EDGE_COST = 1e4
"""The cost of violating ``max_off_centre`` or ``min_headroom``."""
_LOW_HEAD_COST = 1e3
"""The cost of violating ``max_above_head``."""
_FORBIDDEN_COST = 1e2
"""The cost of showing any part of a forbidden box."""
_FILLED_COST = 10.0
"""The cost of a crop that is filled with another person or an overlay. It scales with the covered fraction."""
_DISJOINT_COST = 0.5
"""The cost of sharing no area with the ideal crop. It scales with one minus the intersection over union."""
_OFF_CENTRE_UNIT = 0.1
"""A head that is too far to the side by this fraction of the crop's width costs 1. The cost is quadratic."""
_SUNK_HEAD_UNIT = 0.2
"""A head that is too far down by this fraction of the crop's height costs 1. The cost is quadratic."""
_LOST_BUST_UNIT = 0.3
"""Losing this fraction of the head and shoulders costs 1. The cost is quadratic."""
_LOST_HEADROOM_UNIT = 0.05
"""Losing this much room above the hair, in face heights, costs 1. The cost is quadratic.

The unit is small, so that a crop does not give up headroom merely to avoid something like a vase.
"""


def search_crop(
    subject: CropSubject, surroundings: Surroundings, export: ExportConfig, limits: CropConfig, min_face_share: float
) -> CropWindow:
    """Return the ideal crop if it has no fault, and otherwise the cheapest crop in one of ``export.sizes``.

    It never crops the head in order to leave something out.

    Args:
        min_face_share: The face fills at least this fraction of the crop's height. 0 means no limit.
    """
    ideal = choose_export_crop(
        subject.with_avoided_heads(()), export, limits.max_upscale * _IDEAL_UPSCALE_FRACTION, min_face_share
    )

    # A kind of box that was not searched for is None.
    large_heads = surroundings.large or ()
    forbidden = [*subject.avoid, *large_heads, *(surroundings.overlays or ()), *(surroundings.passers or ())]
    people = [
        *(surroundings.bodies or ()),
        *surroundings.small,
        *(box for head in large_heads for box in _guess_body_boxes(head, subject)),
    ]

    # A sign that overlaps the core of the head cannot be left out, so it is ignored.
    signs = [sign for sign in surroundings.signs if not sign.iou(subject.core_box)]
    boxes = [*forbidden, *people, *signs]
    is_good = shows_head(ideal, subject, limits) and not count_composition_faults(ideal, subject.boxes, limits)
    if is_good and not any(map(ideal.part_inside, boxes)):
        return ideal

    # Each box has one cost for showing any of it, and one for filling the crop. Less likely signs come later, and cost
    # less.
    costs = [(1.0, _FILLED_COST)] * (len(forbidden) + len(people))
    costs += [(rank**-0.5, 0.0) for rank in range(1, len(signs) + 1)]
    max_height = subject.face_px / min_face_share if min_face_share > 0 else np.inf
    search = _CropSearch(
        subject, ideal, limits, max_height, boxes_to_array(boxes), np.reshape(costs, (-1, 2)), len(forbidden)
    )
    return min(map(search.find_best, export.sizes), key=lambda result: result[0])[1]


def shows_head(crop: CropWindow, subject: CropSubject, limits: CropConfig) -> bool:
    """Return whether ``crop`` shows the hair, ears and chin as far as the source does, within two limits.

    The head must not be lower than ``max_above_head`` allows, and the enlargement must not exceed ``max_upscale``.
    """
    is_low = subject.place.head.y0 - crop.y > (limits.max_above_head or np.inf) * crop.h
    return (
        not is_low and crop.upscale <= limits.max_upscale and crop.part_inside(subject.core_box) >= MIN_WHOLE_FRACTION
    )


def _guess_body_boxes(head: Box, subject: CropSubject) -> list[Box]:
    """Return boxes for where the neighbour with this ``head`` may be: their half of the frame, and their trunk and arms."""
    if not overlaps_region(head, subject.content):  # the neighbour is in another panel of a split screen
        return []
    arm_reach = _ARM_REACH * head.width
    trunk_length = _TRUNK_LENGTH * head.height
    return [
        get_far_half_plane(subject.place.face, head),
        Box(head.x0 - arm_reach, head.y1, head.x1 + arm_reach, head.y1 + trunk_length),
    ]


@dataclass(frozen=True)
class _CropSearch:
    """A vectorised search for the cheapest crop of one subject.

    Costs are computed for S scales, X horizontal positions and Y vertical positions at once.

    Attributes:
        ideal: The crop that would be chosen if nothing had to be avoided.
        tallest: The maximum height of a crop in px.
        boxes: The boxes to avoid, ``[B, 4]``.
        costs: For each box, the cost of showing any part of it and the cost of filling the crop with it, ``[B, 2]``.
        forbidden: The number of forbidden boxes, which come first in ``boxes``.
    """

    subject: CropSubject
    ideal: CropWindow
    limits: CropConfig
    tallest: float
    boxes: np.ndarray
    costs: np.ndarray
    forbidden: int

    def find_best(self, size: tuple[int, int]) -> tuple[float, CropWindow]:
        """Return the lowest cost of a crop with the output ``size`` (width, height), and that crop."""
        face, head, *_ = self.subject.place
        core = self.subject.core_box
        aspect = size[0] / size[1]
        _, _, width, height = self.subject.content

        # Try heights in geometric steps, from the smallest that holds the head within the limit on enlargement to the
        # largest that is allowed. ``h`` and ``w`` are ``[S, 1, 1]``.
        max_height = max(2, int(min(height, width / aspect, self.tallest)))
        min_height = min(max_height, np.ceil(max(size[1] / self.limits.max_upscale, core.height, core.width / aspect)))
        h = np.unique(
            np.clip([*np.geomspace(min_height, max_height, _NUM_SCALES).round(), self.ideal.h], min_height, max_height)
        )[:, None, None]
        w = np.clip((h * aspect).round(), 1, width)

        # The preferred position centres the head horizontally. It has the face at its usual height, or higher if that
        # would leave too much room above the head.
        x = self._list_positions(0, w, head.centre[0] - w / 2)
        y = self._list_positions(
            1, h, np.maximum(face.centre[1] - FACE_Y_FRACTION * h, head.y0 - HEADROOM_FRACTION * h)
        )

        cost = self._compute_box_costs(x, y, w, h) + self._compute_composition_costs(x, y.swapaxes(1, 2), w, h)
        cost += _OVER_ENLARGED_COST * np.where(size[1] / h > self.limits.max_upscale, size[1] / h, 0)
        cost += abs(np.log(np.prod(size) / np.prod(self.ideal.size)))  # prefer the ideal size's pixel count

        scale, column, row = np.unravel_index(cost.argmin(), cost.shape)
        left, top, crop_width, crop_height = (
            int(value.item()) for value in (x[scale, column], y[scale, row], w[scale], h[scale])
        )
        return float(cost.min()), CropWindow(
            left, top, crop_width, crop_height, self.ideal.mode, (left, left + crop_width), size
        )

    def _list_positions(self, axis: int, lengths: np.ndarray, preferred: np.ndarray) -> np.ndarray:
        """Return the starts ``[S, N, 1]`` to try along one axis: the preferred one, and those flush against a box.

        Positions are shifted so that the crop holds the head if it can, and lies within the part of the frame that may
        be shown.

        Args:
            axis: 0 for x, or 1 for y.
            lengths: The crop's extent along this axis at each scale, ``[S, 1, 1]``.
            preferred: The start that gives the best composition at each scale, ``[S, 1, 1]``.
        """
        core_start, core_stop = boxes_to_array([self.subject.core_box])[0, axis::2]
        content_start, content_length = self.subject.content[axis::2]
        starts = np.unique(np.floor(self.boxes[:, axis]))
        stops = np.unique(np.ceil(self.boxes[:, axis + 2]))
        edges = starts[starts >= core_stop], stops[stops <= core_start][::-1]  # the nearest to the head first

        # Thin out the edges if there are too many. A crop ends where a box after the head starts, or starts where a box
        # before the head stops. Adding ``0 * lengths`` only repeats the latter for each scale.
        edges_after, edges_before = (side_edges[:: 1 + len(side_edges) // _MAX_EDGES, None] for side_edges in edges)
        positions = np.hstack([preferred, edges_after - lengths, edges_before[::-1] + 0 * lengths])
        positions = np.clip(
            positions, np.minimum(core_start, core_stop - lengths), np.maximum(core_start, core_stop - lengths)
        )
        return np.asarray(np.clip(positions.round(), content_start, content_start + content_length - lengths))

    def _compute_box_costs(self, x: np.ndarray, y: np.ndarray, w: np.ndarray, h: np.ndarray) -> np.ndarray:
        """Return the cost ``[S, X, Y]`` of the boxes that each crop shows, at ``x[S, X, 1]`` and ``y[S, Y, 1]``."""
        x0, y0, x1, y1 = self.boxes.T
        x_overlap = _measure_overlap(x, w, x0, x1) / w
        y_overlap = (_measure_overlap(y, h, y0, y1) / h).swapaxes(1, 2)

        # A covered area is the product of the overlaps on both axes, so a matrix product sums it over the boxes.
        shows_forbidden = x_overlap[..., : self.forbidden] @ y_overlap[:, : self.forbidden] > 0
        shown_cost = (np.sign(x_overlap) * self.costs[:, 0]) @ np.sign(y_overlap) + (
            x_overlap * self.costs[:, 1]
        ) @ y_overlap
        return np.asarray(_FORBIDDEN_COST * shows_forbidden + shown_cost)

    def _compute_composition_costs(self, x: np.ndarray, y: np.ndarray, w: np.ndarray, h: np.ndarray) -> np.ndarray:
        """Return the cost ``[S, X, Y]`` of how each crop frames the person, at ``x[S, X, 1]`` and ``y[S, 1, Y]``."""
        subject = self.subject
        ideal = self.ideal
        head = self.subject.place.head

        def fraction_inside(box: Box) -> np.ndarray:
            return np.asarray(
                _measure_overlap(x, w, box.x0, box.x1) * _measure_overlap(y, h, box.y0, box.y1) / max(box.area, 1)
            )

        # Repeat the two filters on composition, over the face's boxes in all frames: the 90th percentile of its
        # distance from the middle in crop widths, and the median room above it in face heights.
        x0, y0, x1, y1 = subject.boxes.T
        is_off_centre = (
            np.percentile(np.abs((x0 + x1 - w) / 2 - x) / w, 90, axis=2)[..., None] > self.limits.max_off_centre
        )
        lacks_headroom = np.median((y0[:, None] - y) / (y1 - y0)[:, None], axis=1)[:, None] < self.limits.min_headroom
        core_fraction = fraction_inside(subject.core_box)
        bust_fraction = fraction_inside(Box(head.x0, head.y0, head.x1, head.y1 + _SHOULDER_DEPTH * subject.face_px))
        ideal_fraction = fraction_inside(Box(ideal.x, ideal.y, ideal.x + ideal.w, ideal.y + ideal.h))

        # The first three terms penalise a cropped head and violated limits. The quadratic ones are for a head that is off
        # centre or too low, and for lost headroom and shoulders. The last is one minus the IoU with the ideal crop.
        return np.asarray(
            _CROPPED_HEAD_COST * (core_fraction < MIN_WHOLE_FRACTION) * (2 - core_fraction)
            + _AT_EDGE_COST * (is_off_centre | lacks_headroom)
            + _LOW_HEAD_COST * (head.y0 - y > (self.limits.max_above_head or np.inf) * h)
            + (np.maximum(np.abs(head.centre[0] - x - w / 2) / w - OFF_CENTRE_TOLERANCE, 0) / _OFF_CENTRE_UNIT) ** 2
            + (np.maximum((head.y0 - y) / h - MAX_ABOVE_HEAD_FRACTION, 0) / _SUNK_HEAD_UNIT) ** 2
            + (np.maximum(y - head.y0, 0) / subject.face_px / _LOST_HEADROOM_UNIT) ** 2
            + ((1 - bust_fraction) / _LOST_BUST_UNIT) ** 2
            + _DISJOINT_COST * (1 - ideal_fraction / (1 + w * h / (ideal.w * ideal.h) - ideal_fraction))
        )


def _measure_overlap(
    start: np.ndarray, length: np.ndarray, low: np.ndarray | float, high: np.ndarray | float
) -> np.ndarray:
    """Return the length of the overlap of ``[start, start + length]`` and ``[low, high]``, with broadcasting."""
    return np.asarray(np.maximum(np.minimum(start + length, high) - np.maximum(start, low), 0))
