"""Moves between a frame and a region of it, such as a panel. Regions are x, y, width and height in source px."""

from collections.abc import Iterable
from dataclasses import replace

import numpy as np

from faceloom.curation._frames.timed_boxes import TimedBox
from faceloom.landmarks.landmarker import Box, Region


def is_inside(box: Box, region: Region | None) -> bool:
    """Whether the centre of ``box`` is in ``region``. None is the whole frame."""
    return region is None or _move(Box(0, 0, *region[2:]), *region[:2]).holds(box.centre)


def crop_to_region(frame: np.ndarray, region: Region | None) -> np.ndarray:
    """That part of ``frame[H, W, ...]``."""
    if region is None:
        return frame
    x, y, width, height = region
    return np.ascontiguousarray(frame[y : y + height, x : x + width])


def blank_outside(grey: np.ndarray, region: Region) -> np.ndarray:
    """``grey[H, W]`` with the edges of ``region`` repeated outside it."""
    (x, y, _, _), own = region, crop_to_region(grey, region)
    below, beside = np.subtract(grey.shape, own.shape) - (y, x)
    return np.pad(own, ((y, below), (x, beside)), mode="edge")


def to_region_coordinates(boxes: Iterable[Box], region: Region | None) -> list[Box]:
    """The ``boxes`` that are in ``region``, counted from its corner."""
    return [_move(box, -region[0], -region[1]) if region else box for box in boxes if is_inside(box, region)]


def to_frame_coordinates(found: Iterable[TimedBox], region: Region | None) -> list[TimedBox]:
    """What was ``found`` in ``region``, counted from the frame's corner."""
    return [replace(each, box=_move(each.box, *region[:2])) if region else each for each in found]


def _move(box: Box, x: int, y: int) -> Box:
    return Box(box.x0 + x, box.y0 + y, box.x1 + x, box.y1 + y)
