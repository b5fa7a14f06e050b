"""What counts as a person's own motion, on a made-up head in front of a camera that moves."""

import numpy as np
import pytest
from scipy.spatial.transform import Rotation
from scipy.stats import maxwell

from faceloom.curation.motion.statistics import keep_own_motion, measure_jitter_cm, statistics_of_motion
from faceloom.curation.rules.table import first_failure
from faceloom.landmarks.head_pose import fit_as_seen
from tests.landmarks.synthetic import CANONICAL, HEAD, photograph
from tests.lean import lean

SIZE = (1280, 720)
WAVE = np.sin(np.linspace(0, 2 * np.pi, 49))


def moves(head=(0, 0, 0), camera=(0, 0, 0), jitter_cm=0.01, lips_cm=0.0, expression=0.0):
    """Whether the rule is passed as measured, and by the own motion. Head and camera swing by these yaw, pitch and roll."""
    own, view = (Rotation.from_euler("YXZ", np.outer(WAVE, each), degrees=True) for each in (head, (0, 0, camera[2])))
    poses = np.tile(np.eye(4), (len(WAVE), 1, 1))
    poses[:, :3, :3], poses[:, :3, 3] = (view * own).as_matrix(), view.apply([0, 0, -60])
    points = np.stack([photograph(HEAD, pose, *SIZE) for pose in poses])
    # MediaPipe sees only a square around the face, so a pan or a tilt merely shifts its landmarks.
    points[..., :2] += np.outer(WAVE, camera[:2])[:, None] / 63
    points[7] = np.nan
    pose, shapes = fit_as_seen(points, *SIZE, CANONICAL).pose, np.outer(expression * WAVE, np.ones(52))
    measured = statistics_of_motion(pose, 0 * WAVE, lips_cm / 2 * WAVE, shapes, 12)
    both = measured, keep_own_motion(measured, jitter_cm)
    return tuple(first_failure(each, lean()) is None for each in both)


@pytest.mark.parametrize("angles", [(6, 0, 0), (0, 6, 0)], ids=["pan", "tilt"])
def test_a_camera_that_turns_does_not_turn_the_head(angles):
    assert moves(camera=angles) == (False, False)


def test_a_camera_that_rolls_is_no_motion():
    assert moves(camera=(0, 0, 6)) == (True, False)


@pytest.mark.parametrize("angles", [(5, 0, 0), (0, 5, 0), (2, 0, 5)], ids=["turn", "nod", "tilt"])
def test_a_head_that_moves_counts_also_in_a_pan(angles):
    blinking = {"head": angles, "expression": 0.05}
    assert moves(**blinking) == moves(**blinking, camera=(6, 0, 0)) == (True, True)


def test_a_face_without_any_expression_that_tilts_is_a_photo():
    assert moves(head=(2, 0, 5)) == (True, False)


def test_a_face_with_noisy_landmarks_must_move_more_unless_it_talks():
    noisy = {"jitter_cm": 0.15}
    assert moves(head=(6, 0, 0), **noisy) == moves(expression=0.08, **noisy) == (True, False)
    assert moves(head=(6, 0, 0), lips_cm=0.5, **noisy) == moves(head=(12, 0, 0), **noisy) == (True, True)


def test_jitter_is_the_noise_of_the_points_and_not_their_slow_change():
    slow = 0.5 * WAVE[:, None, None] + np.zeros((33, 3))
    noisy = slow + np.random.default_rng(0).normal(0, 0.03, slow.shape)
    noisy[7] = np.nan
    assert measure_jitter_cm(slow) < 0.015
    assert measure_jitter_cm(noisy) == pytest.approx(maxwell.median(scale=0.03 * np.sqrt(6)), rel=0.05)
