"""Smoothing a skeleton, and deciding when its points are shown, on known paths."""

import numpy as np
import pytest

from faceloom.exports.body.skeleton import NOSE
from faceloom.exports.body.smoothing import smooth_skeleton

ELBOW = 6


def steadied(x, confidence=1.0, point=ELBOW, frames=None):
    """One point ``[T, 3]`` at 30 fps, from a look at every second frame. The face is 200 px high."""
    looks = np.zeros((len(x), 62, 3))
    looks[:, point, 0], looks[:, point, 1], looks[:, point, 2] = x, 300, confidence
    return smooth_skeleton(looks, 2, frames or 2 * len(x) - 1, 30, 200, (1280, 720))[:, point]


def test_a_still_point_loses_its_jitter():
    x = 500 + np.random.default_rng(0).normal(0, 1.5, 60)
    assert np.diff(steadied(x)[::2, 0]).std() < 0.15 * np.diff(x).std()


@pytest.mark.parametrize(("point", "hz", "px"), [(ELBOW, 2, 100), (NOSE, 2, 10)])
def test_a_wave_and_a_small_nod_keep_their_time_and_size(point, hz, px):
    true = 500 + px * np.sin(2 * np.pi * hz * np.arange(91) / 30)
    # A delay of one frame would be an error of 0.4.
    assert np.abs(steadied(true[::2], point=point)[:, 0] - true)[4:-4].max() < 0.1 * px


def test_a_confidence_around_the_limit_does_not_flicker():
    wavering = np.tile([0.45, 0.55], 15)
    assert not steadied(np.full(30, 500), wavering).any()
    wavering[20] = 0.9
    assert (steadied(np.full(30, 500), wavering)[:, 2] >= 0.5).all()


def test_a_short_gap_is_bridged_without_its_places_and_a_long_one_is_not():
    x, confidence = np.full(40, 500.0), np.ones(40)
    x[5:7], confidence[5:7], confidence[20:30] = 0, 0, 0
    points = steadied(x, confidence)
    assert np.flatnonzero(points[:, 2] == 0).tolist() == list(range(39, 60))
    assert points[:39, 0] == pytest.approx(500)


def test_a_point_is_not_shown_for_a_moment():
    assert not steadied(np.full(30, 500), np.isin(np.arange(30), [14, 15])).any()


def test_a_confident_guess_outside_the_frame_is_hidden():
    assert not steadied(np.full(30, 1290)).any()


@pytest.mark.parametrize("frames", [1, 2, 3, 4, 5, 6])
def test_the_shortest_clips_have_a_point_in_every_frame(frames):
    points = steadied(np.full((frames + 1) // 2, 500), frames=frames)
    assert points == pytest.approx(np.tile([500, 300, 1], (frames, 1)))
