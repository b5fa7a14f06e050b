"""The crop of a build's sample, between neighbours."""

import numpy as np
import pytest

from faceloom.curation.crop.config import CropConfig
from faceloom.curation.crop.export_crop import CropSubject
from faceloom.curation.crop.neighbours import choose_sample_crop, crop_without_neighbours
from faceloom.landmarks.landmarker import Box

CROP = CropConfig(max_upscale=4 / 3)


def cropped(subject, large=(), clip_id="clip"):
    return crop_without_neighbours(subject, large, [], lambda each: choose_sample_crop(each, clip_id, CROP, 0.15), CROP)


def test_at_one_table_a_crop_stays_on_its_side_of_the_middle():
    subject = CropSubject(np.array([[450.0, 300, 550, 420]]), 120, (0, 0, 1920, 1080))
    crop = cropped(subject, [Box(1000, 250, 1160, 450)], "wide")
    assert crop.x + crop.w <= (500 + 1080) / 2
    assert crop.pad_share == 0


def test_no_sample_of_any_frame_and_face_shows_too_small_a_face_or_is_enlarged_needlessly():
    random = np.random.default_rng(0)
    for number in range(500):
        size = width, height = random.integers(360, 4000, 2).tolist()
        tall = random.uniform(54, 0.6 * min(size))
        x, y = random.uniform(0.4 * tall, width - 0.4 * tall), random.uniform(0.5 * tall, height - 0.5 * tall)
        boxes = np.array([[x - 0.4 * tall, y - 0.5 * tall, x + 0.4 * tall, y + 0.5 * tall]])
        crop = cropped(CropSubject(boxes, tall, (0, 0, *size)), clip_id=str(number))
        assert tall / crop.h >= 0.15
        assert crop.upscale <= 4 / 3


def test_a_narrow_panel_gets_bars_and_is_not_enlarged_too_much():
    crop = cropped(CropSubject(np.array([[150.0, 200, 270, 350]]), 150, (0, 0, 426, 720)))
    assert (crop.h, crop.shown) == (360, (0, 426))


@pytest.mark.parametrize("with_face", [False, True])
def test_only_a_body_without_a_face_is_worth_bars(with_face):
    """The neighbour's head is left out anyway, and an arm does less harm than bars."""
    subject = CropSubject(np.array([[100.0, 100, 200, 220]]), 120, (0, 0, 1280, 360))
    heads = [Box(1000, 50, 1150, 250)] if with_face else []

    def choose(each):
        return choose_sample_crop(each, "clip", CROP, 0.15)

    crop = crop_without_neighbours(subject, heads, [], choose, CROP, [Box(400, 50, 1280, 360)])
    assert crop.shown == (0, 540 if with_face else 400)
