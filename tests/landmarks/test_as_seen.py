"""The landmark model sees only a square around the face, so it finds the same points at every place."""

import numpy as np
import pytest
from scipy.spatial.transform import Rotation

from faceloom.landmarks.angles import head_pose_deg
from faceloom.landmarks.head_pose import fit_as_seen
from tests.landmarks.synthetic import CANONICAL, HEAD

ANGLES_DEG = (25, -10, 5)


@pytest.mark.parametrize("size", [(1280, 720), (720, 1280)])
@pytest.mark.parametrize(("x", "y", "px_per_cm"), [(0.5, 0.5, 10), (0.15, 0.3, 5), (0.8, 0.7, 20)])
def test_angles_and_shape_depend_on_neither_position_nor_size(size, x, y, px_per_cm):
    turned_px = Rotation.from_euler("YXZ", ANGLES_DEG, degrees=True).apply(HEAD) * px_per_cm
    points = np.full((300, *HEAD.shape), np.nan)  # These frames need two chunks.
    points[-1] = turned_px / [size[0], -size[1], -size[0]] + [x, y, 0]
    pose, metric = fit_as_seen(points, *size, CANONICAL, only=CANONICAL.basis)
    assert head_pose_deg(pose[-1:])[0] == pytest.approx(ANGLES_DEG, abs=0.01)
    assert metric[-1] == pytest.approx(HEAD[CANONICAL.basis], abs=0.001)
    assert np.isnan(pose[:-1]).all()
    assert np.isnan(metric[:-1]).all()
