"""The drawing of a skeleton, compared with Wan-Animate's own."""

import hashlib

import numpy as np
import pytest

from faceloom.exports.body.skeleton import draw_skeleton

# The first digits of the sha256 of what `draw_aapose_by_meta_new` drew on black for `seeded(size)`, as float64 px. It is in
# wan/modules/animate/preprocess/human_visualization.py of Wan-Video/Wan2.2, commit 42bf4cf, and ran with OpenCV 4.11 and 5.0.
WANS = {
    (832, 480): "80a073e7c13b916d",
    (480, 832): "e00efa40faea168e",
    (624, 624): "7238ed4a5cb5bd46",
    (1280, 720): "71e2fa09f286bbb2",
    (720, 1280): "136c717be6971728",
    (960, 960): "9a3bd1498621c1e0",
    (720, 480): "a02ae71b3ffcff67",
}


def seeded(size):
    """Some points are outside the picture, and some are not confident enough."""
    shares = np.random.RandomState(size[0]).uniform([-0.1, -0.1, 0.3], [1.1, 1.1, 1], (62, 3))
    return (shares * [*size, 1]).astype(np.float32)


@pytest.mark.parametrize("size", WANS)
def test_the_drawing_is_wans_to_the_pixel(size):
    picture = draw_skeleton(seeded(size), size)
    assert picture.shape == (size[1], size[0], 3)
    assert hashlib.sha256(picture.tobytes()).hexdigest()[:16] == WANS[size]


def test_a_point_is_drawn_from_a_confidence_of_one_half():
    points = np.zeros((62, 3), np.float32)
    points[0] = 30.9, 20.9, 0.499
    assert not draw_skeleton(points, (64, 48)).any()
    points[0, 2] = 0.5
    assert draw_skeleton(points, (64, 48))[20, 30].tolist() == [255, 0, 0]
