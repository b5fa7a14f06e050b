"""Finds borders, bands and the rims of slides: one flat colour beyond a long edge that follows a row or column of px."""

from collections.abc import Iterator, Sequence

import cv2
import numpy as np

from faceloom.landmarks.landmarker import Box

_STEP = 10  # levels, across two px
_LONG = 0.35  # of the picture's short side
_SMEAR_PX = 3
_FLAT, _FLAT_SHARE = 1, 0.8  # levels, and the share of a line that is so near to its median
_RINGING = 6  # levels: compression leaves no line of a thin strip flat


def find_strips(first: np.ndarray, last: np.ndarray, faces: Sequence[Box]) -> Iterator[Box]:
    """What is beyond such edges, seen from all ``faces``, in both grey pictures (uint8 ``[H, W]``). Boxes are in their px."""
    yield from _find_level(first, last, [(face.y0, face.y1) for face in faces])
    for box in _find_level(cv2.transpose(first), cv2.transpose(last), [(face.x0, face.x1) for face in faces]):
        yield Box(box.y0, box.x0, box.y1, box.x1)


def _find_level(first: np.ndarray, last: np.ndarray, faces: Sequence[tuple[float, float]]) -> Iterator[Box]:
    edges = np.minimum(*(cv2.absdiff(grey[2:], grey[:-2]) for grey in (first, last))) >= _STEP
    line = np.ones((1, round(_LONG * min(first.shape)) | 1), np.uint8)
    long = cv2.morphologyEx(edges.view(np.uint8), cv2.MORPH_OPEN, line, borderValue=(0,))
    for x, y, wide, tall, _ in cv2.connectedComponentsWithStats(long)[2][1:].tolist():
        if all(y + tall < top for top, _ in faces):
            row = max(y + 1 - _SMEAR_PX, 0)
            box = Box(x, 0, x + wide, y + tall + 1)
        elif all(y > bottom for _, bottom in faces):
            row = min(y + tall + _SMEAR_PX, len(first) - 1)
            box = Box(x, y + 1, x + wide, len(first))
        else:
            continue
        beyond = first[row, x : x + wide]
        tolerance = _RINGING if box.height <= 4 * _SMEAR_PX else _FLAT
        if np.mean(np.abs(beyond - np.median(beyond)) <= tolerance) >= _FLAT_SHARE:
            yield box
