"""Parts of the picture that a crop should leave out for a while."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from faceloom.landmarks.landmarker import Box


@dataclass(frozen=True)
class TimedBox:
    """Something at ``box`` (source px) from ``t0_s`` to ``t1_s`` on the source's clock."""

    box: Box
    t0_s: float
    t1_s: float


def merge_boxes_during(found: Sequence[TimedBox], start_s: float, stop_s: float) -> list[Box]:
    """The boxes of those that are there between two times, the largest first. Boxes that overlap become one."""
    blocks: list[Box] = []
    for box in (each.box for each in found if each.t0_s <= stop_s and start_s <= each.t1_s):
        while touching := [block for block in blocks if block.iou(box) > 0]:
            blocks = [block for block in blocks if block not in touching]
            box = enclose_boxes([box, *touching])
        blocks.append(box)
    return sorted(blocks, key=lambda block: -block.area)


def enclose_boxes(boxes: Iterable[Box]) -> Box:
    """The smallest box that holds all ``boxes``, of which there must be one."""
    x0, y0, x1, y1 = zip(*((each.x0, each.y0, each.x1, each.y1) for each in boxes), strict=True)
    return Box(min(x0), min(y0), max(x1), max(y1))
