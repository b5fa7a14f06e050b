"""MediaPipe's two networks for hands, run with LiteRT: the palm detector, and the landmarks of a hand.

They see and return what MediaPipe's ``HandLandmarker`` gives and gets from them in IMAGE mode, without its graph.
"""

import cv2
import numpy as np

from faceloom.landmarks.litert import Detector, load, warp
from faceloom.storage.location import AnyPath, location

_MAX_OVERLAP = 0.3
_LANDMARKS_PX = 224
_LANDMARKS_SCALE = 2.6  # the palm's box ends where the fingers begin
_WRIST, _MIDDLE_KNUCKLE = 2, 4  # among the detector's points, after the two corners


class HandFinder:
    """Finds hands in a part of a picture."""

    def __init__(self, palm_file: AnyPath, landmark_file: AnyPath) -> None:
        palm_file = location(palm_file)
        landmark_file = location(landmark_file)
        self._palms = Detector(palm_file.read_bytes(), side=192, grids=[(24, 2), (12, 6)], lowest=0)
        self._landmarks = load(landmark_file.read_bytes())

    def hands(
        self,
        picture: np.ndarray,
        corner: np.ndarray,
        size: float,
        min_score: float = 0.5,
        min_presence: float = 0.5,
        most: int = 2,
        least_px: float = 0.0,
    ) -> list[np.ndarray]:
        """The landmarks of each hand in the square of ``size`` px at ``corner[2]`` of ``picture`` (uint8 RGB ``[H, W, 3]``).

        Returns arrays ``[21, 2]`` in px of the picture, the clearest palm first. At most the ``most`` best palms with a score
        of at least ``min_score`` are looked at. The landmark network must then find a hand with a probability of at least
        ``min_presence``. The defaults are MediaPipe's. No time is spent on palms whose hand cannot measure ``least_px`` from
        corner to corner of its box.
        """
        palms = self._palms.detect(picture, corner, size, _MAX_OVERLAP, min_score)[:most]
        found = (self._fit(picture, points) for _, points in palms if _side(points) >= least_px)
        return [places for presence, places in found if presence >= min_presence]

    def _fit(self, picture: np.ndarray, palm: np.ndarray) -> tuple[float, np.ndarray]:
        """The probability that there is a hand at ``palm[2 + 7, 2]``, and its landmarks ``[21, 2]``."""
        height = palm[1, 1] - palm[0, 1]
        x, y = palm[_MIDDLE_KNUCKLE] - palm[_WRIST]
        x, y = np.array([x, y]) / max(float(np.hypot(x, y)), 1e-9)
        # The network sees the hand upright: the way from the wrist to the knuckle is up.
        turn = np.array([[-y, -x], [x, -y]]) * _side(palm) / _LANDMARKS_PX
        centre = palm[:2].mean(axis=0) + height / 2 * np.array([x, y])
        shift = centre - turn @ np.full(2, _LANDMARKS_PX / 2)
        pixels = warp(picture, np.column_stack([turn, shift]), _LANDMARKS_PX, cv2.BORDER_REPLICATE)
        values, presence, *_ = self._landmarks(pixels / np.float32(255))
        return presence.item(), values.reshape(21, 3)[:, :2] @ turn.T + shift


def _side(palm: np.ndarray) -> float:
    """The side in px of the square in which the hand of ``palm[2 + 7, 2]`` is looked at.

    The diagonal of the box around the landmarks was never longer, in 239 looks at faces and hands.
    """
    return float(_LANDMARKS_SCALE * max(palm[1] - palm[0]))
