"""Patterned walls, and the seams that resemble them."""

import cv2
import numpy as np
import pytest

from faceloom.curation.overlays.insets import InsetFinder
from faceloom.curation.overlays.own_picture import find_camera_region
from faceloom.curation.overlays.panels import find_panel
from faceloom.curation.overlays.walls import find_panel_before_wall
from faceloom.landmarks.landmarker import Box
from tests.curation.overlays.rooms import WHOLE, room

WALLS = ["stripes", "boards", "colours", "tiles", "blinds", "shelves"]


def draw_wall(kind):
    random = np.random.default_rng(1)
    wall = np.full((720, 1280, 3), (170.0, 150, 120))
    if kind == "stripes":
        wall[:, np.arange(1280) % 90 < 45] -= 50
    if kind == "boards":
        for x in np.cumsum(random.integers(40, 90, 32)):
            wall[:, x:] = np.array([170, 150, 120]) * random.uniform(0.87, 1.13)
            wall[:, x : x + 4] *= 0.5
    if kind == "colours":
        for index, x in enumerate(np.cumsum(random.integers(40, 90, 32))):
            wall[:, x:] = random.uniform(0, 100, 3) + 140 * (index % 2)
    if kind == "tiles":
        wall[:, np.arange(30, 1310) % 70 < 4] = wall[np.arange(30, 750) % 70 < 4] = 70
    if kind == "blinds":
        wall *= 0.6 + np.arange(720)[:, None, None] % 32 / 64
    if kind == "shelves":
        wall[:] = 50
        for y in range(110, 900, 180):
            for x in range(0, 1280, 22):
                wall[max(0, y - random.integers(90, 150)) : y, x : x + 20] = random.uniform(30, 200, 3)
            wall[y : y + 16] = 230
    return (wall * np.linspace(1.05, 0.85, 1280)[:, None]).astype(np.uint8)  # The light comes from the left.


def draw_person(picture, x, y=330, size=140):
    cv2.ellipse(picture, (x, y + 3 * size), (int(1.4 * size), int(2.5 * size)), 0, 0, 360, (20, 25, 40), -1)
    cv2.ellipse(picture, (x, y), (int(0.6 * size), int(0.8 * size)), 0, 0, 360, (190, 140, 120), -1)
    return Box(x - size / 2, y - size / 2, x + size / 2, y + size / 2)


def collect_edges(picture):
    edges = InsetFinder()
    edges.add(picture)
    return edges


def locate(picture, face, *others):
    """Return the left, top, right and bottom of the region that a crop may show."""
    panel, edges = find_panel_before_wall(collect_edges(picture), face, others, WHOLE)
    x, y, width, height = find_camera_region(edges, face, panel, WHOLE)
    return x, y, x + width, y + height


@pytest.mark.parametrize("kind", WALLS)
def test_a_wall_is_not_cut_although_its_lines_pass_for_seams(kind):
    picture = draw_wall(kind)
    face = draw_person(picture, 600)
    assert find_panel(collect_edges(picture), face, [], WHOLE) != WHOLE
    assert locate(picture, face) == WHOLE


@pytest.mark.parametrize("kind", ["stripes", "blinds"])
def test_an_even_wall_is_not_cut_between_two_people(kind):
    picture = draw_wall(kind)
    assert locate(picture, draw_person(picture, 330), draw_person(picture, 950)) == WHOLE


@pytest.mark.parametrize("kind", WALLS)
def test_a_slide_with_a_table_is_cut_off_and_the_wall_is_not(kind):
    picture = draw_wall(kind)
    face = draw_person(picture, 400)
    picture[:, 800:] = 250
    picture[100:650, 860:1240:60] = picture[100:650:50, 860:1240] = 0
    left, top, right, bottom = locate(picture, face)
    assert (left, top, bottom) == (0, 0, 720)
    assert 700 <= right <= 800


@pytest.mark.parametrize("kind", ["stripes", "boards", "tiles", "blinds", "shelves"])
@pytest.mark.parametrize("border_px", [0, 8])
def test_two_panels_with_the_same_wall_are_cut_apart(kind, border_px):
    picture = draw_wall(kind)
    picture[:, 640:] = 0.8 * picture[:, 25:665]
    picture[:, 640 : 640 + border_px] = 255
    faces = draw_person(picture, 330), draw_person(picture, 950)
    # A panel may lose its last board, which is up to 90 px wide.
    assert 550 <= locate(picture, *faces)[2] <= 640 <= locate(picture, *faces[::-1])[0] <= 730


@pytest.mark.parametrize("kind", WALLS)
def test_a_ticker_of_several_bands_is_cut_off(kind):
    picture = draw_wall(kind)
    face = draw_person(picture, 600)
    picture[580:] = np.where(np.arange(140) % 40 < 20, 240, 110)[:, None, None]
    left, top, right, bottom = locate(picture, face)
    assert (left, top, right) == (0, 0, 1280)
    assert 540 <= bottom <= 580


def test_the_equal_borders_of_a_video_call_are_no_wall():
    picture = np.zeros((720, 1280, 3), np.uint8)
    tile = np.full((236, 252, 3), 180, np.uint8)
    face = draw_person(tile, 126, 100, 70)
    faces = []
    for y in range(2, 720, 240):
        for x in range(2, 1280, 256):
            picture[y : y + 236, x : x + 252] = tile
            faces.append(Box(face.x0 + x, face.y0 + y, face.x1 + x, face.y1 + y))
    left, top, right, bottom = locate(picture, faces.pop(7), *faces)
    assert min(left - 514, top - 242, 766 - right, 478 - bottom) >= 0


def test_a_table_in_line_with_the_border_of_a_webcam_does_not_hide_it():
    picture = np.full((720, 1280, 3), 250, np.uint8)
    picture[np.arange(720) % 40 < 3] = 120
    picture[:, 1000:] = 0
    picture[:200, 1000:] = room(0, 280, 200) // 2 + 100
    face = draw_person(picture[:200], 1140, 90, 60)
    left, _, _, bottom = locate(picture, face)
    assert left >= 1000
    assert bottom <= 200
