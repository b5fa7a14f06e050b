"""Run MediaPipe's two hand models with LiteRT: the palm detector, and the model for a hand's landmarks.

Their inputs and outputs are the same as inside MediaPipe's ``HandLandmarker`` in IMAGE mode, but its processing graph
is not used. A detected *palm* is an array ``[2 + 7, 2]``: the top left and bottom right corners of its box, and seven
key points.
"""

import cv2
import numpy as np

from faceloom.landmarks.mediapipe.litert import Detector, load, warp
from faceloom.storage.location import AnyPath, location

_MAX_OVERLAP = 0.3
"""Palm candidates whose boxes have a higher IoU are merged."""
_LANDMARKS_PX = 224
"""The side of the landmark model's input."""
_LANDMARKS_SCALE = 2.6
"""How much larger the landmark model's crop is than the palm's box, which ends where the fingers begin."""
_WRIST = 2
"""The index of the wrist in a detected palm. The two corners of the box come first."""
_MIDDLE_KNUCKLE = 4
"""The index of the middle finger's knuckle in a detected palm."""


class HandFinder:
    """Finds hands in a square region of an image."""

    def __init__(self, palm_file: AnyPath, landmark_file: AnyPath) -> None:
        palm_file = location(palm_file)
        landmark_file = location(landmark_file)

        # Each grid of anchors is (cells per side, anchors per cell).
        self._palms = Detector(palm_file.read_bytes(), side=192, grids=[(24, 2), (12, 6)], black_value=0)
        self._landmarks = load(landmark_file.read_bytes())

    def hands(
        self,
        picture: np.ndarray,
        corner: np.ndarray,
        size: float,
        min_score: float = 0.5,
        min_presence: float = 0.5,
        max_hands: int = 2,
        min_px: float = 0.0,
    ) -> list[np.ndarray]:
        """Return the landmarks of each hand in a square region, as arrays ``[21, 2]`` in px of the image.

        The hand with the most confident palm comes first. The default thresholds are MediaPipe's.

        Args:
            picture: The image, uint8 RGB ``[H, W, 3]``.
            corner: The top left corner of the square, ``[2]``, in px.
            size: The side of the square in px.
            min_score: The minimum score of a palm.
            min_presence: The minimum probability with which the landmark model must confirm a hand.
            max_hands: The maximum number of palms to examine.
            min_px: To save time, skip palms so small that the diagonal of the hand's box cannot reach this length.
        """
        palms = self._palms.detect(picture, corner, size, _MAX_OVERLAP, min_score)[:max_hands]
        fitted_hands = (self._fit(picture, palm) for _, palm in palms if _compute_crop_side(palm) >= min_px)
        return [landmarks for presence, landmarks in fitted_hands if presence >= min_presence]

    def _fit(self, picture: np.ndarray, palm: np.ndarray) -> tuple[float, np.ndarray]:
        """Return the probability that a detected palm belongs to a hand, and the hand's landmarks ``[21, 2]`` in px."""
        height = palm[1, 1] - palm[0, 1]
        x, y = palm[_MIDDLE_KNUCKLE] - palm[_WRIST]
        x, y = np.array([x, y]) / max(float(np.hypot(x, y)), 1e-9)
        # The model expects an upright hand, so rotate the direction from the wrist to the knuckle to point up.
        crop_to_image = np.array([[-y, -x], [x, -y]]) * _compute_crop_side(palm) / _LANDMARKS_PX

        # Move the crop from the palm's centre towards the fingers, by half the height of the palm's box.
        centre = palm[:2].mean(axis=0) + height / 2 * np.array([x, y])
        crop_origin = centre - crop_to_image @ np.full(2, _LANDMARKS_PX / 2)
        pixels = warp(picture, np.column_stack([crop_to_image, crop_origin]), _LANDMARKS_PX, cv2.BORDER_REPLICATE)
        coordinates, presence, *_ = self._landmarks(pixels / np.float32(255))
        return presence.item(), coordinates.reshape(21, 3)[:, :2] @ crop_to_image.T + crop_origin


def _compute_crop_side(palm: np.ndarray) -> float:
    """Return the side in px of the square that the landmark model sees for a detected palm.

    In 239 test detections on faces and hands, the diagonal of the box around the landmarks was never longer than this.
    """
    return float(_LANDMARKS_SCALE * max(palm[1] - palm[0]))
