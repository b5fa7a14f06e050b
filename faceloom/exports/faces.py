"""The face alone, as Wan-Animate's own preparation cuts it out of each frame."""

import cv2
import numpy as np
from numpy.typing import NDArray

from faceloom.landmarks.record import dequantise

SIDE = 512  # px
_AREA = 1.3  # of the box that is cut, divided by that of the face

# The preparation boxes 68 points from the eyebrows to the chin. These are the outermost of them on MediaPipe's mesh.
_JAW = (234, 93, 132, 58, 172, 136, 150, 149, 176, 148, 152, 377, 400, 378, 379, 365, 397, 288, 361, 323, 454)
_BROWS = (70, 63, 105, 66, 107, 336, 296, 334, 293, 300)

Boxes = NDArray[np.float64]


def face_boxes(landmarks: NDArray[np.uint16], source_wh: tuple[int, int], times_s: Boxes, at_s: Boxes) -> Boxes:
    """The boxes [N, 4] (x0, y0, x1, y1 in source px) at the times ``at_s[N]``.

    ``landmarks[T, 478, 3]`` are those of a sample, as stored, at the times ``times_s[T]``. A box is wider and higher than the
    face, and grows three times as far upwards as downwards. It may reach beyond the picture.
    """
    points = dequantise(landmarks)[:, [*_JAW, *_BROWS], :2] * source_wh
    low = points.min(axis=1)
    high = points.max(axis=1)
    more = (np.sqrt(_AREA) - 1) * (high - low)
    return _at(np.concatenate([low - more * [0.5, 0.75], high + more * [0.5, 0.25]], axis=1), times_s, at_s)


def _mesh_boxes(landmarks: NDArray[np.uint16], source_wh: tuple[int, int], times_s: Boxes, at_s: Boxes) -> Boxes:
    """Like :func:`face_boxes`, but tight around all landmarks."""
    points = dequantise(landmarks)[..., :2] * source_wh
    return _at(np.concatenate([points.min(axis=1), points.max(axis=1)], axis=1), times_s, at_s)


def _at(boxes: Boxes, times_s: Boxes, at_s: Boxes) -> Boxes:
    return np.stack([np.interp(at_s, times_s, side) for side in boxes.T], axis=1)


def cut_face(frame: NDArray[np.uint8], box: Boxes) -> NDArray[np.uint8]:
    """The part of ``frame`` (RGB [H, W, 3]) in ``box``, as far as it is in the picture, stretched to [512, 512, 3]."""
    height, width = frame.shape[:2]
    x0, y0, x1, y1 = np.round(box).astype(int)
    x0 = min(max(x0, 0), width - 1)
    y0 = min(max(y0, 0), height - 1)
    inside = frame[y0 : max(y1, y0 + 1), x0 : max(x1, x0 + 1)]
    method = cv2.INTER_AREA if y1 - y0 > SIDE else cv2.INTER_CUBIC
    return np.asarray(cv2.resize(inside, (SIDE, SIDE), interpolation=method))
