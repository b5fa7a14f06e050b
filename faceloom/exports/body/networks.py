"""Run MediaPipe's body and hand landmark models with LiteRT, on a square region that the caller chooses.

Each landmark model sees a rotated square of the frame, in which the body or the hand should be upright. Each result
includes the square that fits the landmarks found, so that a tracker can use it in the next frame.
"""

from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np
import scipy

from faceloom.landmarks.mediapipe.litert import Detector, load, warp

_BODY_PX = 256
"""The side of the body model's input."""
_HAND_PX = 224
"""The side of the hand model's input."""
_PALMS_PX = 192
"""The side of the palm detector's input."""
_NUM_BODY_POINTS = 33
"""The number of body landmarks. The model outputs two more after them: the centre of the hips, and a point on the
circle around the whole body.
"""
_HEATMAP_SIZE = 64
"""The side of the body model's heatmaps, in cells."""
_HEATMAP_RADIUS = 3
"""How many heatmap cells on each side of a landmark are used to refine it."""


class ImagePyramid:
    """A frame, uint8 RGB ``[H, W, 3]``, with repeatedly halved copies that are made on demand.

    Sampling a small crop directly from a large frame would skip most of its pixels.
    """

    def __init__(self, frame: np.ndarray) -> None:
        self.size = np.array(frame.shape[1::-1])
        """The frame's width and height in px."""
        self._levels = [frame]

    def downscale(self, max_factor: float) -> tuple[np.ndarray, int]:
        """Return the frame shrunk by the largest power of two that does not exceed ``max_factor``, and that power.

        The frame is never enlarged, and never shrunk below one pixel.
        """
        level = int(np.log2(max(min(max_factor, self.size.min()), 1)))
        while len(self._levels) <= level:
            smallest = self._levels[-1]
            height = smallest.shape[0] // 2
            width = smallest.shape[1] // 2
            self._levels.append(
                cv2.resize(smallest[: 2 * height, : 2 * width], (width, height), interpolation=cv2.INTER_AREA)
            )
        return self._levels[level], 2**level


@dataclass(frozen=True)
class RotatedSquare:
    """The square region of a frame that a model sees.

    Attributes:
        centre: The centre of the square, ``[2]``, in px of the frame.
        up: The vector from the centre to the middle of the top edge, ``[2]``, in px. It sets both size and rotation.
    """

    centre: np.ndarray
    up: np.ndarray

    @property
    def side(self) -> float:
        """The side length in px."""
        return 2 * float(np.hypot(*self.up))

    def crop(self, frame: ImagePyramid, side_px: int, border_mode: int) -> np.ndarray:
        """Resample the square to an upright image, float32 ``[side_px, side_px, 3]`` with values from 0 to 1.

        ``border_mode`` is OpenCV's rule for pixels outside the frame, such as ``cv2.BORDER_CONSTANT``.
        """
        image, factor = frame.downscale(self.side / side_px)
        first_pixel = self.to_frame_coordinates(np.full(2, 0.5), side_px)
        crop_to_image = np.column_stack([self._compute_crop_to_frame(side_px) / factor, first_pixel / factor - 0.5])
        return np.asarray(warp(image, crop_to_image, side_px, border_mode) / np.float32(255))

    def to_frame_coordinates(self, points: np.ndarray, side_px: int) -> np.ndarray:
        """Convert ``points[..., 2]`` from px of a :meth:`crop` of size ``side_px`` to px of the frame."""
        return np.asarray((points - side_px / 2) @ self._compute_crop_to_frame(side_px).T + self.centre)

    def _compute_crop_to_frame(self, side_px: int) -> np.ndarray:
        """Return the ``[2, 2]`` matrix that rotates and scales an offset in the crop to an offset in the frame."""
        x, y = self.up
        return np.asarray(np.array([[-y, -x], [x, -y]]) * 2 / side_px)


@dataclass(frozen=True)
class BodyLandmarks:
    """The landmarks of one body.

    Attributes:
        points: MediaPipe's body landmarks, ``[33, 2]``, in px of the frame.
        visibility: The probability that each landmark is visible, ``[33]``.
        square: The square that fits this body.
    """

    points: np.ndarray
    visibility: np.ndarray
    square: RotatedSquare


@dataclass(frozen=True)
class HandLandmarks:
    """The landmarks of one hand.

    Attributes:
        points: MediaPipe's hand landmarks, ``[21, 2]``, in px of the frame. The first is the wrist.
        presence: The probability that this is a hand at all.
        right: The probability that it is a right hand.
        seen_in: The square on which the model was run.
    """

    points: np.ndarray
    presence: float
    right: float
    seen_in: RotatedSquare

    @property
    def side(self) -> int:
        """The predicted handedness: 0 for a left hand, 1 for a right hand."""
        return int(self.right > 0.5)

    @property
    def square(self) -> RotatedSquare:
        """The square that fits this hand, with the fingers pointing up.

        It is twice as large as the bounding box of the palm and the lower finger joints.
        """
        # "Up" leads from the wrist (0) to the knuckles of the index (5), middle (9, counted twice) and ring finger
        # (13).
        up = _normalise_vector(self.points[[5, 9, 9, 13]].mean(axis=0) - self.points[0])
        axes = np.array([[-up[1], up[0]], up])
        # Fingertips move too fast to be included.
        projected = self.points[[0, 1, 2, 3, 5, 6, 9, 10, 13, 14, 17, 18]] @ axes.T
        extent = np.ptp(projected, axis=0)

        # Move the centre towards the fingers by a tenth of the box's height.
        centre = (projected.min(axis=0) + extent / 2) @ axes + 0.1 * extent[1] * up
        return RotatedSquare(centre, up * max(extent.max(), 1))


