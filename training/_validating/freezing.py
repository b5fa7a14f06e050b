"""Takes one kind of motion out of a clip's landmarks.

``points_px`` are [T, 478, 2], NaN where a backend lacks a point. ``depth`` [T, 478] is their z, in any unit.
"""

import numpy as np

from faceloom.landmarks.topology import EYES, LIPS, MOUTH_CORNERS

_NOSE_TIP = 4
_INNER_CORNERS = (78, 308)
MOUTH_LANDMARKS = [*MOUTH_CORNERS, *_INNER_CORNERS, *np.ravel(LIPS)]
_ANCHORS = [*(corner for eye in EYES for corner in eye.corners), _NOSE_TIP, *MOUTH_CORNERS]
"""Eyes and nose alone would misplace the mouth. A model that only follows its place would then seem to read lips."""


def freeze_lips(points_px: np.ndarray, depth: np.ndarray) -> np.ndarray:
    """The lips of the most closed frame, on the moving head."""
    upper, lower = (column[-1] for column in LIPS[0])
    closed = int(np.linalg.norm(points_px[:, upper] - points_px[:, lower], axis=1).argmin())
    frozen = points_px.copy()
    frozen[:, MOUTH_LANDMARKS] = _carry(points_px, depth, closed)[:, MOUTH_LANDMARKS]
    return frozen


def freeze_head(points_px: np.ndarray, depth: np.ndarray, frame: int) -> np.ndarray:
    """The changing expression, on the head of ``frame``."""
    return np.asarray(points_px[frame] + points_px - _carry(points_px, depth, frame))


def _carry(points_px: np.ndarray, depth: np.ndarray, frame: int) -> np.ndarray:
    """The face of ``frame`` as a rigid body in all frames, by an affine camera that is fitted to the anchors."""
    solid = np.column_stack([points_px[frame], depth[frame], np.ones(depth.shape[1])])
    return np.asarray(solid @ (np.linalg.pinv(solid[_ANCHORS]) @ points_px[:, _ANCHORS]))
