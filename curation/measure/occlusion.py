"""Finds hands and microphones in front of a face, by the colours of the skin.

The landmarker does not notice them: it guesses the landmarks behind them.
"""

import cv2
import numpy as np
from pydantic import Field

from faceloom.config import Section
from faceloom.curation.measure.hands import Hands
from faceloom.landmarks._ranks import column_medians, percentile
from faceloom.landmarks.angles import angles_to_mean_deg
from faceloom.landmarks.geometry import MESH_POINTS, CanonicalFace
from faceloom.landmarks.landmarker import Face


class _SkinColours(Section):
    """When the colours of the skin show that something covers it."""

    max_point_change: float = Field(20.0, gt=0)
    """A point on nose, cheeks or chin counts as covered if it differs from its median over the window by more than this many
    levels (0 to 255). The change of the forehead is subtracted first."""
    max_point_share: float = Field(0.3, gt=0, lt=1)
    """A frame counts as occluded if more than this share of the points are covered. In talking heads, this is 0 to 6 % of a
    window's frames."""
    max_turn_deg: float = Field(12.0, gt=0, exclude_if=lambda turn: turn == 180)
    """Frames in which the head is turned further than this from its mean, in degrees, do not count as occluded: the light
    then falls on other parts of the face, which changes their colours, too."""
    max_occluded_share: float = Field(0.2, ge=0, le=1)
    """Largest share of a window's frames that may be occluded."""


class OcclusionConfig(Hands, _SkinColours):
    """When something covers a face."""


_SIDE = 112  # px of the face's box when colours are read; pores and grain then do not count
_MARGIN = 0.1
_BLUR_PX = 2.0


def skin_points(canonical: CanonicalFace) -> tuple[np.ndarray, np.ndarray]:
    """Indices of the mesh points on nose, cheeks and chin, and of those on the forehead.

    Eyes and lips are left out because they move. So is the rim of the face, where a turn of the head shows what is behind it.
    """
    x, y, z = canonical.vertices[:MESH_POINTS].T
    front = (np.abs(x) < 5.0) & (y > -7.0) & (y < 1.0) & (z > 1.0)
    lips = (np.abs(x) < 2.6) & (y > -4.6) & (y < -2.6) & (z > 4.0)
    forehead = (np.abs(x) < 4.5) & (y > 1.8) & (y < 6.0)
    return np.flatnonzero(front & ~lips), np.flatnonzero(forehead)


def skin_colours(frame: np.ndarray, face: Face, points: np.ndarray) -> np.ndarray:
    """The colours of ``frame`` (uint8 RGB ``[H, W, 3]``) at the ``points[P]`` of ``face``: float32 ``[P, 3]``."""
    height, width = frame.shape[:2]
    scale = _SIDE / max(face.box.width, face.box.height)
    corner = np.array([face.box.x0 - _MARGIN * face.box.width, face.box.y0 - _MARGIN * face.box.height])
    side = round(_SIDE * (1 + 2 * _MARGIN))
    placed = np.column_stack([scale * np.eye(2), -scale * corner])
    small = cv2.warpAffine(frame, placed, (side, side), flags=cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    small = cv2.GaussianBlur(small, (0, 0), _BLUR_PX)
    at = np.clip(((face.points[points, :2] * [width, height] - corner) * scale).round().astype(int), 0, side - 1)
    return np.asarray(small[at[:, 1], at[:, 0]], np.float32)


def occluded(
    skin: np.ndarray, forehead: np.ndarray, config: OcclusionConfig, pose: np.ndarray | None = None
) -> np.ndarray:
    """Which frames have something in front of the face; bool ``[T]``.

    ``skin[T, P, 3]`` and ``forehead[T, Q, 3]`` are colours, NaN without a face. The median over the frames is taken for the
    face. So in a window that is mostly covered, the uncovered frames are reported. Without ``pose[T, 4, 4]``, the head counts
    as still.
    """
    skin, forehead = skin.astype(np.float32), forehead.astype(np.float32)
    found = np.isfinite(skin).all(axis=(1, 2))
    result = np.zeros(len(skin), bool)
    if found.any():
        change, light = (colours - column_medians(colours) for colours in (skin[found], forehead[found]))
        # A change of light also changes the forehead, which is seldom covered. With the skin's own median, a hand would pass
        # for light.
        changed = np.abs(change - column_medians(light.swapaxes(0, 1))[:, None]) > config.max_point_change
        result[found] = (changed[..., 0] | changed[..., 1] | changed[..., 2]).mean(axis=1) > config.max_point_share
        if pose is not None and result.any() and (free := found & ~result).any():
            angles = angles_to_mean_deg(pose)
            # If the head is still in the other frames, it only seems to turn behind what covers it.
            if percentile(angles[free], 90) > config.max_turn_deg:
                result &= angles <= config.max_turn_deg
    return result
