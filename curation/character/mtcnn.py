"""The face detector MTCNN (Zhang et al., 2016), a cascade of three small models.

P-Net proposes boxes on an image pyramid. R-Net and then O-Net score the remaining boxes at a higher resolution and
refine them. A *shift* is a model's correction of the four coordinates of a box, in units of the box's size.

The weights are those of the package ``facenet-pytorch`` (MIT), which took them from the authors' release. They are read
directly, so that the package and its old requirements need not be installed.
"""

from collections.abc import Mapping
from pathlib import Path

import cv2
import numpy as np
import torch
import torch.nn.functional as F  # noqa: N812 - its usual name
from torch import Tensor
from torchvision.ops import nms

from faceloom.landmarks.landmarker import Box
from faceloom.weights.state_dicts import load_state_dict

_PYRAMID_FACTOR = 0.709
"""The ratio between consecutive scales of the image pyramid. It halves the area."""
_THRESHOLDS = (0.6, 0.7, 0.7)
"""The scores that a box must exceed in P-Net, R-Net and O-Net."""
_MAX_OVERLAP = 0.7
"""The overlap above which the weaker of two boxes is dropped after R-Net and O-Net."""
_PNET_CELL_PX = 12
"""The side of the square that P-Net sees at one position."""
_PNET_STRIDE_PX = 2
"""The distance between two positions of P-Net."""
_BATCH_SIZE = 512

Weights = Mapping[str, Tensor]


class Mtcnn:
    """The MTCNN detector, on the CPU. The arguments are the weight files of P-Net, R-Net and O-Net."""

    def __init__(self, proposals: Path, refinement: Path, output: Path) -> None:
        self._weights = [load_state_dict(file) for file in (proposals, refinement, output)]

    @torch.inference_mode()
    def detect(self, frame: np.ndarray, min_face_px: float, min_score: float) -> list[tuple[float, Box]]:
        """Return the score and box in px of each face in ``frame`` (uint8 RGB ``[H, W, 3]``) that reaches ``min_score``.

        Args:
            min_face_px: The size of the smallest face to search for.
        """
        boxes = self._propose_boxes(frame, max(min_face_px, _PNET_CELL_PX))

        # Refine the boxes with R-Net and then O-Net. Each stage has its input size in px, its score threshold, and the
        # way in which non-maximum suppression measures overlap: relative to the union, or to the smaller box.
        for run_stage, size, threshold, overlap_mode in (
            (_run_rnet, 24, _THRESHOLDS[1], "union"),
            (_run_onet, 48, _THRESHOLDS[2], "min"),
        ):
            if not len(boxes):
                return []
            boxes = _expand_to_squares(boxes)
            crops = torch.cat([_crop_to_tensor(frame, box, size) for box in boxes.tolist()])
            batches = [crops[start : start + _BATCH_SIZE] for start in range(0, len(crops), _BATCH_SIZE)]
            results = [run_stage(self._weights[1 if size == 24 else 2], batch) for batch in batches]
            scores, shifts = (torch.cat(values) for values in zip(*results, strict=True))
            is_face = scores > threshold
            boxes = _apply_shifts(boxes[is_face], shifts[is_face], scores[is_face])
            boxes = (
                boxes[nms(boxes[:, :4], boxes[:, 4], _MAX_OVERLAP)] if overlap_mode == "union" else by_smaller(boxes)
            )
        return [(score, Box(*corners)) for *corners, score in boxes.tolist() if score >= min_score]

    def _propose_boxes(self, frame: np.ndarray, min_face_px: float) -> Tensor:
        """Run P-Net on all scales of the pyramid, and return its proposals ``[n, 5]``: x0, y0, x1, y1 and score."""
        height, width = frame.shape[:2]
        scale = _PNET_CELL_PX / min_face_px
        boxes_per_scale = [torch.zeros(0, 5)]
        while min(height, width) * scale >= _PNET_CELL_PX:
            size = (int(width * scale + 1), int(height * scale + 1))
            scores, shifts = _run_pnet(
                self._weights[0], _to_input_tensor(cv2.resize(frame, size, interpolation=cv2.INTER_AREA))
            )
            y, x = torch.nonzero(scores > _THRESHOLDS[0], as_tuple=True)
            corners = torch.stack([x, y], 1).float() * _PNET_STRIDE_PX
            boxes = torch.cat([(corners + 1) / scale, (corners + _PNET_CELL_PX) / scale], 1)
            keep = nms(boxes, scores[y, x], 0.5)
            boxes_per_scale.append(_apply_shifts(boxes[keep], shifts[:, y, x].T[keep], scores[y, x][keep]))
            scale *= _PYRAMID_FACTOR
        boxes = torch.cat(boxes_per_scale)
        return boxes[nms(boxes[:, :4], boxes[:, 4], 0.7)]


def _run_pnet(weights: Weights, x: Tensor) -> tuple[Tensor, Tensor]:
    """Return P-Net's scores ``[h, w]`` and shifts ``[4, h, w]`` for all positions in an image ``[1, 3, H, W]``."""
    x = F.max_pool2d(_apply_conv(weights, x, "1"), 2, 2, ceil_mode=True)
    x = _apply_conv(weights, _apply_conv(weights, x, "2"), "3")
    scores = F.conv2d(x, weights["conv4_1.weight"], weights["conv4_1.bias"]).softmax(1)[0, 1]
    return scores, F.conv2d(x, weights["conv4_2.weight"], weights["conv4_2.bias"])[0]


