"""Lines that pass behind a person, and the seams that resemble them."""

import cv2
import numpy as np
import pytest

from faceloom.curation.overlays.insets import InsetFinder
from faceloom.curation.overlays.walls import find_panel_before_wall
from faceloom.landmarks.landmarker import Box
from tests.curation.overlays.rooms import WHOLE, room

LEANING = [960] * 7 + [830] * 3
"""Where a face is in each frame. In the last three, it lies across x = 800."""


def draw_person(picture, x, y=450, *, clothes=None):
    """Draw a head, and a chest with some texture if ``clothes`` is its grey level."""
    if clothes:
        texture = np.random.default_rng(x).normal(clothes, 3, (720, 1280, 1)).clip(0, 255)
        chest = np.s_[y + 80 :, x - 190 : x + 190]
        picture[chest] = texture[chest]
    cv2.ellipse(picture, (x, y), (80, 100), 0, 0, 360, (250, 220, 200), -1)
    return Box(x - 70, y - 70, x + 70, y + 70)


def draw_room(*, has_upright):
    picture = room(1, 1280, 720) // 2 + 40
    if has_upright:
        picture[:, 800:812] = 10
    return picture


def locate(frames, boxes, person):
    """Return the left and right side of a person's panel, given the box of each person in each frame."""
    edges = InsetFinder()
    for frame in frames:
        edges.add(frame)
    faces = [Box(*np.median([(b.x0, b.y0, b.x1, b.y1) for b in track], axis=0)) for track in zip(*boxes, strict=True)]
    (x, _, width, _), _ = find_panel_before_wall(edges, faces.pop(person), faces, WHOLE, boxes)
    return x, x + width


@pytest.mark.parametrize("person", [0, 1])
def test_an_upright_that_a_face_passes_in_front_of_is_no_seam_for_anybody(person):
    frames = [draw_room(has_upright=True) for _ in LEANING]
    boxes = [[draw_person(frame, 300), draw_person(frame, x)] for frame, x in zip(frames, LEANING, strict=True)]
    assert locate(frames[:7], boxes[:7], person) != (0, 1280)
    assert locate(frames, boxes, person) == (0, 1280)


def test_a_seam_that_cuts_off_a_face_stays():
    frames = [draw_room(has_upright=False) for _ in LEANING]
    boxes = []
    for frame, x in zip(frames, LEANING, strict=True):
        right_face = draw_person(frame, x)
        frame[:, :800] = room(2, 800, 720) // 8
        boxes.append([draw_person(frame, 300), right_face])
    assert 800 <= locate(frames, boxes, 1)[0] <= 812


def test_a_seam_stays_if_a_face_moves_to_its_place_after_the_layout_has_changed():
    frames = [draw_room(has_upright=x == LEANING[0]) for x in LEANING]
    boxes = [[draw_person(frame, 300), draw_person(frame, x)] for frame, x in zip(frames, LEANING, strict=True)]
    assert 800 <= locate(frames, boxes, 1)[0] <= 824


def test_a_face_in_a_wide_panel_below_does_not_hide_the_seam_above():
    frame = draw_room(has_upright=True)
    frame[480:] = 160
    boxes = [draw_person(frame, 300, 200), draw_person(frame, 1000, 200), draw_person(frame, 805, 600)]
    assert 800 <= locate([frame] * 3, [boxes] * 3, 1)[0] <= 824


def test_an_upright_behind_a_shoulder_is_no_seam():
    frame = draw_room(has_upright=True)
    boxes = [draw_person(frame, 300), draw_person(frame, 930, clothes=200)]
    assert locate([frame] * 3, [boxes] * 3, 1) == (0, 1280)


def test_a_seam_between_dark_suits_stays_although_it_shows_no_edge_there():
    frame = draw_room(has_upright=False)
    left = room(2, 1280, 720) // 8
    boxes = [draw_person(left, 670, clothes=20), draw_person(frame, 930, clothes=24)]
    frame[:, :800] = left[:, :800]
    assert 800 <= locate([frame] * 3, [boxes] * 3, 1)[0] <= 812


def test_a_banner_across_a_seam_is_not_taken_for_a_chest():
    frame = draw_room(has_upright=True)
    boxes = [draw_person(frame, 300), draw_person(frame, 930)]
    frame[560:, 600:1100] = np.random.default_rng(0).normal(220, 3, (160, 500, 1))
    assert 800 <= locate([frame] * 3, [boxes] * 3, 1)[0] <= 824
