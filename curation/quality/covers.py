"""Estimate how much of the mouth and the eyes is occluded in one image. A *cover* is whatever occludes them.

The landmark model guesses the points behind a cover. DINOv2 describes what the image really shows at those points, and
a logistic regression predicts whether that is a lip or an eye. ``python -m bench.covers --fit`` fits the regression's
weights.
"""

import json
from pathlib import Path

import cv2
import numpy as np
import scipy

from faceloom.landmarks.topology import (
    INNER_LIP_MIDDLES,
    LEFT_EYE_INNER_CORNER,
    LEFT_EYE_OUTER_CORNER,
    LEFT_PUPIL,
    MOUTH_CORNERS,
    NOSE_TIP,
    OUTER_LIP_MIDDLES,
    OUTER_LOWER_LIP,
    OUTER_UPPER_LIP,
    RIGHT_EYE_INNER_CORNER,
    RIGHT_EYE_OUTER_CORNER,
    RIGHT_PUPIL,
)

PARTS = {
    "mouth": [
        *MOUTH_CORNERS,
        *OUTER_LIP_MIDDLES,
        *INNER_LIP_MIDDLES,
        OUTER_UPPER_LIP[1],
        OUTER_UPPER_LIP[-2],
        OUTER_LOWER_LIP[1],
        OUTER_LOWER_LIP[-2],
    ],
    "eyes": [
        RIGHT_EYE_OUTER_CORNER,
        RIGHT_EYE_INNER_CORNER,
        RIGHT_PUPIL,
        LEFT_EYE_OUTER_CORNER,
        LEFT_EYE_INNER_CORNER,
        LEFT_PUPIL,
    ],
}
"""The indices of the landmarks that are checked for each part of the face. :func:`_measure_spots` needs this order."""

_TURNED_NOSE_OFFSET = 0.3
"""A face counts as turned if the tip of the nose is further than this from the middle, as a fraction of the eyes' span."""
_SIDE_PX = 98
"""The width and height of the face crop that DINOv2 sees."""
_NUM_DINO_BLOCKS = 6
_CROP_FRACTION = 0.95
"""The side of the crop, as a fraction of the longer side of the face's box."""
_FACE_CENTRE = (0.5, 0.44)
"""The position of the face's centre in the crop, as fractions of its side. This shows less forehead, and all of the chin."""


class CoverFinder:
    """Estimates the occlusion of the mouth and the eyes.

    Args:
        file: The weights of DINOv2-small.
        fitted: A JSON file with the weights of the logistic regressions.
    """

    def __init__(self, file: Path, fitted: Path) -> None:
        from faceloom.curation.networks.dino import Dino  # so that settings can be read without importing LiteRT

        self._network = Dino(file, (_SIDE_PX, _SIDE_PX), _NUM_DINO_BLOCKS)
        self._fit = {part: np.array(weights) for part, weights in json.loads(fitted.read_bytes()).items()}

    def estimate(self, image: np.ndarray, points: np.ndarray) -> dict[str, float]:
        """Return the estimated hidden fraction, from 0 to 1, of each part in :data:`PARTS`.

        Args:
            image: uint8 RGB ``[H, W, 3]``.
            points: The face's landmarks in px, ``[478, 2]``.
        """
        features = self.extract_landmark_features(image, points)
        hidden_probabilities = {part: scipy.special.expit(features[part] @ self._fit[part]) for part in PARTS}

        # A part's result is the mean over its landmarks or, if that is higher, its score for a small cover (a *spot*).
        # The entry ``spots`` of the JSON file scales the spot scores. If the file lacks it, they are 0.
        spot_scores = np.minimum(self._fit.get("spots", 0) * _measure_spots(points, **hidden_probabilities), 1)
        return {
            part: float(max(hidden_probabilities[part].mean(), spot_score))
            for part, spot_score in zip(PARTS, spot_scores, strict=True)
        }

    def extract_landmark_features(self, image: np.ndarray, points: np.ndarray) -> dict[str, np.ndarray]:
        """Return the regression's inputs for each part: DINOv2's features at its P landmarks, ``[P, 385]``.

        The last of the 385 values is 1, for the bias. ``points`` are the face's landmarks in px, ``[478, 2]``.
        """
        face_crop, relative_points = _crop_upright_face(image, points)
        patches = self._network.extract_patch_features(face_crop)

        # Interpolate the square grid of patch features bilinearly at each landmark. The weights are
        # ``[2, 478, grid side]``, for x and y.
        grid_positions = np.clip(relative_points * len(patches) - 0.5, 0, len(patches) - 1)
        bilinear_weights = np.maximum(1 - np.abs(grid_positions.T[..., None] - np.arange(len(patches))), 0)
        patches = np.dstack([patches, np.ones(patches.shape[:2])])
        return {
            part: np.einsum("px,py,yxd->pd", *bilinear_weights[:, indices], patches) for part, indices in PARTS.items()
        }


def _measure_spots(points: np.ndarray, mouth: np.ndarray, eyes: np.ndarray) -> np.ndarray:
    """Score the small covers that a mean over all landmarks would dilute.

    Args:
        mouth: The probability that each of the mouth's landmarks is hidden.
        eyes: The probability that each of the eyes' landmarks is hidden.

    Returns:
        An array ``[2]``: how hidden the middle of the lips is, and how much more hidden one eye is than the other. In a
        turned face, the first is 0, and the second is negative if the far eye is the more hidden one.
    """
    # Project the nose's tip onto the line from the right eye to the left, on which 0 is the middle.
    eye_axis = points[LEFT_EYE_OUTER_CORNER] - points[RIGHT_EYE_OUTER_CORNER]
    nose_offset = (points[NOSE_TIP] - points[RIGHT_EYE_OUTER_CORNER]) @ eye_axis / (eye_axis @ eye_axis) - 0.5

    # In :data:`PARTS`, the first three eye landmarks are the right eye's. Mouth landmarks 3 to 5 are the middle of the
    # lower lip's outer edge, and of both inner edges.
    eye_difference = eyes[:3].mean() - eyes[3:].mean()
    if abs(nose_offset) > _TURNED_NOSE_OFFSET:  # the nose hides the far eye, and the lips border on the background
        return np.array([0, np.sign(nose_offset) * eye_difference])
    return np.array([mouth[3:6].mean(), abs(eye_difference)])


def _crop_upright_face(image: np.ndarray, points: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return the upright square crop of the face that the model sees, and the landmarks as fractions of its side."""
    # Rotate so that the eyes are level, and scale so that the crop's side is 1.
    eye_axis = points[LEFT_EYE_OUTER_CORNER] - points[RIGHT_EYE_OUTER_CORNER]
    linear_map = np.array([eye_axis, [-eye_axis[1], eye_axis[0]]], np.float64)
    linear_map /= _CROP_FRACTION * np.ptp(points @ linear_map.T, axis=0).max()
    mapped_points = points @ linear_map.T
    shift = np.subtract(_FACE_CENTRE, (mapped_points.min(axis=0) + mapped_points.max(axis=0)) / 2)
    side = 3 * _SIDE_PX  # oversample, because a warp does not average and would turn a large face's beard into noise
    oversampled = cv2.warpAffine(
        image, side * np.column_stack([linear_map, shift]), (side, side), borderMode=cv2.BORDER_REPLICATE
    )
    return cv2.resize(oversampled, (_SIDE_PX, _SIDE_PX), interpolation=cv2.INTER_AREA), mapped_points + shift
