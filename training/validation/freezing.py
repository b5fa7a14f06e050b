"""Remove either the lip motion or the head motion from a clip's landmarks, to test whether the model follows it.

``points_px`` holds MediaPipe's landmarks in pixels, ``[T, 478, 2]``, with NaN where the landmark backend lacks a point.
``depth`` holds their z coordinates, ``[T, 478]``, in any unit.
"""

import numpy as np

from faceloom.landmarks.topology import EYES, INNER_LIP_MIDDLES, INNER_MOUTH_CORNERS, LIPS, MOUTH_CORNERS, NOSE_TIP

MOUTH_LANDMARKS = [*MOUTH_CORNERS, *INNER_MOUTH_CORNERS, *np.ravel(LIPS)]
"""The indices of the landmarks of the lips and the corners of the mouth."""
_ANCHORS = [*(corner for eye in EYES for corner in eye.corners), NOSE_TIP, *MOUTH_CORNERS]
"""The landmarks to which the head's motion is fitted. Eyes and nose alone would misplace the mouth, and a model that
only follows its position would then seem to read lips.
"""


def freeze_lips(points_px: np.ndarray, depth: np.ndarray) -> np.ndarray:
    """Return the landmarks with the lips fixed in the shape of their most closed frame, while the head still moves."""
    upper, lower = INNER_LIP_MIDDLES
    closed_frame = int(np.linalg.norm(points_px[:, upper] - points_px[:, lower], axis=1).argmin())
    frozen_points = points_px.copy()
    frozen_points[:, MOUTH_LANDMARKS] = _move_rigidly(points_px, depth, closed_frame)[:, MOUTH_LANDMARKS]
    return frozen_points


def freeze_head(points_px: np.ndarray, depth: np.ndarray, frame: int) -> np.ndarray:
    """Return the landmarks with the head fixed in the pose of ``frame``, while the expression still changes."""
    # What the rigid motion does not explain is the expression. Add it to the landmarks of the fixed frame.
    return np.asarray(points_px[frame] + points_px - _move_rigidly(points_px, depth, frame))


def _move_rigidly(points_px: np.ndarray, depth: np.ndarray, frame: int) -> np.ndarray:
    """Move the face of ``frame`` through all frames as a rigid body, and return its landmarks ``[T, 478, 2]``.

    Each frame gets an affine camera that is fitted to :data:`_ANCHORS` by least squares.
    """
    homogeneous_points = np.column_stack([points_px[frame], depth[frame], np.ones(depth.shape[1])])
    return np.asarray(homogeneous_points @ (np.linalg.pinv(homogeneous_points[_ANCHORS]) @ points_px[:, _ANCHORS]))
