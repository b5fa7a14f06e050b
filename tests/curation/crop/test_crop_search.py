"""The search for a crop, on boxes alone."""

import numpy as np
import pytest

from faceloom.curation.crop.config import CropConfig, ExportConfig
from faceloom.curation.crop.search import search_crop
from faceloom.curation.crop.surroundings import ASIDE, Surroundings
from faceloom.landmarks.landmarker import Box

WIDE, UPRIGHT, SQUARE = (832, 480), (480, 832), (624, 624)
FACE, HEAD = (880, 300, 1040, 500), Box(856, 240, 1064, 520)


def search(sizes=(WIDE, UPRIGHT, SQUARE), face=FACE, picture=(0, 0, 1920, 1080), above=None, **others):
    around = Surroundings({kind: [] for kind in ASIDE}, searched=True, **others)
    subject = around.make_subject(np.array([face] * 5, float), face[3] - face[1], picture)
    limits = CropConfig(max_upscale=1.5, max_above_head=above)
    crop = search_crop(subject, around, ExportConfig(sizes=sizes, framing="auto"), limits, 0.15)
    return crop, around.statistics(crop, subject)


def test_overlays_stay_outside_wherever_trying_every_place_finds_a_crop():
    random, possible = np.random.default_rng(0), []
    x, y = np.mgrid[1064 - 416 : 857, 520 - 416 : 241]  # the smallest squares that hold the head
    for _ in range(100):
        corners = random.integers((400, 0), (1400, 900), (4, 2))
        boxes = np.hstack([corners, corners + random.integers(20, 200, (4, 2))]).tolist()
        free = [(x + 416 <= x0) | (x1 <= x) | (y + 416 <= y0) | (y1 <= y) for x0, y0, x1, y1 in boxes]
        possible.append(np.all(free, axis=0).any())
        crop, found = search([SQUARE], overlays=[Box(*box) for box in boxes])
        painted = np.zeros((1080, 1920), bool)
        for x0, y0, x1, y1 in boxes:
            painted[y0:y1, x0:x1] = True
        assert found["overlay_share"] == pytest.approx(painted[crop.y :, crop.x :][: crop.h, : crop.w].mean())
        assert (found["overlay_share"] == 0) == possible[-1]
        assert crop.part_inside(HEAD) == 1
        assert crop.upscale <= 1.5
    assert 20 < sum(possible) < 80


def test_the_hair_is_not_cut_to_avoid_a_passer():
    crop, found = search(passers=[Box(0, 0, 1920, 270)])
    assert crop.y <= HEAD.y0
    assert found["passer_share"] > 0


def test_signs_are_worth_another_shape_but_not_a_face_in_the_corner():
    signs = [Box(500, 300, 700, 400), Box(1220, 300, 1400, 400)]
    assert search()[0].size == WIDE
    assert not any(map(search(signs=signs)[0].part_inside, signs))
    near = Box(800, 300, 850, 400)
    assert search([SQUARE], signs=[near])[0].part_inside(near)


@pytest.mark.parametrize(
    ("kind", "top", "avoided"), [("signs", 670, False), ("overlays", 770, True), ("overlays", 630, False)]
)
def test_nothing_on_the_table_is_worth_a_head_in_the_lower_half(kind, top, avoided):
    things = [Box(x, top, x + 30, 900) for x in range(700, 1200, 40)]
    free, held = (search([SQUARE], (920, 500, 1000, 600), above=each, **{kind: things})[0] for each in (None, 0.28))
    assert not any(map(free.part_inside, things))
    assert any(map(held.part_inside, things)) != avoided
    assert held.y + held.h / 2 > 550


def test_only_a_sure_overlay_takes_the_room_above_the_hair():
    above = Box(0, 0, 1920, FACE[1] - 0.32 * (FACE[3] - FACE[1]))
    assert search(signs=[above])[0].part_inside(above)
    assert not search(overlays=[above])[0].part_inside(above)


def test_the_shoulder_of_a_neighbour_stays_outside_although_it_reaches_over_the_middle():
    crop, _ = search(large=[Box(1280, 210, 1600, 600)])
    assert not crop.part_inside(Box(1120, 650, 1800, 1080))


def test_a_body_that_no_crop_avoids_is_shown_less():
    body = Box(1050, 0, 1920, 1080)
    assert search(bodies=[body])[1]["silhouette_share"] < 0.25
    assert search()[0].part_inside(body) > 0.5


def test_the_last_of_the_enlargement_is_only_for_a_crop_that_needs_it():
    small = {"face": (290, 60, 350, 135), "picture": (0, 0, 640, 360)}
    assert search(**small)[0].h == 360
    assert 320 <= search(**small, overlays=[Box(0, 330, 640, 360)])[0].h <= 330


@pytest.mark.parametrize("picture", [(0, 0, 2, 2), (900, 350, 100, 100), (0, 0, 1920, 60)])
def test_a_picture_without_room_for_the_face_still_gets_a_crop_to_reject(picture):
    crop, found = search(picture=picture)
    assert crop.x >= picture[0]
    assert found["upscale"] > 1.5
