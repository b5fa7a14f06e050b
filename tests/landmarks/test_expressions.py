"""Known expressions on MediaPipe's average face, retargeted to a face of other proportions and measured in its picture."""

import numpy as np
import pytest

from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.mediapipe.backend import MediaPipeBackend
from faceloom.landmarks.smoothing import smooth
from faceloom.landmarks.topology import EYES, LIPS
from tests.landmarks.posed_faces import HEIGHT, WIDTH, pose_of, record_of

PX_PER_CM = HEIGHT / 2 / np.tan(np.radians(31.5)) / 46


@pytest.fixture(scope="module")
def canonical(task_file):
    return read_geometry(task_file)


@pytest.fixture
def film(canonical):
    def make(other, smile=0, jaw_cm=0, lids=0.3, gaze_cm=0, yaw=0):
        head = np.vstack([canonical.vertices, np.zeros((10, 3))]) * ([1.08, 0.94, 1] if other else 1)
        head[[61, 291], 0] += [-0.6 * smile, 0.6 * smile]
        for upper, lower in LIPS:
            head[lower, :] += head[upper[-1]] - head[lower[-1]] - [0, jaw_cm, 0]
        for eye in EYES:
            for upper, lower in eye.lids:
                head[upper] = head[lower] + [0, lids * distance(head, *eye.corners), 0]
            head[eye.iris, :] = head[eye.contour, :].mean(axis=0) + np.array([gaze_cm, 0, 0])
        shapes = np.random.default_rng(int(other)).uniform(
            0, 0.5, 52
        )  # identity outweighs expression, as in real faces
        shapes[[44, 45]], shapes[25], shapes[[9, 10]] = 0.7 * smile, jaw_cm / 5, 0.9 * (lids < 0.15)
        return head, pose_of((yaw, 0, 0), (0, 0, -50)), shapes

    def film(*frames, other=False):
        heads, poses, shapes = zip(*(make(other, **frame) for frame in frames), strict=True)
        return record_of(np.stack(heads), poses, np.stack(shapes))

    return film


@pytest.fixture
def drive(film, canonical):
    def drive(frames, **looks):
        """The drawn points and the portrait's, in about cm."""
        portrait = film(looks, other=True)
        both = MediaPipeBackend(canonical).onto(film(*frames), portrait), portrait.points[0, :, :2]
        return [each * (WIDTH, HEIGHT) / PX_PER_CM for each in both]

    return drive


def distance(points, a, b):
    return np.linalg.norm(points[..., a, :] - points[..., b, :], axis=-1)


@pytest.mark.parametrize("resting", [0, 2, 12, 40])
def test_a_smile_arrives_however_long_it_is_held_and_is_not_added_to_a_smile(drive, resting):
    frames = [{}] * resting + [{"smile": 1}] * (49 - resting)
    for smile, wider_cm in ((0, 1.2), (1, 0)):
        drawn, portrait = drive(frames, smile=smile)
        assert distance(drawn[-1], 61, 291) - distance(portrait, 61, 291) == pytest.approx(wider_cm, abs=0.2)


@pytest.mark.parametrize("side", [-1, 1])
def test_a_turned_speaker_who_looks_into_the_lens_leaves_the_pupils_there(drive, side):
    drawn, portrait = drive([{"yaw": 20 * side, "gaze_cm": -0.28 * side}] * 3)
    np.testing.assert_allclose(drawn[0, [468, 473]], portrait[[468, 473]], atol=0.05)


def test_a_long_glance_aside_arrives(drive):
    drawn, portrait = drive([{}] + [{"gaze_cm": 0.5}] * 9)
    assert drawn[-1, 468, 0] - portrait[468, 0] > 0.4


def test_narrow_eyes_blink_as_fully_on_wide_ones(drive):
    drawn, _ = drive([{"lids": 0.22}] * 4 + [{"lids": 0.08}], lids=0.4)
    opening = distance(drawn, 159, 145) / distance(drawn, 33, 133)
    assert opening[0] > 0.37
    assert opening[-1] <= 0.08


def test_the_jaw_closes_an_open_mouth(drive):
    drawn, portrait = drive([{}] * 3, jaw_cm=3)
    assert distance(drawn[0], 13, 14) < 0.01
    assert distance(drawn[0], 2, 0) - distance(portrait, 2, 0) < 0.4


def test_a_clips_own_frame_gives_its_landmarks_also_when_it_is_read_again(film, canonical):
    clip = film({"smile": 0.3, "gaze_cm": 0.3}, {"smile": 1}, {"lids": 0.05}, {"jaw_cm": 2}, {})
    again = film({"smile": 0.301, "gaze_cm": 0.3})
    off_px = (MediaPipeBackend(canonical).onto(clip, again) - clip.points[..., :2]) * (WIDTH, HEIGHT)
    assert np.abs(off_px).max() < 0.2


def test_smoothing_spares_a_blink_and_closed_lips_of_one_frame(film):
    clip = film(*[{"jaw_cm": 1}] * 4, {"lids": 0}, *[{"jaw_cm": 1}] * 4)
    smoothed = smooth(clip)
    assert max(distance(smoothed.points[4], *pair) for pair in ((159, 145), (386, 374), (13, 14))) < 1e-6
    assert smoothed.blendshapes[4, 9] == pytest.approx(0.9)
