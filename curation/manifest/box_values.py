"""Parse and validate the bounding box that says which person a manifest entry is about.

The message of each ``ValueError`` is written to follow the offending value, as in "'1,2,3' is not a box of four numbers".
"""

import math
import re
from collections.abc import Sequence

from faceloom.tables.cell_values import number

Box = tuple[float, float, float, float]
"""``(left, top, right, bottom)`` in pixels, or as fractions of the frame if all four are at most 1.

A box without width and height is a *point*, which selects the face that covers it.
"""

_MAX_FRACTION = 2
"""Coordinates are read as fractions of the frame if none exceeds this value.

Fractions exceed 1 where a box overhangs the frame, and no box in pixels ends this close to the origin.
"""
_MIN_SIDE_PX = 8
"""The minimum width and height of a box that is given in pixels."""


def parse_box_numbers(text: str) -> list[float]:
    """Return the numbers in a text such as ``[1, 2, 3, 4]``, ``1 2 3 4`` or ``0,1;0,2;0,3;0,4``.

    The result is empty if any item is not a number. The number of items is not checked.
    """
    bare_text = re.sub(r"[\[\](){}'\"]|Decimal", " ", text).strip()
    try:
        return [
            number(part.strip(), comma_is_decimal=True)
            for part in re.split(";" if ";" in bare_text else r"[\s,|]+", bare_text)
        ]
    except ValueError:
        return []


def validate_box(corners: Sequence[float], *, allows_point: bool = False) -> Box:
    """Check the coordinates ``(left, top, right, bottom)``, and return them without the part known to lie outside the
    frame.

    Negative values become 0, and fractions above 1 become 1. Pixels have no upper limit, because the frame size is
    unknown.

    Args:
        allows_point: Whether a box without width and height is valid. Detectors also write one if they find no face.

    Raises:
        ValueError: If the values are not four finite numbers in the right order, or if the box lies outside the frame,
            or is in pixels and too small for a face.
    """
    if len(corners) != 4 or not all(map(math.isfinite, corners)):
        raise ValueError("is not a box of four numbers")
    is_fractional = max(corners) <= _MAX_FRACTION
    left, top, right, bottom = (
        min(max(0.0, float(coordinate)), 1.0 if is_fractional else math.inf) for coordinate in corners
    )
    if allows_point and corners[0] == corners[2] and corners[1] == corners[3]:
        if min(corners) <= 0 or (is_fractional and max(corners) >= 1):
            raise ValueError("is outside the frame")
        return left, top, right, bottom
    if corners[0] >= corners[2] or corners[1] >= corners[3]:
        raise ValueError("is not a box: right must be more than left, and bottom more than top")
    if left >= right or top >= bottom:
        raise ValueError("is outside the frame")
    if not is_fractional and min(right - left, bottom - top) < _MIN_SIDE_PX:
        raise ValueError("is too small for a face; write all four numbers in pixels, or all as fractions of the frame")
    return left, top, right, bottom
