"""MediaPipe's networks for the landmarks of a body and of a hand, run with LiteRT on a square that the caller chooses."""

from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np
import scipy

from faceloom.landmarks.litert import Detector, load, warp

_BODY_PX = 256
_HAND_PX = 224
_PALMS_PX = 192
_BODY_POINTS = 33  # two more follow: the centre of the hips, and a point on the circle around the whole body
_HEAT_CELLS = 64
_HEAT_REACH = 3


class ImagePyramid:
    """A frame, uint8 RGB ``[H, W, 3]``, and its halvings. Sampling a large frame directly would skip most of its pixels."""

    def __init__(self, frame: np.ndarray) -> None:
        self.size = np.array(frame.shape[1::-1])
        self._levels = [frame]

    def downscale(self, most: float) -> tuple[np.ndarray, int]:
        """The frame, shrunk by the largest power of two up to ``most``, and that factor."""
        level = int(np.log2(max(min(most, self.size.min()), 1)))
        while len(self._levels) <= level:
            last = self._levels[-1]
            height = last.shape[0] // 2
            width = last.shape[1] // 2
            self._levels.append(
                cv2.resize(last[: 2 * height, : 2 * width], (width, height), interpolation=cv2.INTER_AREA)
            )
        return self._levels[level], 2**level


@dataclass(frozen=True)
class RotatedSquare:
    """What a network sees, in px of the frame: its ``centre[2]``, and ``up[2]`` from there to the middle of its top edge."""

    centre: np.ndarray
    up: np.ndarray

    @property
    def side(self) -> float:
        """Its side in px."""
        return 2 * float(np.hypot(*self.up))

    def crop(self, frame: ImagePyramid, px: int, border: int) -> np.ndarray:
        """Its pixels, float32 ``[px, px, 3]`` from 0 to 1."""
        picture, factor = frame.downscale(self.side / px)
        first = self.to_frame_coordinates(np.full(2, 0.5), px)
        to_picture = np.column_stack([self._turn(px) / factor, first / factor - 0.5])
        return np.asarray(warp(picture, to_picture, px, border) / np.float32(255))

    def to_frame_coordinates(self, points: np.ndarray, px: int) -> np.ndarray:
        """``points[..., 2]`` of :meth:`crop`, in px of the frame."""
        return np.asarray((points - px / 2) @ self._turn(px).T + self.centre)

    def _turn(self, px: int) -> np.ndarray:
        x, y = self.up
        return np.array([[-y, -x], [x, -y]]) * 2 / px


@dataclass(frozen=True)
class BodyLandmarks:
    """``points[33, 2]`` in px of the frame, the probability ``seen[33]`` of each, and the square that fits this body."""

    points: np.ndarray
    seen: np.ndarray
    square: RotatedSquare


@dataclass(frozen=True)
class HandLandmarks:
    """``points[21, 2]`` in px of the frame, and the probabilities that this is a hand and that it is a right one."""

    points: np.ndarray
    presence: float
    right: float
    seen_in: RotatedSquare

    @property
    def side(self) -> int:
        """0 if it looks like a left hand, 1 if like a right one."""
        return int(self.right > 0.5)

    @property
    def square(self) -> RotatedSquare:
        """The square that fits this hand: fingers up, and twice as large as its box."""
        up = _unit(self.points[[5, 9, 9, 13]].mean(axis=0) - self.points[0])
        axes = np.array([[-up[1], up[0]], up])
        along = self.points[[0, 1, 2, 3, 5, 6, 9, 10, 13, 14, 17, 18]] @ axes.T  # fingertips move too fast to count
        extent = np.ptp(along, axis=0)
        centre = (along.min(axis=0) + extent / 2) @ axes + 0.1 * extent[1] * up
        return RotatedSquare(centre, up * max(extent.max(), 1))


class BodyModels:
    """The networks of one process."""

    def __init__(self, body_file: Path, palm_file: Path, hand_file: Path) -> None:
        self._body = load(body_file.read_bytes())
        self._hand = load(hand_file.read_bytes())
        self._palms = Detector(palm_file.read_bytes(), side=_PALMS_PX, grids=[(24, 2), (12, 6)], lowest=0)

    def detect_body(self, frame: ImagePyramid, square: RotatedSquare) -> BodyLandmarks | None:
        """The body whose hips are near the centre of ``square``, if there is one."""
        values, presence, _, heat, _ = self._body(square.crop(frame, _BODY_PX, cv2.BORDER_CONSTANT))
        if presence.item() < 0.5:
            return None
        values = values.reshape(-1, 5).astype(np.float64)
        points = square.to_frame_coordinates(_refined(values[: _BODY_POINTS + 2, :2], heat[0]), _BODY_PX)
        hips, rim = points[_BODY_POINTS:]
        seen = scipy.special.expit(values[:_BODY_POINTS, 3:].min(axis=1))  # not hidden, and inside the square
        return BodyLandmarks(points[:_BODY_POINTS], seen, RotatedSquare(hips, 1.25 * (rim - hips)))

    def detect_hand(self, frame: ImagePyramid, square: RotatedSquare) -> HandLandmarks:
        """What the network makes of ``square``, in which the fingers should point up."""
        values, presence, right, _ = self._hand(square.crop(frame, _HAND_PX, cv2.BORDER_REPLICATE))
        return HandLandmarks(
            square.to_frame_coordinates(values.reshape(21, 3)[:, :2], _HAND_PX), presence.item(), right.item(), square
        )

    def detect_palms(self, frame: ImagePyramid, centre: np.ndarray, side: float) -> list[RotatedSquare]:
        """A square for :meth:`detect_hand` at each palm in the square of ``side`` px around ``centre[2]``, the clearest first."""
        picture, factor = frame.downscale(side / _PALMS_PX)
        squares = []
        for _, found in self._palms.detect(picture, (centre - side / 2) / factor, side / factor, 0.3, 0.5):
            low, high, wrist, _, knuckle = found[:5] * factor
            up = _unit(knuckle - wrist)
            size = max(*(high - low), 1)
            squares.append(RotatedSquare((low + high) / 2 + size / 2 * up, 1.3 * size * up))
        return squares


def _refined(points: np.ndarray, heat: np.ndarray) -> np.ndarray:
    """Move ``points[N, 2]`` to the centre of the heat near each, where that is clear. ``heat[64, 64, N+]`` has logits."""
    refined = points.copy()
    cell_px = _BODY_PX / _HEAT_CELLS
    for index, (column, row) in enumerate(np.floor(points / cell_px).astype(int)):
        if 0 <= column < _HEAT_CELLS and 0 <= row < _HEAT_CELLS:
            left = max(column - _HEAT_REACH, 0)
            top = max(row - _HEAT_REACH, 0)
            near = scipy.special.expit(heat[top : row + _HEAT_REACH + 1, left : column + _HEAT_REACH + 1, index])
            if near.max() >= 0.5:
                rows, columns = np.indices(near.shape)
                centre = np.array([left + np.average(columns, weights=near), top + np.average(rows, weights=near)])
                refined[index] = centre * cell_px
    return refined


def _unit(vector: np.ndarray) -> np.ndarray:
    length = float(np.hypot(*vector))
    return vector / length if length > 0 else np.array([0.0, -1.0])
