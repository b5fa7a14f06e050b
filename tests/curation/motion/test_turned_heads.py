"""Which turns of the head a build keeps."""

import numpy as np
import pytest
from scipy.spatial.transform import Rotation

from faceloom.config import load
from faceloom.curation.config import CurationConfig
from faceloom.curation.motion.statistics import measure_held_yaw_deg, statistics_of_motion
from faceloom.curation.rules.table import first_failure


@pytest.mark.parametrize(
    ("angles", "settings", "rule"),
    [
        ((10, 52, 52, 20), [], None),
        ((-45, -52, -52, -45), [], "profile"),
        ((10, 55, 55, 20), [], "yaw"),
        ((10, 70, 70, 20), [], "yaw"),
        ((10, 52, 52, 20), ["motion.max_yaw_deg=50"], "yaw"),
        ((10, 55, 55, 20), ["motion.max_yaw_deg=60"], None),
    ],
)
def test_a_head_may_turn_away_if_it_comes_back(angles, settings, rule):
    pose, lips = np.tile(np.eye(4), (60, 1, 1)), np.zeros(60)
    yaw = np.interp(np.linspace(0, 3, 60), range(4), angles)
    pose[:, :3, :3] = Rotation.from_euler("y", yaw[:, None], degrees=True).as_matrix()
    found = statistics_of_motion(pose, lips, lips, np.zeros((60, 52)), 12) | {"yaw_p10_deg": measure_held_yaw_deg(pose)}
    broken = first_failure(found, load(CurationConfig, "build", settings))
    assert (broken and broken.rule) == rule