def _run_rnet(weights: Weights, x: Tensor) -> tuple[Tensor, Tensor]:
    """Return R-Net's scores ``[n]`` and shifts ``[n, 4]`` for crops ``[n, 3, 24, 24]``."""
    x = F.max_pool2d(_apply_conv(weights, x, "1"), 3, 2, ceil_mode=True)
    x = F.max_pool2d(_apply_conv(weights, x, "2"), 3, 2, ceil_mode=True)
    return _apply_dense_heads(weights, _apply_conv(weights, x, "3"), "4", "5")


def _run_onet(weights: Weights, x: Tensor) -> tuple[Tensor, Tensor]:
    """Return O-Net's scores ``[n]`` and shifts ``[n, 4]`` for crops ``[n, 3, 48, 48]``."""
    x = F.max_pool2d(_apply_conv(weights, x, "1"), 3, 2, ceil_mode=True)
    x = F.max_pool2d(_apply_conv(weights, x, "2"), 3, 2, ceil_mode=True)
    x = F.max_pool2d(_apply_conv(weights, x, "3"), 2, 2, ceil_mode=True)
    return _apply_dense_heads(weights, _apply_conv(weights, x, "4"), "5", "6")


def _apply_conv(weights: Weights, x: Tensor, layer: str) -> Tensor:
    """Apply the convolution and the PReLU whose weights have the number ``layer``."""
    return F.prelu(
        F.conv2d(x, weights[f"conv{layer}.weight"], weights[f"conv{layer}.bias"]), weights[f"prelu{layer}.weight"]
    )


def _apply_dense_heads(weights: Weights, x: Tensor, layer: str, heads: str) -> tuple[Tensor, Tensor]:
    """Apply a fully connected layer and the two output heads, and return the scores ``[n]`` and shifts ``[n, 4]``.

    ``layer`` and ``heads`` are the numbers in the names of their weights.
    """
    # The weights come from Caffe, which flattens in another order.
    x = x.permute(0, 3, 2, 1).flatten(1)
    x = F.prelu(
        F.linear(x, weights[f"dense{layer}.weight"], weights[f"dense{layer}.bias"]), weights[f"prelu{layer}.weight"]
    )
    scores = F.linear(x, weights[f"dense{heads}_1.weight"], weights[f"dense{heads}_1.bias"]).softmax(1)[:, 1]
    return scores, F.linear(x, weights[f"dense{heads}_2.weight"], weights[f"dense{heads}_2.bias"])


def _to_input_tensor(pixels: np.ndarray) -> Tensor:
    """Convert uint8 ``[H, W, 3]`` to a float tensor ``[1, 3, H, W]`` with values from about -1 to 1."""
    return (torch.from_numpy(np.ascontiguousarray(pixels.transpose(2, 0, 1))).float() - 127.5)[None] / 128


def _crop_to_tensor(frame: np.ndarray, box: list[float], size: int) -> Tensor:
    """Crop ``box``, clipped to the frame, and resize it to an input tensor ``[1, 3, size, size]``."""
    height, width = frame.shape[:2]
    x0, y0, x1, y1 = (int(coordinate) for coordinate in box[:4])
    x0 = min(max(x0 - 1, 0), width - 1)
    y0 = min(max(y0 - 1, 0), height - 1)
    pixels = frame[y0 : max(y0 + 1, min(y1, height)), x0 : max(x0 + 1, min(x1, width))]
    return _to_input_tensor(cv2.resize(pixels, (size, size), interpolation=cv2.INTER_AREA))


def _apply_shifts(boxes: Tensor, shifts: Tensor, scores: Tensor) -> Tensor:
    """Correct the boxes by ``shifts`` ``[n, 4]``, in units of their size, and append their scores, as ``[n, 5]``."""
    size = (boxes[:, 2:4] - boxes[:, :2]).repeat(1, 2)
    return torch.cat([boxes[:, :4] + shifts * size, scores[:, None]], 1)


def _expand_to_squares(boxes: Tensor) -> Tensor:
    """Expand each of the boxes ``[n, 5]`` around its centre to a square."""
    centre = (boxes[:, :2] + boxes[:, 2:4]) / 2
    side = (boxes[:, 2:4] - boxes[:, :2]).amax(1, keepdim=True)
    return torch.cat([centre - side / 2, centre + side / 2, boxes[:, 4:]], 1)


def by_smaller(boxes: Tensor) -> Tensor:
    """Apply non-maximum suppression to boxes ``[n, 5]``, measuring the overlap as a fraction of the smaller box's area.

    A box is dropped if it overlaps a kept box with a higher score by more than :data:`_MAX_OVERLAP`.
    """
    kept_boxes: list[Tensor] = []
    for box in boxes[boxes[:, 4].argsort(descending=True, stable=True)]:
        overlap_widths = [
            (min(float(other[2]), float(box[2])) - max(float(other[0]), float(box[0]))) for other in kept_boxes
        ]
        overlap_heights = [
            (min(float(other[3]), float(box[3])) - max(float(other[1]), float(box[1]))) for other in kept_boxes
        ]
        area = float((box[2] - box[0]) * (box[3] - box[1]))
        overlaps = [
            max(0.0, w) * max(0.0, h) / max(1e-6, min(area, float((other[2] - other[0]) * (other[3] - other[1]))))
            for other, w, h in zip(kept_boxes, overlap_widths, overlap_heights, strict=True)
        ]
        if max(overlaps, default=0.0) <= _MAX_OVERLAP:
            kept_boxes.append(box)
    return torch.stack(kept_boxes) if kept_boxes else boxes
