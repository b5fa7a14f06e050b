"""Find borders, bands and the rims of slides: *strips* of one flat colour beyond a long horizontal or vertical edge."""

from collections.abc import Iterator, Sequence

import cv2
import numpy as np

from faceloom.landmarks.landmarker import Box

_MIN_EDGE_LEVELS = 10
"""The minimum difference in grey levels across an edge, measured over two pixels."""
_MIN_EDGE_LENGTH = 0.35
"""The minimum length of an edge, as a fraction of the image's shorter side."""
_SMEAR_PX = 3
"""How far beyond an edge the strip's colour is sampled, because the edge itself is smeared."""
_FLAT_LEVELS = 1
"""How far the grey values of a flat strip may be from their median."""
_MIN_FLAT_FRACTION = 0.8
"""The fraction of the sampled row that must be flat."""
_THIN_STRIP_LEVELS = 6
"""How far the grey values of a thin strip may be from their median. Compression leaves none of its rows flat."""


def find_strips(first_grey: np.ndarray, last_grey: np.ndarray, faces: Sequence[Box]) -> Iterator[Box]:
    """Yield the boxes of the strips whose edge is in both grey images (uint8 ``[H, W]``), in their px.

    All faces must lie on one side of the edge. The strip reaches from the edge to the image's border on the other side.
    """
    yield from _find_horizontal_strips(first_grey, last_grey, [(face.y0, face.y1) for face in faces])
    for box in _find_horizontal_strips(
        cv2.transpose(first_grey), cv2.transpose(last_grey), [(face.x0, face.x1) for face in faces]
    ):
        yield Box(box.y0, box.x0, box.y1, box.x1)


def _find_horizontal_strips(
    first_grey: np.ndarray, last_grey: np.ndarray, face_spans: Sequence[tuple[float, float]]
) -> Iterator[Box]:
    """Yield the strips above or below all faces. ``face_spans`` holds the top and the bottom of each face."""
    # Find the edges that both images have. The opening then keeps only the long horizontal runs of them. Row y of these
    # masks is centred on row y + 1 of the image.
    edges = np.minimum(*(cv2.absdiff(grey[2:], grey[:-2]) for grey in (first_grey, last_grey))) >= _MIN_EDGE_LEVELS
    kernel = np.ones((1, round(_MIN_EDGE_LENGTH * min(first_grey.shape)) | 1), np.uint8)
    long_edges = cv2.morphologyEx(edges.view(np.uint8), cv2.MORPH_OPEN, kernel, borderValue=(0,))
    for x, y, width, height, _ in cv2.connectedComponentsWithStats(long_edges)[2][1:].tolist():
        if all(y + height < top for top, _ in face_spans):
            row = max(y + 1 - _SMEAR_PX, 0)
            box = Box(x, 0, x + width, y + height + 1)
        elif all(y > bottom for _, bottom in face_spans):
            row = min(y + height + _SMEAR_PX, len(first_grey) - 1)
            box = Box(x, y + 1, x + width, len(first_grey))
        else:
            continue

        # Check in one row beyond the edge, on the side away from the faces, that the strip has a flat colour.
        strip_row = first_grey[row, x : x + width]
        tolerance = _THIN_STRIP_LEVELS if box.height <= 4 * _SMEAR_PX else _FLAT_LEVELS
        if np.mean(np.abs(strip_row - np.median(strip_row)) <= tolerance) >= _MIN_FLAT_FRACTION:
            yield box
