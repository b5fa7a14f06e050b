"""Flashing graphics in drawn footage, and the things in a room that come closest to them."""

import numpy as np
import pytest

from faceloom.curation.frames.changes import ChangeFinder
from faceloom.curation.overlays.flashes import find_flashes
from faceloom.landmarks.landmarker import Box

STICKER = Box(163, 42, 190, 67)


def search(fps, draw):
    """The flashes in 6 s of a grainy wall of 256 × 144 px, on which ``draw(frame, time_s)`` paints."""
    finder, random = ChangeFinder((256, 144)), np.random.default_rng(0)
    wall = random.integers(80, 120, (144, 256))
    for time_s in np.arange(6 * fps) / fps:
        draw(frame := wall + random.integers(-3, 4, wall.shape), time_s)
        finder.add(time_s, frame.astype(np.uint8))
    return find_flashes(finder.changes())


def paint(frame, box):
    frame[box.y0 : box.y1, box.x0 : box.x1] = 230


@pytest.mark.parametrize("fps", [24, 30, 60])
@pytest.mark.parametrize(("period_s", "on_fraction"), [(0.14, 0.5), (0.45, 0.3), (1, 0.5)])
def test_a_blinking_sticker_is_found_with_its_place_and_time(fps, period_s, on_fraction):
    def draw(frame, time_s):
        if 1 <= time_s < 5 and (time_s - 1) / period_s % 1 < on_fraction:
            paint(frame, STICKER)

    (flash,) = search(fps, draw)
    assert flash.box.iou(STICKER) > 0.5
    assert flash.box.holds((STICKER.x0 + 2, STICKER.y0 + 2))
    assert flash.box.holds((STICKER.x1 - 2, STICKER.y1 - 2))
    assert flash.t0_s == pytest.approx(1, abs=0.05)
    assert 5 - period_s <= flash.t1_s <= 5.05


def test_a_hand_that_darts_in_and_out_is_no_sticker():
    moments_s = np.cumsum([0.3, 0.2, 0.5, 0.4, 0.2, 0.7, 0.4, 0.3, 0.6, 0.5, 0.3, 0.8])

    def draw(frame, time_s):
        if moments_s.searchsorted(time_s) % 2:
            paint(frame, STICKER)

    assert search(30, draw) == []


@pytest.mark.parametrize("fps", [15, 30])
def test_a_hand_that_waves_in_rhythm_is_no_sticker(fps):
    def draw(frame, time_s):
        centre = 128 + 30 * np.sin(2 * np.pi * 1.5 * time_s)
        frame[40:80] += (120 * np.exp(-(((np.arange(256) - centre) / 12) ** 2))).astype(int)

    assert search(fps, draw) == []


def test_a_strobe_light_is_no_sticker():
    def draw(frame, time_s):
        frame += 80 * int(time_s * 8 % 2)

    assert search(30, draw) == []
