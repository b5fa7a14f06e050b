"""What MediaPipe's networks for faces and for hands share: running them with LiteRT, what they see, and their detectors."""

from collections.abc import Callable, Sequence
from functools import lru_cache

import cv2
import numpy as np
import scipy  # imports its parts at first use; most processes that import this module run no network
from ai_edge_litert.interpreter import Interpreter

from faceloom.landmarks.native_log import held_back

Network = Callable[[np.ndarray], list[np.ndarray]]


def load(model: bytes) -> Network:
    """A network as a function of its one input, which may lack the first axis, of length 1."""
    with held_back():
        interpreter = Interpreter(model_content=model, num_threads=1)
        interpreter.allocate_tensors()
    given = interpreter.get_input_details()[0]["index"]
    returned = [tensor["index"] for tensor in interpreter.get_output_details()]

    def run(values: np.ndarray) -> list[np.ndarray]:
        interpreter.set_tensor(given, values[None])
        interpreter.invoke()
        return [interpreter.get_tensor(index) for index in returned]

    return run


def warp(picture: np.ndarray, to_picture: np.ndarray, side: int, border: int) -> np.ndarray:
    """The part of ``picture`` that a network sees, ``side`` px square. ``to_picture[2, 3]`` maps its px to the picture's."""
    return np.asarray(cv2.remap(picture, *_places(*to_picture.ravel(), side), cv2.INTER_LINEAR, borderMode=border))


@lru_cache(maxsize=32)  # the census looks at the same tiles of each frame
def _places(
    xx: float, xy: float, x0: float, yx: float, yy: float, y0: float, side: int
) -> tuple[np.ndarray, np.ndarray]:
    """Where in the picture each px of a square lies, as ``remap`` takes it: whole px ``[S, S, 2]``, and the rest.

    Places are rounded to 1/32 px, as in MediaPipe: ``warpAffine`` of later versions of OpenCV gives slightly other landmarks.
    """
    at = np.arange(side)
    x = np.rint(32 * xx * at + (32 * xy * at[:, None] + 32 * x0)).astype(np.int32)
    y = np.rint(32 * yx * at + (32 * yy * at[:, None] + 32 * y0)).astype(np.int32)
    whole = np.empty((side, side, 2), np.int16)
    whole[..., 0], whole[..., 1] = x >> 5, y >> 5
    return whole, ((y & 31) * 32 + (x & 31)).astype(np.uint16)


class Detector:
    """A network that finds boxes with some points in a square of ``side`` px.

    ``grids`` are the grids of its anchors: cells along a side, and anchors in each cell. ``lowest`` is the input for black,
    0 or -1; white is 1.
    """

    def __init__(self, model: bytes, side: int, grids: Sequence[tuple[int, int]], lowest: int) -> None:
        self._network = load(model)
        self._side = side
        self._anchors = np.concatenate([_anchors(cells, each) for cells, each in grids])
        self._white = np.float32(255 / (1 - lowest))
        self._lowest = np.float32(lowest)

    def detect(
        self, picture: np.ndarray, corner: np.ndarray, size: float, max_overlap: float, min_score: float
    ) -> list[tuple[float, np.ndarray]]:
        """What is in the square of ``size`` px at ``corner[2]`` of ``picture`` (uint8 RGB ``[H, W, 3]``), best first.

        The square may reach beyond the picture. Returns scores, and points in px of the picture, ``[2 + P, 2]``: the top left
        and bottom right of the box, then its points. Candidates whose boxes have an IoU above ``max_overlap`` are averaged
        into one, weighted by their scores.
        """
        to_picture = np.column_stack([np.eye(2) * size / self._side, corner])
        pixels = warp(picture, to_picture, self._side, cv2.BORDER_CONSTANT)
        values, logits = self._network(pixels / self._white + self._lowest)
        scores = scipy.special.expit(logits[0, :, 0])
        likely = np.flatnonzero(scores >= min_score)
        if not len(likely):
            return []
        likely = likely[np.argsort(-scores[likely], kind="stable")]
        # Centre, size and points; all but the size are relative to the anchor.
        values = values[0, likely].reshape(len(likely), -1, 2) / self._side
        anchors = self._anchors[likely, None]
        half = values[:, 1:2] / 2
        centre = values[:, :1] + anchors
        points = np.concatenate([centre - half, centre + half, values[:, 2:] + anchors], axis=1) * size + corner
        return _merged(scores[likely], points, max_overlap)


def _anchors(cells: int, each: int) -> np.ndarray:
    """The centres of a grid of ``cells`` × ``cells``, row by row, ``each`` times: ``[N, 2]`` (x, y), 0 to 1."""
    centres = (np.arange(cells) + 0.5) / cells
    grid = np.stack(np.meshgrid(centres, centres), axis=-1).reshape(-1, 2)
    return np.repeat(grid, each, axis=0)


def _merged(scores: np.ndarray, points: np.ndarray, max_overlap: float) -> list[tuple[float, np.ndarray]]:
    """Weighted non-maximum suppression of ``points[N, 2 + P, 2]`` (two corners first), sorted by ``scores[N]``."""
    found = []
    while len(scores):
        low = np.maximum(points[:, 0], points[0, 0])
        shared = np.prod(np.maximum(np.minimum(points[:, 1], points[0, 1]) - low, 0), axis=1)
        areas = np.prod(points[:, 1] - points[:, 0], axis=1)
        same = shared > max_overlap * (areas + areas[0] - shared)
        same[0] = True
        found.append((float(scores[0]), np.average(points[same], axis=0, weights=scores[same])))
        scores = scores[~same]
        points = points[~same]
    return found
