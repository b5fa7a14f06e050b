"""Run PP-OCRv4's two text models: the detector of text lines, and the recogniser, which shows whether a line is legible.

Their inputs and outputs are the same as inside PaddleOCR, but its pipeline is not used. The detector predicts a
probability for each pixel, which marks a shrunken *core* of each line.
"""

from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np

from faceloom.weights.onnx import open_session

_STRIDE = 32
"""The sides of the detector's input must be multiples of this."""
_MIN_PIXEL_PROBABILITY = 0.3
"""The probability above which a pixel belongs to a line's core."""
_GROWTH = 1.6
"""A line extends beyond its core on each side by this multiple of the core's area / perimeter."""
_MIN_CORE_PX = 3.0
"""The minimum width and height of a line's core."""

_LINE_PX = 48
"""The height of a line in the recogniser's input."""
_MIN_INPUT_WIDTH = 320
"""The recogniser's input is padded to this width in px."""
_MAX_INPUT_WIDTH = 2400
"""Longer lines are squeezed to this width in px."""
_MIN_VERTICAL_ASPECT = 1.5
"""A line that is this many times as high as it is wide is read from top to bottom."""
_BLANK = 0
"""The class that the recogniser predicts between characters (the CTC blank)."""


@dataclass(frozen=True, eq=False)
class Line:
    """A detection that looks like a line of text.

    Attributes:
        corners: Its corners in px, float32 ``[4, 2]``, clockwise from the top left of the text.
        score: The mean probability of text in its core.
    """

    corners: np.ndarray
    score: float


@dataclass(frozen=True)
class LineReading:
    """The result of reading one line.

    Attributes:
        characters: The number of characters, including spaces.
        confidence: Their mean probability, or 0 if there are none.
    """

    characters: int
    confidence: float


class LineFinder:
    """The text detector in the ONNX file ``detector``, without the recogniser."""

    def __init__(self, detector: Path) -> None:
        self._session = open_session(detector)

    def __call__(self, picture: np.ndarray, min_score: float) -> list[Line]:
        """Return the text lines in ``picture`` (uint8 RGB ``[H, W, 3]``) whose score is at least ``min_score``."""
        height, width = picture.shape[:2]
        padded = cv2.copyMakeBorder(picture, 0, -height % _STRIDE, 0, -width % _STRIDE, cv2.BORDER_REPLICATE)
        probabilities = self._session.run(None, {"x": _make_input_blob(padded)})[0][0, 0, :height, :width]
        lines = []
        for contour in cv2.findContours(
            (probabilities > _MIN_PIXEL_PROBABILITY).astype(np.uint8), cv2.RETR_EXTERNAL, cv2.CHAIN_APPROX_NONE
        )[0]:
            centre, size, angle = cv2.minAreaRect(contour)
            core_corners = cv2.boxPoints((centre, size, angle))
            if min(size) < _MIN_CORE_PX or (score := _compute_mean_inside(probabilities, core_corners)) < min_score:
                continue
            growth = _GROWTH * size[0] * size[1] / (size[0] + size[1])  # This covers both sides together.
            line_corners = cv2.boxPoints((centre, (size[0] + growth, size[1] + growth), angle))
            lines.append(Line(_order_corners(line_corners), score))
        return lines


class TextFinder:
    """Finds lines of text in an image, and reads them. Both models run on the CPU.

    Args:
        detector: The detector's ONNX file.
        reader: The recogniser's ONNX file.
    """

    def __init__(self, detector: Path, reader: Path) -> None:
        self._lines = LineFinder(detector)
        self._reader = open_session(reader)

    def lines(self, picture: np.ndarray, min_score: float) -> list[Line]:
        """Return the text lines in ``picture`` (uint8 RGB ``[H, W, 3]``) whose score is at least ``min_score``."""
        return self._lines(picture, min_score)

    def read(self, picture: np.ndarray, line: np.ndarray) -> LineReading:
        """Read one line of text, and return the number of its characters and their mean probability.

        ``line`` holds the line's corners in ``picture``, ``[4, 2]``, as in :class:`Line`.
        """
        line_width, line_height = (float(np.linalg.norm(line[corner] - line[0])) for corner in (1, 3))
        if line_height >= _MIN_VERTICAL_ASPECT * line_width:
            line, line_width, line_height = np.roll(line, -1, axis=0), line_height, line_width
        width = int(np.clip(np.ceil(_LINE_PX * line_width / max(line_height, 1e-6)), 1, _MAX_INPUT_WIDTH))
        target = np.array([[0, 0], [width, 0], [width, _LINE_PX]], np.float32)
        to_input = cv2.getAffineTransform(line[:3].astype(np.float32), target)
        line_image = cv2.warpAffine(
            picture, to_input, (width, _LINE_PX), flags=cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE
        )

        blob = _make_input_blob(line_image)
        blob = np.pad(blob, ((0, 0), (0, 0), (0, 0), (0, max(0, _MIN_INPUT_WIDTH - width))))
        probabilities = self._reader.run(None, {"x": blob})[0][0]

        # Decode greedily as in CTC: drop blanks and repeated classes.
        classes = probabilities.argmax(axis=1)
        is_character = (classes != _BLANK) & (classes != np.concatenate([[_BLANK], classes[:-1]]))
        return LineReading(
            int(is_character.sum()),
            float(probabilities.max(axis=1)[is_character].mean()) if is_character.any() else 0.0,
        )


def _make_input_blob(image: np.ndarray) -> np.ndarray:
    """Convert an RGB image to the input of both models: BGR from -1 to 1, ``[1, 3, H, W]``."""
    return np.asarray(cv2.dnn.blobFromImage(image, 1 / 127.5, mean=(127.5, 127.5, 127.5), swapRB=True))


def _compute_mean_inside(values: np.ndarray, corners: np.ndarray) -> float:
    """Return the mean of ``values[H, W]`` inside the convex polygon with the given ``corners``."""
    mask = np.zeros(values.shape, np.uint8)
    cv2.fillConvexPoly(mask, corners.round().astype(np.int32), 1)
    return float(cv2.mean(values, mask)[0])


def _order_corners(corners: np.ndarray) -> np.ndarray:
    """Return the ``corners[4, 2]`` of a roughly horizontal rectangle in clockwise order, starting at the top left."""
    left, right = np.split(corners[np.argsort(corners[:, 0], kind="stable")], 2)
    top_left, bottom_left = left[np.argsort(left[:, 1], kind="stable")]
    top_right, bottom_right = right[np.argsort(right[:, 1], kind="stable")]
    return np.stack([top_left, top_right, bottom_right, bottom_left])
