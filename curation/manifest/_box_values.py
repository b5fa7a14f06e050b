"""Reads and checks the four numbers of a box. Each ``ValueError`` continues "'1,2,3' …"."""

import math
import re
from collections.abc import Sequence

from faceloom.inputs.cell_values import number

Box = tuple[float, float, float, float]
"""Left, top, right and bottom: in px, or as shares of the frame if all are at most 1."""

_MOST_SHARE = 2
"""Shares reach beyond 1 where a box overhangs the frame. No box in px ends that early."""
_LEAST_PX = 8


def parse_box_numbers(text: str) -> list[float]:
    """The numbers of ``[1, 2, 3, 4]``, ``1 2 3 4`` or ``0,1;0,2;0,3;0,4``; none if there is anything else."""
    bare = re.sub(r"[\[\](){}'\"]|Decimal", " ", text).strip()
    try:
        return [
            number(part.strip(), comma_is_decimal=True) for part in re.split(";" if ";" in bare else r"[\s,|]+", bare)
        ]
    except ValueError:
        return []


def validate_box(corners: Sequence[float]) -> Box:
    """The box with these corners, without what is known to lie outside the frame."""
    if len(corners) != 4 or not all(map(math.isfinite, corners)):
        raise ValueError("is not a box of four numbers")
    in_shares = max(corners) <= _MOST_SHARE
    left, top, right, bottom = (min(max(0.0, float(each)), 1.0 if in_shares else math.inf) for each in corners)
    if corners[0] >= corners[2] or corners[1] >= corners[3]:
        raise ValueError("is not a box: right must be more than left, and bottom more than top")
    if left >= right or top >= bottom:
        raise ValueError("lies outside the frame")
    if not in_shares and min(right - left, bottom - top) < _LEAST_PX:
        raise ValueError("is too small for a face; give all four numbers in pixels, or all as shares of the frame")
    return left, top, right, bottom
