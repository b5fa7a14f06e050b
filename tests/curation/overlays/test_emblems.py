"""Logos in the corners of made-up videos, at the size at which every frame is watched."""

import cv2
import numpy as np
import pytest

from faceloom.curation.overlays.emblems import EmblemFinder
from faceloom.landmarks.landmarker import Box


def room(seed):
    return cv2.resize(np.random.default_rng(seed).integers(20, 200, (9, 16), np.uint8), (256, 144))


def with_logo(picture, x=230, y=16, opacity=1.0):
    drawn = cv2.circle(cv2.circle(picture.copy(), (x, y), 9, 255, -1), (x, y), 4, 0, -1)
    return cv2.addWeighted(drawn, opacity, picture, 1 - opacity, 0)


def emblems(shots, seconds=2):
    finder = EmblemFinder((1280, 720))
    for at, frame in enumerate(frame for shot in shots for frame in [shot] * seconds * 10):
        finder.add(at / 10, frame)
    return finder.find_emblems()


@pytest.mark.parametrize(("x", "y"), [(230, 16), (20, 16), (230, 126), (20, 126)])
def test_a_translucent_logo_that_stays_through_cuts_is_sure_while_it_shows(x, y):
    (found,) = emblems([*(with_logo(room(seed), x, y, 0.6) for seed in range(4)), room(4)]).sure
    logo = Box(*(5.0 * np.array([x - 9, y - 9, x + 10, y + 10])))
    assert found.box.iou(logo) == pytest.approx(logo.area / found.box.area)
    assert found.box.area < 2.5 * logo.area
    assert (found.t0_s, found.t1_s) == pytest.approx((0, 8), abs=0.6)


def test_in_one_view_it_may_be_a_lamp_also_if_the_light_changes():
    wall = with_logo(room(0) // 4 + 60)
    found = emblems([wall, wall // 2, wall // 2 + 100])
    assert not found.sure
    assert {each.box.holds((1150, 80)) for each in found.doubtful} == {True}


def test_cuts_and_black_bars_are_no_logo():
    shots = [room(seed) for seed in range(4)]
    for shot in shots:
        shot[:14] = shot[-14:] = 0
    assert not emblems(shots).sure


def test_of_a_long_video_only_some_frames_are_kept():
    (found,) = emblems([with_logo(room(seed)) for seed in range(3)], seconds=1200).sure
    assert found.t1_s == pytest.approx(3600, abs=40)
