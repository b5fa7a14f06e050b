"""InsightFace's face detector SCRFD, with which SkyReels-A1's scripts find the largest face and its five key points.

Guo et al., *Sample and Computation Redistribution for Efficient Face Detection* (2021). The pre- and post-processing
follow ``model_zoo/scrfd.py`` of the package ``insightface`` (MIT licence), which need not be installed.
"""

from collections.abc import Sequence

import cv2
import numpy as np

from faceloom.array_types import Floats32, Frame
from faceloom.storage.location import AnyPath, location
from faceloom.weights.onnx import read_network

_SIDE_PX = 320
"""The side of the model's square input, which is ``det_size`` in SkyReels-A1's scripts."""
_STRIDES = (8, 16, 32)
_ANCHORS_PER_CELL = 2
_MIN_SCORE = 0.5
_MAX_IOU = 0.4
"""The IoU with a better box above which non-maximum suppression discards a box."""
_SCORE_WIDTH = 1
"""The number of values per anchor in an output of scores."""
_BOX_WIDTH = 4
"""The number of values per anchor in an output of boxes."""
_POINTS_WIDTH = 10
"""The number of values per anchor in an output of key points."""


class Scrfd:
    """The detector in the ONNX ``file``, run on the CPU. Creating it raises :class:`UserError` if OpenCV cannot read
    the file.
    """

    def __init__(self, file: AnyPath) -> None:
        self._net = read_network(location(file), "faceloom evaluate")

    def largest(self, frame: Frame) -> Floats32 | None:
        """Return the five key points ``[5, 2]`` in px of the largest face in a frame (uint8 RGB), or None if there is
        no face.
        """
        # Fit the frame into the top left corner of a black square, keeping its aspect ratio.
        height, width = frame.shape[:2]
        ratio = height / width
        resized_wh = (int(_SIDE_PX / ratio), _SIDE_PX) if ratio > 1 else (_SIDE_PX, int(_SIDE_PX * ratio))
        scale = resized_wh[1] / height
        canvas = np.zeros((_SIDE_PX, _SIDE_PX, 3), np.uint8)
        canvas[: resized_wh[1], : resized_wh[0]] = cv2.resize(frame, resized_wh)
        self._net.setInput(cv2.dnn.blobFromImage(canvas, 1 / 128, mean=(127.5, 127.5, 127.5)))
        outputs = self._net.forward(self._net.getUnconnectedOutLayersNames())
        boxes, points = decode(outputs, _SIDE_PX)
        if not len(boxes):
            return None
        box_sizes = boxes[:, 2:4] - boxes[:, :2]
        return np.asarray(points[np.argmax(box_sizes.prod(axis=1))] / scale, np.float32)


def decode(outputs: Sequence[Floats32], side_px: int) -> tuple[Floats32, Floats32]:
    """Convert the model's raw outputs to detections, with the best score first, after non-maximum suppression.

    Args:
        outputs: Three arrays per stride, in any order: the scores ``[A, 1]``, and the distances from each of the A
            anchors to the box's sides ``[A, 4]`` and to the key points ``[A, 10]``. Distances are in strides.
        side_px: The side of the model's square input.

    Returns:
        The boxes ``[N, 4]`` as x0, y0, x1, y1, and the key points ``[N, 5, 2]``, both in px of the model's input.
    """
    # Identify each output by its number of values per anchor and its number of anchors.
    outputs_by_shape: dict[tuple[int, int], Floats32] = {}
    for output in outputs:
        for num_values in (_SCORE_WIDTH, _BOX_WIDTH, _POINTS_WIDTH):
            if output.shape[-1] == num_values:
                rows = output.reshape(-1, num_values)
                outputs_by_shape[num_values, len(rows)] = rows

    scores = []
    boxes = []
    points = []
    for stride in _STRIDES:
        cells_per_side = side_px // stride
        num_anchors = _ANCHORS_PER_CELL * cells_per_side**2

        # List the (x, y) of each grid cell in px, row by row. The anchors of one cell share this position.
        anchor_centres = (
            np.stack([*np.mgrid[:cells_per_side, :cells_per_side][::-1]], axis=-1).reshape(-1, 2).astype(np.float32)
            * stride
        )
        anchor_centres = np.repeat(anchor_centres, _ANCHORS_PER_CELL, axis=0)
        is_confident = outputs_by_shape[_SCORE_WIDTH, num_anchors][:, 0] >= _MIN_SCORE
        anchor_centres = anchor_centres[is_confident]
        side_distances = outputs_by_shape[_BOX_WIDTH, num_anchors][is_confident] * stride
        scores.append(outputs_by_shape[_SCORE_WIDTH, num_anchors][is_confident, 0])
        boxes.append(
            np.concatenate([anchor_centres - side_distances[:, :2], anchor_centres + side_distances[:, 2:]], axis=1)
        )
        points.append(
            anchor_centres[:, None]
            + outputs_by_shape[_POINTS_WIDTH, num_anchors][is_confident].reshape(-1, 5, 2) * stride
        )

    order = np.argsort(-np.concatenate(scores), kind="stable")
    sorted_boxes = np.concatenate(boxes)[order]
    sorted_points = np.concatenate(points)[order]
    kept_indices = _suppress_overlaps(sorted_boxes)
    return sorted_boxes[kept_indices], sorted_points[kept_indices]


def _suppress_overlaps(boxes: Floats32) -> list[int]:
    """Run non-maximum suppression on boxes that are sorted best first, and return the indices of those that remain."""
    kept_indices: list[int] = []

    # As in InsightFace, a box includes its last row and column of pixels, hence each ``+ 1``.
    areas = (boxes[:, 2] - boxes[:, 0] + 1) * (boxes[:, 3] - boxes[:, 1] + 1)
    remaining = np.arange(len(boxes))
    while len(remaining):
        best = remaining[0]
        other_indices = remaining[1:]
        kept_indices.append(int(best))
        w = (
            np.minimum(boxes[best, 2], boxes[other_indices, 2])
            - np.maximum(boxes[best, 0], boxes[other_indices, 0])
            + 1
        )
        h = (
            np.minimum(boxes[best, 3], boxes[other_indices, 3])
            - np.maximum(boxes[best, 1], boxes[other_indices, 1])
            + 1
        )
        intersections = np.maximum(0, w) * np.maximum(0, h)
        remaining = other_indices[intersections / (areas[best] + areas[other_indices] - intersections) <= _MAX_IOU]
    return kept_indices
