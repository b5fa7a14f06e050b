"""Load MediaPipe's face and hand models with LiteRT, crop their inputs, and decode their detections."""

from collections.abc import Callable, Sequence
from functools import lru_cache

import cv2
import numpy as np
import scipy  # Its submodules load on first use, and most processes that import this module run no model.

from faceloom.landmarks.mediapipe.native_log import capture_stderr

Network = Callable[[np.ndarray], list[np.ndarray]]
"""A model as a function from its one input, without the batch axis, to its outputs."""


def load(model: bytes) -> Network:
    """Load a ``.tflite`` model as a function that runs on one thread.

    The function adds a batch axis of length 1 to its one input, and returns the list of the model's outputs.
    """
    from ai_edge_litert.interpreter import Interpreter  # Most processes that import this module run no model.

    with capture_stderr():
        interpreter = Interpreter(model_content=model, num_threads=1)
        interpreter.allocate_tensors()
    input_index = interpreter.get_input_details()[0]["index"]
    output_indices = [tensor["index"] for tensor in interpreter.get_output_details()]

    def run(values: np.ndarray) -> list[np.ndarray]:
        interpreter.set_tensor(input_index, values[None])
        interpreter.invoke()
        return [interpreter.get_tensor(index) for index in output_indices]

    return run


def warp(picture: np.ndarray, to_picture: np.ndarray, side: int, border: int) -> np.ndarray:
    """Sample a model's square input from an image, with bilinear interpolation.

    Args:
        picture: The image.
        to_picture: The affine map ``[2, 3]`` from px of the square to px of the image.
        side: The side of the square in px.
        border: OpenCV's border mode for pixels outside the image.
    """
    return np.asarray(
        cv2.remap(picture, *_build_remap_tables(*to_picture.ravel(), side), cv2.INTER_LINEAR, borderMode=border)
    )


@lru_cache(maxsize=32)  # Sparse face detection searches the same tiles in every frame.
def _build_remap_tables(
    xx: float, xy: float, x0: float, yx: float, yy: float, y0: float, side: int
) -> tuple[np.ndarray, np.ndarray]:
    """Return the two fixed-point maps with which ``cv2.remap`` samples a square of ``side`` px.

    The first six arguments are the rows of the affine map from the square to the image. Positions are rounded to 1/32
    px, as in MediaPipe: ``warpAffine`` of later versions of OpenCV gives slightly different landmarks.

    Returns:
        The whole-pixel positions ``[S, S, 2]``, and the codes of their fractional parts ``[S, S]``.
    """
    coordinates = np.arange(side)
    x = np.rint(32 * xx * coordinates + (32 * xy * coordinates[:, None] + 32 * x0)).astype(np.int32)
    y = np.rint(32 * yx * coordinates + (32 * yy * coordinates[:, None] + 32 * y0)).astype(np.int32)

    # ``x`` and ``y`` count 1/32 px, so their lowest five bits are the fraction. OpenCV expects both fractions in one
    # code, with that of y in the higher bits.
    integer_positions = np.empty((side, side, 2), np.int16)
    integer_positions[..., 0] = x >> 5
    integer_positions[..., 1] = y >> 5
    return integer_positions, ((y & 31) * 32 + (x & 31)).astype(np.uint16)


class Detector:
    """An anchor-based detection model that finds boxes with key points, such as BlazeFace or the palm detector.

    Args:
        model: The ``.tflite`` file.
        side: The side of the model's square input, in px.
        grids: For each grid of anchors, the number of cells along a side and the number of anchors per cell.
        black_value: The input value for black, 0 or -1. White is 1.
    """

    def __init__(self, model: bytes, side: int, grids: Sequence[tuple[int, int]], black_value: int) -> None:
        self._network = load(model)
        self._side = side
        self._anchors = np.concatenate(
            [_build_anchors(num_cells, anchors_per_cell) for num_cells, anchors_per_cell in grids]
        )
        self._pixel_divisor = np.float32(255 / (1 - black_value))
        self._lowest = np.float32(black_value)

    def detect(
        self, picture: np.ndarray, corner: np.ndarray, size: float, max_overlap: float, min_score: float
    ) -> list[tuple[float, np.ndarray]]:
        """Detect objects in a square region of an image.

        Args:
            picture: The image, uint8 RGB ``[H, W, 3]``.
            corner: The top left corner of the square, ``[2]``, in px. The square may reach beyond the image.
            size: The side of the square in px.
            max_overlap: Candidates whose boxes have a higher IoU are averaged into one, weighted by their scores.
            min_score: The minimum probability of a candidate.

        Returns:
            A score and points ``[2 + P, 2]`` for each object, the highest score first. The points are in px of the
            image: the top left and bottom right corners of the box, followed by the key points.
        """
        input_to_image = np.column_stack([np.eye(2) * size / self._side, corner])
        pixels = warp(picture, input_to_image, self._side, cv2.BORDER_CONSTANT)
        regressions, logits = self._network(pixels / self._pixel_divisor + self._lowest)
        scores = scipy.special.expit(logits[0, :, 0])
        candidates = np.flatnonzero(scores >= min_score)
        if not len(candidates):
            return []
        candidates = candidates[np.argsort(-scores[candidates], kind="stable")]
        # Each row holds the centre, the size and the key points. All but the size are relative to the anchor.
        regressions = regressions[0, candidates].reshape(len(candidates), -1, 2) / self._side
        anchors = self._anchors[candidates, None]
        half_size = regressions[:, 1:2] / 2
        centre = regressions[:, :1] + anchors
        points = (
            np.concatenate([centre - half_size, centre + half_size, regressions[:, 2:] + anchors], axis=1) * size
            + corner
        )
        return _merge_overlapping(scores[candidates], points, max_overlap)


def _build_anchors(num_cells: int, anchors_per_cell: int) -> np.ndarray:
    """Return the anchor centres of a square grid, row by row, as ``[N, 2]`` (x, y) from 0 to 1."""
    centres = (np.arange(num_cells) + 0.5) / num_cells
    grid = np.stack(np.meshgrid(centres, centres), axis=-1).reshape(-1, 2)
    return np.repeat(grid, anchors_per_cell, axis=0)


def _merge_overlapping(scores: np.ndarray, points: np.ndarray, max_overlap: float) -> list[tuple[float, np.ndarray]]:
    """Merge overlapping candidates by weighted non-maximum suppression, and return a score and points for each object.

    Args:
        scores: The candidates' scores, ``[N]``, in descending order.
        points: Their points, ``[N, 2 + P, 2]``, starting with the two corners of the box.
        max_overlap: Candidates whose IoU with the best remaining one exceeds this are averaged with it.
    """
    detections = []
    while len(scores):
        top_left = np.maximum(points[:, 0], points[0, 0])
        intersections = np.prod(np.maximum(np.minimum(points[:, 1], points[0, 1]) - top_left, 0), axis=1)
        areas = np.prod(points[:, 1] - points[:, 0], axis=1)
        is_same_object = intersections > max_overlap * (areas + areas[0] - intersections)
        is_same_object[0] = True
        detections.append(
            (float(scores[0]), np.average(points[is_same_object], axis=0, weights=scores[is_same_object]))
        )
        scores = scores[~is_same_object]
        points = points[~is_same_object]
    return detections