class BodyModels:
    """The body, hand and palm models, which a process loads once."""

    def __init__(self, body_file: Path, palm_file: Path, hand_file: Path) -> None:
        self._body = load(body_file.read_bytes())
        self._hand = load(hand_file.read_bytes())

        # Each grid of anchors is (cells per side, anchors per cell).
        self._palms = Detector(palm_file.read_bytes(), side=_PALMS_PX, grids=[(24, 2), (12, 6)], black_value=0)

    def detect_body(self, frame: ImagePyramid, square: RotatedSquare) -> BodyLandmarks | None:
        """Return the landmarks of the body whose hips are near the centre of ``square``, or None if there is none."""
        outputs, presence, _, heatmaps, _ = self._body(square.crop(frame, _BODY_PX, cv2.BORDER_CONSTANT))
        if presence.item() < 0.5:
            return None

        # Each row holds a landmark's x, y and z, and the logits of being unoccluded and of being inside the square.
        outputs = outputs.reshape(-1, 5).astype(np.float64)
        points = square.to_frame_coordinates(
            _refine_with_heatmaps(outputs[: _NUM_BODY_POINTS + 2, :2], heatmaps[0]), _BODY_PX
        )
        hips, circle_point = points[_NUM_BODY_POINTS:]
        # A point must be both unoccluded and inside the square.
        visibility = scipy.special.expit(outputs[:_NUM_BODY_POINTS, 3:].min(axis=1))
        return BodyLandmarks(points[:_NUM_BODY_POINTS], visibility, RotatedSquare(hips, 1.25 * (circle_point - hips)))

    def detect_hand(self, frame: ImagePyramid, square: RotatedSquare) -> HandLandmarks:
        """Run the hand model on ``square``, in which the fingers should point up.

        The model predicts landmarks even if there is no hand, so check the ``presence`` of the result.
        """
        coordinates, presence, right_probability, _ = self._hand(square.crop(frame, _HAND_PX, cv2.BORDER_REPLICATE))
        return HandLandmarks(
            square.to_frame_coordinates(coordinates.reshape(21, 3)[:, :2], _HAND_PX),
            presence.item(),
            right_probability.item(),
            square,
        )

    def detect_palms(self, frame: ImagePyramid, centre: np.ndarray, side: float) -> list[RotatedSquare]:
        """Detect palms in the upright square of ``side`` px around ``centre[2]``.

        Returns:
            For each palm, a square to pass to :meth:`detect_hand`. The most confident detection comes first.
        """
        image, factor = frame.downscale(side / _PALMS_PX)
        squares = []

        # Candidates need a score of 0.5, and are merged above an IoU of 0.3. A palm's points are the two corners of its
        # box and then key points, of which the first is the wrist and the third the middle finger's knuckle.
        for _, palm_points in self._palms.detect(image, (centre - side / 2) / factor, side / factor, 0.3, 0.5):
            top_left, bottom_right, wrist, _, knuckle = palm_points[:5] * factor
            up = _normalise_vector(knuckle - wrist)
            size = max(*(bottom_right - top_left), 1)

            # The box ends where the fingers begin, so move the square towards them, and make it 2.6 times as large.
            squares.append(RotatedSquare((top_left + bottom_right) / 2 + size / 2 * up, 1.3 * size * up))
        return squares


def _refine_with_heatmaps(points: np.ndarray, heatmaps: np.ndarray) -> np.ndarray:
    """Return the body landmarks, each moved to the centroid of its heatmap nearby if that has a clear peak.

    Args:
        points: The landmarks, ``[N, 2]``, in px of the body model's input.
        heatmaps: Logits ``[64, 64, C]``, with one channel for each landmark. Further channels are ignored.
    """
    refined = points.copy()
    cell_px = _BODY_PX / _HEATMAP_SIZE
    for index, (column, row) in enumerate(np.floor(points / cell_px).astype(int)):
        if 0 <= column < _HEATMAP_SIZE and 0 <= row < _HEATMAP_SIZE:
            left = max(column - _HEATMAP_RADIUS, 0)
            top = max(row - _HEATMAP_RADIUS, 0)
            probabilities = scipy.special.expit(
                heatmaps[top : row + _HEATMAP_RADIUS + 1, left : column + _HEATMAP_RADIUS + 1, index]
            )
            if probabilities.max() >= 0.5:
                rows, columns = np.indices(probabilities.shape)
                centre = np.array(
                    [left + np.average(columns, weights=probabilities), top + np.average(rows, weights=probabilities)]
                )
                refined[index] = centre * cell_px
    return refined


def _normalise_vector(vector: np.ndarray) -> np.ndarray:
    """Scale a 2D vector to length 1. For a zero vector, return the direction that points up in the image."""
    length = float(np.hypot(*vector))
    return vector / length if length > 0 else np.array([0.0, -1.0])
