"""The skeleton of a clip's own person, on real footage, and its way into a crop and a file."""

import io

import cv2
import numpy as np
import pytest

from faceloom.exports.body.skeleton import HANDS, HEAD, NECK, NOSE, SHOULDERS
from faceloom.exports.clips.poses import POSE_MODELS, PoseModels, encode_points_npy, map_points_to_crop
from tests import fetched
from tests.exports.real_faces import WOMAN, some_frames

PRESIDENT, VICE_PRESIDENT = (178, 36, 221, 88), (67, 57, 102, 98)  # their faces in the first frames


@pytest.fixture(scope="module")
def poses():
    for name in POSE_MODELS:
        fetched.model(name)
    return PoseModels()


@pytest.fixture(scope="module")
def two_men():
    return some_frames("demo/two_men.mp4", 0, 5)


def followed(poses, frames, face):
    follower = poses.start_tracking(24)
    for frame in frames:
        follower.add(frame, face)
    return follower.compute_points()


@pytest.mark.parametrize("face", [PRESIDENT, VICE_PRESIDENT])
def test_of_two_people_the_one_with_the_face_is_followed(poses, two_men, face):
    points = followed(poses, two_men, face)
    x0, y0, x1, y1 = face
    assert (points.shape, points.dtype) == ((5, 62, 3), np.float32)
    assert ((points[:, NOSE, :2] > (x0, y0)) & (points[:, NOSE, :2] < (x1, y1))).all()
    assert ((points[:, NECK, :2] > (x0, y1)) & (points[:, NECK, :2] < (x1, 2 * y1 - y0))).all()
    # He faces the camera, so his right eye and shoulder are on the left of the picture.
    assert (points[:, [14, SHOULDERS[1]], 0] < points[:, [15, SHOULDERS[0]], 0]).all()


def test_a_clip_gives_the_same_bytes_after_another(poses, two_men):
    first = followed(poses, two_men, PRESIDENT)
    followed(poses, two_men[:1], VICE_PRESIDENT)
    assert followed(poses, two_men, PRESIDENT).tobytes() == first.tobytes()


def test_a_large_frame_gives_the_same_skeleton(poses, two_men):
    small = followed(poses, two_men[:1], PRESIDENT)
    large = followed(poses, [cv2.resize(two_men[0], None, fx=9, fy=9)], np.multiply(PRESIDENT, 9))
    assert np.abs(large[0, HEAD, :2] / 9 - small[0, HEAD, :2]).max() < 2
    assert np.abs(large[0, SHOULDERS, :2] / 9 - small[0, SHOULDERS, :2]).max() < 6


def test_a_close_up_has_a_head_and_the_hand_at_it_but_no_hips(poses):
    frames = some_frames("demo/woman.mp4", 95, 104)
    x0, y0, x1, y1 = WOMAN
    for pictures, face, hands in (
        (frames, WOMAN, [False, True]),
        (frames[:, :, ::-1].copy(), (640 - x1, y0, 640 - x0, y1), [True, False]),
    ):
        shown = followed(poses, pictures, face)[..., 2] > 0
        assert shown[:, HEAD].all()
        assert not shown[:, [11, 8]].any()  # the hips
        assert [shown[:, hand].any() for hand in HANDS] == hands


def test_nobody_gives_no_points(poses):
    assert not followed(poses, np.full((3, 90, 160, 3), 128, np.uint8), (60, 20, 90, 60)).any()
    assert poses.start_tracking(24).compute_points().shape == (0, 62, 3)


def test_a_crop_moves_points_and_hides_those_outside():
    points = np.zeros((1, 62, 3), np.float32)
    points[0, [NOSE, NECK, *SHOULDERS]] = (150, 80, 1), (160, 140, 0.8), (220, 140, 0.9), (100, 140, 0.7)
    wide, narrow = (map_points_to_crop(points, (90, 50, width, 100), (2 * width, 200))[0] for width in (150, 100))
    assert wide[[NOSE, NECK]] == pytest.approx(np.array([(120, 60, 1), (140, 180, 0.8)]))
    assert np.flatnonzero(narrow.any(axis=1)).tolist() == [NOSE, SHOULDERS[1]]


def test_a_point_at_the_edge_of_a_crop_does_not_flicker():
    points = np.zeros((6, 62, 3), np.float32)
    points[:, NOSE] = [(x, 50, 1) for x in (101, 99, 101, 99, 90, 99)]
    cropped = map_points_to_crop(points, (100, 0, 100, 100), (100, 100))[:, NOSE]
    assert cropped[:, 2].tolist() == [1, 1, 1, 1, 0, 0]
    assert cropped[:4, 0].tolist() == [1, 0, 1, 0]


def test_the_file_opens_with_numpy():
    points = np.random.default_rng(0).random((4, 62, 3), np.float32)
    assert np.array_equal(np.load(io.BytesIO(encode_points_npy(points))), points)
