"""PP-OCRv4's two networks for text: the detector of lines, and the reader that says whether a line can be read.

They see and return what PaddleOCR gives and gets from them, without its pipeline.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import cv2
import numpy as np

from faceloom.curation._overlays.quick_text import LiteRtTextDetector
from faceloom.errors import UserError
from faceloom.weights.onnx import read_network

_STRIDE = 32  # the detector's sides are multiples of it
_TEXT_PX = 0.3  # least probability of a px that belongs to a line
_GROWTH = 1.6  # the detector marks the core of a line. The line itself is larger by this multiple of area / perimeter.
_LEAST_CORE_PX = 3.0

_LINE_PX = 48  # height of a line as the reader sees it
_NARROWEST = 320
_WIDEST = 2400
_UPRIGHT = 1.5  # a line that is this many times as high as wide is read from top to bottom
_BLANK = 0  # what the reader says between characters


@dataclass(frozen=True, eq=False)
class Line:
    """What looks like a line of text: its ``corners[4, 2]`` (float32, px) and the mean probability of its core.

    The corners begin at the top left of the text and go round it clockwise.
    """

    corners: np.ndarray
    score: float


@dataclass(frozen=True)
class Reading:
    """What a line says: the number of its characters, spaces included, and their mean probability; 0 without any."""

    characters: int
    confidence: float


class LineFinder:
    """The detector alone; in LiteRT if ``quick``. Raises :class:`UserError` that names ``wanted_by`` for a bad file."""

    def __init__(self, detector: Path, wanted_by: str, *, quick: bool = False) -> None:
        self._run: Callable[[np.ndarray], np.ndarray]
        if quick:
            self._run = LiteRtTextDetector(detector)
        else:
            self._run = partial(_forward, read_network(detector, wanted_by))

    def __call__(self, picture: np.ndarray, min_score: float) -> list[Line]:
        """As :meth:`TextFinder.lines`."""
        height, width = picture.shape[:2]
        padding = (0, -height % _STRIDE, 0, -width % _STRIDE)
        padded = cv2.copyMakeBorder(picture, *padding, cv2.BORDER_REPLICATE)
        likely = self._run(_blob(padded))[0, 0, :height, :width]
        found = []
        for contour in cv2.findContours((likely > _TEXT_PX).astype(np.uint8), cv2.RETR_EXTERNAL, cv2.CHAIN_APPROX_NONE)[
            0
        ]:
            centre, size, angle = cv2.minAreaRect(contour)
            core = cv2.boxPoints((centre, size, angle))
            if min(size) < _LEAST_CORE_PX or (score := _mean_inside(likely, core)) < min_score:
                continue
            growth = _GROWTH * size[0] * size[1] / (size[0] + size[1])  # on both sides together
            grown = cv2.boxPoints((centre, (size[0] + growth, size[1] + growth), angle))
            found.append(Line(_from_top_left(grown), score))
        return found


class TextFinder:
    """Finds lines of text in a picture, and reads them. Both networks run on the CPU.

    Raises :class:`UserError` that names ``wanted_by`` if OpenCV is too old or cannot read a file.
    """

    def __init__(self, detector: Path, reader: Path, wanted_by: str) -> None:
        refuse_old_opencv(wanted_by)
        self._lines = LineFinder(detector, wanted_by)
        self._reader = read_network(reader, wanted_by)

    def lines(self, picture: np.ndarray, min_score: float) -> list[Line]:
        """What looks like a line of text in ``picture`` (uint8 RGB ``[H, W, 3]``), with a score of at least ``min_score``."""
        return self._lines(picture, min_score)

    def read(self, picture: np.ndarray, line: np.ndarray) -> Reading:
        """What the line with the corners ``line[4, 2]`` in ``picture`` says."""
        across, down = (float(np.linalg.norm(line[corner] - line[0])) for corner in (1, 3))
        if down >= _UPRIGHT * across:
            line, across, down = np.roll(line, -1, axis=0), down, across
        width = int(np.clip(np.ceil(_LINE_PX * across / max(down, 1e-6)), 1, _WIDEST))
        target = np.array([[0, 0], [width, 0], [width, _LINE_PX]], np.float32)
        placed = cv2.getAffineTransform(line[:3].astype(np.float32), target)
        upright = cv2.warpAffine(
            picture, placed, (width, _LINE_PX), flags=cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE
        )
        blob = _blob(upright)
        blob = np.pad(blob, ((0, 0), (0, 0), (0, 0), (0, max(0, _NARROWEST - width))))
        said = _forward(self._reader, blob)[0]
        best = said.argmax(axis=1)
        new = (best != _BLANK) & (best != np.concatenate([[_BLANK], best[:-1]]))
        return Reading(int(new.sum()), float(said.max(axis=1)[new].mean()) if new.any() else 0.0)


def refuse_old_opencv(wanted_by: str) -> None:
    """Raise :class:`UserError` that names ``wanted_by`` if OpenCV cannot run the reader, whose input has any width."""
    if int(cv2.__version__.partition(".")[0]) < 5:
        raise UserError(
            f"{wanted_by} needs OpenCV 5, and this is {cv2.__version__}; "
            "run `pip install --upgrade opencv-python`, or curate without it"
        )


def _forward(network: cv2.dnn.Net, blob: np.ndarray) -> np.ndarray:
    network.setInput(blob)
    return np.asarray(network.forward(), np.float32)


def _blob(picture: np.ndarray) -> np.ndarray:
    """``picture`` as the networks take it: BGR from -1 to 1, ``[1, 3, H, W]``."""
    return np.asarray(cv2.dnn.blobFromImage(picture, 1 / 127.5, mean=(127.5, 127.5, 127.5), swapRB=True))


def _mean_inside(values: np.ndarray, corners: np.ndarray) -> float:
    mask = np.zeros(values.shape, np.uint8)
    cv2.fillConvexPoly(mask, corners.round().astype(np.int32), 1)
    return float(cv2.mean(values, mask)[0])


def _from_top_left(corners: np.ndarray) -> np.ndarray:
    """The ``corners[4, 2]`` of a rectangle, clockwise from the one at the top left of a line that is roughly level."""
    left, right = np.split(corners[np.argsort(corners[:, 0], kind="stable")], 2)
    top_left, bottom_left = left[np.argsort(left[:, 1], kind="stable")]
    top_right, bottom_right = right[np.argsort(right[:, 1], kind="stable")]
    return np.stack([top_left, top_right, bottom_right, bottom_left])
