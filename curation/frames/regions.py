"""Convert images and boxes between a frame and a region of it, such as one panel of a split screen.

A region is x, y, width and height in source px. Where a region may be None, that stands for the whole frame.
"""

from collections.abc import Iterable
from dataclasses import replace

import numpy as np

from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.landmarks.landmarker import Box, Region


def is_inside(box: Box, region: Region | None) -> bool:
    """Return whether the centre of ``box`` is in ``region``. None stands for the whole frame."""
    return region is None or _translate_box(Box(0, 0, *region[2:]), *region[:2]).holds(box.centre)


def crop_to_region(frame: np.ndarray, region: Region | None) -> np.ndarray:
    """Return the part of ``frame`` ``[H, W, ...]`` in ``region``, or the frame itself if the region is None."""
    if region is None:
        return frame
    x, y, width, height = region
    return np.ascontiguousarray(frame[y : y + height, x : x + width])


def blank_outside(grey: np.ndarray, region: Region) -> np.ndarray:
    """Return a copy of ``grey[H, W]`` in which everything outside ``region`` repeats the region's edge pixels."""
    x, y, _, _ = region
    inside = crop_to_region(grey, region)
    bottom_padding, right_padding = np.subtract(grey.shape, inside.shape) - (y, x)
    return np.pad(inside, ((y, bottom_padding), (x, right_padding)), mode="edge")


def to_region_coordinates(boxes: Iterable[Box], region: Region | None) -> list[Box]:
    """Return the boxes whose centre is in ``region``, with coordinates relative to its top left corner."""
    return [_translate_box(box, -region[0], -region[1]) if region else box for box in boxes if is_inside(box, region)]


def to_frame_coordinates(timed_boxes: Iterable[TimedBox], region: Region | None) -> list[TimedBox]:
    """Convert timed boxes from coordinates relative to ``region`` to those of the whole frame."""
    return [
        replace(timed_box, box=_translate_box(timed_box.box, *region[:2])) if region else timed_box
        for timed_box in timed_boxes
    ]


def _translate_box(box: Box, x: int, y: int) -> Box:
    """Return ``box`` shifted by ``x`` and ``y`` px."""
    return Box(box.x0 + x, box.y0 + y, box.x1 + x, box.y1 + y)
