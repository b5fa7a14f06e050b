"""Describe parts of the frame that a crop should leave out for some time, and merge their boxes."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from faceloom.landmarks.landmarker import Box


@dataclass(frozen=True)
class TimedBox:
    """A box in source px that is occupied from ``t0_s`` to ``t1_s``, in seconds on the source's clock."""

    box: Box
    t0_s: float
    t1_s: float


def merge_boxes_during(timed_boxes: Sequence[TimedBox], start_s: float, stop_s: float) -> list[Box]:
    """Return the boxes that are present at some point between two times, largest first. Overlapping boxes are merged."""
    merged_boxes: list[Box] = []
    for box in (timed_box.box for timed_box in timed_boxes if timed_box.t0_s <= stop_s and start_s <= timed_box.t1_s):
        while overlapping := [merged for merged in merged_boxes if merged.iou(box) > 0]:
            merged_boxes = [merged for merged in merged_boxes if merged not in overlapping]
            box = enclose_boxes([box, *overlapping])
        merged_boxes.append(box)
    return sorted(merged_boxes, key=lambda merged: -merged.area)


def enclose_boxes(boxes: Iterable[Box]) -> Box:
    """Return the smallest box that contains all ``boxes``, of which there must be at least one."""
    x0, y0, x1, y1 = zip(*((box.x0, box.y0, box.x1, box.y1) for box in boxes), strict=True)
    return Box(min(x0), min(y0), max(x1), max(y1))
