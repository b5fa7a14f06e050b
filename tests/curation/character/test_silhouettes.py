"""Other people in a mask of all people, on drawn figures."""

import cv2
import numpy as np
import pytest

from faceloom.curation.character.silhouettes import (
    find_others_in_mask,
    keep_lasting_silhouettes,
    merge_silhouettes_between,
)
from faceloom.landmarks.landmarker import Box

REGION = (100, 50, 1280, 720)
FACE = Box(100 + 450, 50 + 240, 100 + 550, 50 + 365)


def drawn(*people):
    """Heads with shoulders, each as the centre of its head in the region, and its scale."""
    mask = np.zeros((720, 1280), np.float32)
    for x, y, scale in people:
        cv2.ellipse(mask, (x, y), (round(62 * scale), round(85 * scale)), 0, 0, 360, 1, -1)
        cv2.rectangle(mask, (round(x - 40 * scale), y), (round(x + 40 * scale), 720), 1, -1)
        cv2.rectangle(mask, (round(x - 170 * scale), round(y + 120 * scale)), (round(x + 170 * scale), 720), 1, -1)
    return mask


def others(mask):
    found = find_others_in_mask(cv2.resize(mask, (256, 256), interpolation=cv2.INTER_AREA), REGION, FACE)
    return np.array([(box.x0 - 100, box.y0 - 50, box.x1 - 100, box.y1 - 50) for box in found])


def test_somebody_who_stands_apart_is_found_whole():
    assert others(drawn((500, 290, 1), (1000, 300, 1))) == pytest.approx(np.array([(830, 215, 1170, 720)]), abs=15)


@pytest.mark.parametrize("side", [-1, 1])
def test_somebody_who_touches_the_shoulder_begins_between_the_heads(side):
    x = 500 + side * 300
    ((x0, y0, x1, _),) = others(drawn((500, 290, 1), (x, 280, 1.3)))
    assert x0 <= x - 70
    assert x1 >= x + 70
    assert x0 > 562 or x1 < 438
    assert y0 == pytest.approx(170, abs=15)


def test_a_thin_neck_does_not_part_a_smaller_person_from_their_head():
    ((_, y0, x1, _),) = others(drawn((500, 290, 1), (780, 310, 0.85)))
    assert (y0, x1) == pytest.approx((238, 925), abs=15)


def test_hands_and_what_a_desk_cuts_off_are_nobody_else():
    mask = drawn((500, 290, 1))
    mask[520:560] = 0
    cv2.line(mask, (660, 450), (800, 280), 1, 55)
    cv2.circle(mask, (810, 250), 55, 1, -1)
    cv2.circle(mask, (150, 660), 60, 1, -1)
    assert len(others(mask)) == 0


def test_only_those_count_who_stay_and_are_in_the_panel():
    walker, flicker, beyond = Box(0, 0, 100, 300), Box(300, 0, 400, 100), Box(700, 0, 800, 300)
    moved = Box(30, 0, 130, 300)
    seen = {0: [walker, beyond], 1: [moved, flicker, beyond], 2: [], 3: [], 4: []}
    found, looks_s = keep_lasting_silhouettes(seen, (0, 0, 640, 360)), np.arange(5.0)
    assert merge_silhouettes_between(found, looks_s, 0.1, 0.4) == [Box(0, 0, 130, 300)]
    assert merge_silhouettes_between(found, looks_s, 2, 4) == [moved]
    assert merge_silhouettes_between(found, looks_s, 3, 4) == []
