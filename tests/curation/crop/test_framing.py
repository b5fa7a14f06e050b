"""Crops in a model's sizes."""

import numpy as np
import pytest

from faceloom.curation.crop.config import ExportConfig
from faceloom.curation.crop.export_crop import CropSubject, choose_export_crop, to_sample_crop
from faceloom.landmarks.landmarker import Box

SIZES = LANDSCAPE, UPRIGHT, SQUARE = (832, 480), (480, 832), (624, 624)
UPSCALE, SHARE = 4 / 3, 0.15


def face(x, y, height):
    return np.array([[x - 0.4 * height, y - 0.5 * height, x + 0.4 * height, y + 0.5 * height]])


def framed(size, x, y, height, avoid=(), sizes=SIZES, framing="wide"):
    subject = CropSubject(face(x, y, height), height, (0, 0, *size), avoid)
    return choose_export_crop(subject, ExportConfig(sizes=sizes, framing=framing), UPSCALE, SHARE)


@pytest.mark.parametrize(
    ("source", "size"), [((1920, 1080), LANDSCAPE), ((1080, 1920), UPRIGHT), ((512, 512), SQUARE), ((720, 900), SQUARE)]
)
def test_the_shape_nearest_to_the_source_wins_and_shows_nearly_all_of_it(source, size):
    crop = framed(source, source[0] / 2, source[1] * 0.4, source[1] * 0.25)
    assert crop.size == size
    assert crop.w * crop.h >= 0.79 * source[0] * source[1]


def test_of_one_shape_the_largest_size_wins_that_needs_no_more_enlargement_than_allowed():
    both = (*SIZES, (1280, 720), (720, 1280), (960, 960))
    assert framed((1280, 720), 640, 300, 200, sizes=both).size == (1280, 720)
    assert framed((854, 480), 427, 200, 150, sizes=both).size == LANDSCAPE


@pytest.mark.parametrize(("framing", "share"), [("close", 0.5), ("upper", 0.25), ("wide", SHARE)])
def test_the_framing_sets_the_size_of_the_face(framing, share):
    assert 300 / framed((3840, 2160), 1900, 900, 300, framing=framing).h == pytest.approx(share, abs=0.01)


def test_between_two_neighbours_the_crop_is_upright():
    neighbours = [Box(400, 200, 700, 600), Box(1220, 200, 1520, 600)]
    crop = framed((1920, 1080), 960, 400, 220, neighbours)
    assert crop.size == UPRIGHT
    assert crop.x >= 700
    assert crop.x + crop.w <= 1220


def test_no_crop_has_bars_distortion_or_too_small_a_face_and_none_is_enlarged_needlessly():
    random = np.random.default_rng(0)
    for _ in range(400):
        size = width, height = random.integers(200, 4000, 2).tolist()
        tall = random.uniform(0.03, 0.8) * min(size)
        x, y = random.uniform(0.4 * tall, width - 0.4 * tall), random.uniform(0.5 * tall, height - 0.5 * tall)
        crop = framed(size, x, y, tall, framing=random.choice(["close", "upper", "wide"]).item())
        assert 0 <= crop.x <= width - crop.w
        assert 0 <= crop.y <= height - crop.h
        assert crop.valid_x0x1 == (0, crop.size[0])
        assert abs(crop.w - crop.h * crop.size[0] / crop.size[1]) <= 0.5
        assert tall / crop.h >= SHARE
        assert crop.part_inside(Box(*face(x, y, tall)[0])) >= 0.97
        possible = any(
            max(h / UPSCALE, tall, 0.8 * tall * h / w) + 1 <= min(height, width * h / w, tall / SHARE) for w, h in SIZES
        )
        assert crop.upscale <= UPSCALE or not possible
        sample = to_sample_crop(crop, x)
        assert crop.x <= sample.shown[0] < x < sample.shown[1] <= crop.x + crop.w
        assert (sample.y, sample.h, sample.size) == (crop.y, crop.h, (720, 480))
