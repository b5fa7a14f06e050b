"""Estimates how much of mouth and eyes is hidden in one picture.

The landmarker guesses the points behind a cover. DINOv2 describes what the picture really shows there, and a logistic
regression says whether that is a lip or an eye. ``python -m bench.covers --fit`` makes its weights.
"""

import json
from pathlib import Path

import cv2
import numpy as np
import scipy

DINO_FILE = "dinov2-small"
PARTS = {"mouth": [61, 291, 0, 17, 13, 14, 40, 270, 91, 321], "eyes": [33, 133, 468, 263, 362, 473]}
"""The landmarks that are judged."""

_TURNED = 0.3  # the tip of the nose is so far from the middle, as a share of the span of the eyes
_SIDE_PX = 98
_BLOCKS = 6
_SHOWN, _CENTRE = 0.95, (0.5, 0.44)  # of the face's box: less of the forehead, and all of the chin


class CoverFinder:
    """The network in ``file``, with the weights in ``fitted``."""

    def __init__(self, file: Path, fitted: Path) -> None:
        from faceloom.curation._networks.dino import Dino  # settings are read without LiteRT

        self._network = Dino(file, (_SIDE_PX, _SIDE_PX), _BLOCKS)
        self._fit = {part: np.array(weights) for part, weights in json.loads(fitted.read_bytes()).items()}

    def estimate(self, picture: np.ndarray, points: np.ndarray) -> dict[str, float]:
        """The hidden share of each of :data:`PARTS`. ``picture`` is uint8 RGB ``[H, W, 3]``, ``points[478, 2]`` are in px."""
        described = self.extract_landmark_features(picture, points)
        hidden = {part: scipy.special.expit(described[part] @ self._fit[part]) for part in PARTS}
        spots = np.minimum(self._fit.get("spots", 0) * _measure_spots(points, **hidden), 1)
        return {part: float(max(hidden[part].mean(), spot)) for part, spot in zip(PARTS, spots, strict=True)}

    def extract_landmark_features(self, picture: np.ndarray, points: np.ndarray) -> dict[str, np.ndarray]:
        """What :meth:`estimate` sees at the P landmarks of each part: ``[P, 385]``. The last number is 1, for the bias."""
        face, places = _cut_upright(picture, points)
        patches = self._network.extract_patch_features(face)
        cells = np.clip(places * len(patches) - 0.5, 0, len(patches) - 1)
        nearness = np.maximum(1 - np.abs(cells.T[..., None] - np.arange(len(patches))), 0)  # bilinear
        patches = np.dstack([patches, np.ones(patches.shape[:2])])
        return {part: np.einsum("px,py,yxd->pd", *nearness[:, at], patches) for part, at in PARTS.items()}


def _measure_spots(points: np.ndarray, mouth: np.ndarray, eyes: np.ndarray) -> np.ndarray:
    """What a mean dilutes: how hidden the middle of the lips is, and how much more one eye than the other; ``[2]``."""
    across = points[263] - points[33]
    aside = (points[4] - points[33]) @ across / (across @ across) - 0.5
    uneven = eyes[:3].mean() - eyes[3:].mean()
    if abs(aside) > _TURNED:  # the nose hides the far eye, and the lips border on the background
        return np.array([0, np.sign(aside) * uneven])
    return np.array([mouth[3:6].mean(), abs(uneven)])


def _cut_upright(picture: np.ndarray, points: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """The square that the network sees, and the ``points`` as shares of it."""
    across = points[263] - points[33]  # the outer corners of the eyes
    turn = np.array([across, [-across[1], across[0]]], np.float64)
    turn /= _SHOWN * np.ptp(points @ turn.T, axis=0).max()
    places = points @ turn.T
    shift = np.subtract(_CENTRE, (places.min(axis=0) + places.max(axis=0)) / 2)
    side = 3 * _SIDE_PX  # a warp does not average, so the beard of a large face would turn into noise
    large = cv2.warpAffine(
        picture, side * np.column_stack([turn, shift]), (side, side), borderMode=cv2.BORDER_REPLICATE
    )
    return cv2.resize(large, (_SIDE_PX, _SIDE_PX), interpolation=cv2.INTER_AREA), places + shift
