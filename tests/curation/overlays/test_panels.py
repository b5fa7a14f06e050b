"""Seams between panels."""

import numpy as np
import pytest

from faceloom.curation.frames.timed_boxes import TimedBox
from faceloom.curation.overlays.insets import InsetFinder
from faceloom.curation.overlays.panels import find_panel
from faceloom.curation.overlays.partial_captions import find_partial_captions
from faceloom.landmarks.landmarker import Box
from tests.curation.overlays.rooms import WHOLE, room


def face(x, y):
    return Box(x - 50, y - 60, x + 50, y + 60)


def panel(picture, own, *others):
    edges = InsetFinder()
    for _ in range(5):
        edges.add(picture)
    x, y, w, h = find_panel(edges, own, others, WHOLE)
    return np.array([x, y, x + w, y + h])


@pytest.mark.parametrize("gutter", [0, 4, 16])
def test_each_face_of_a_video_call_gets_its_own_tile(gutter):
    picture = np.zeros((720, 1280, 3), np.uint8)
    tiles = [(x + gutter, y + gutter, x + 640 - gutter, y + 360 - gutter) for x in (0, 640) for y in (0, 360)]
    for seed, (x0, y0, x1, y1) in enumerate(tiles):
        picture[y0:y1, x0:x1] = room(seed, x1 - x0, y1 - y0)
    faces = [face((x0 + x1) / 2, (y0 + y1) / 2) for x0, y0, x1, y1 in tiles]
    for own, tile in zip(faces, tiles, strict=True):
        inwards = (panel(picture, own, *(other for other in faces if other is not own)) - tile) * [1, 1, -1, -1]
        at_seams = inwards[np.abs(np.array(tile) - (640, 360, 640, 360)) <= gutter]
        assert at_seams.min() >= 0
        assert inwards.max() <= 12


def test_a_black_border_is_left_out_although_the_panel_beside_it_is_nearly_black_too():
    picture = np.zeros((720, 1280, 3), np.uint8)
    picture[:, :628] = room(0, 628, 720)
    picture[200:400, 652:] = 40
    assert 652 <= panel(picture, face(960, 300), face(320, 300))[0] <= 664


def test_slides_beside_a_lone_speaker_are_another_panel_but_a_door_frame_is_not():
    picture = room(1, 1280, 720)
    picture[:480, 800:830] = 255
    assert panel(picture, face(400, 300)).tolist() == [0, 0, 1280, 720]
    picture[:, 800:] = 255
    assert 788 <= panel(picture, face(400, 300))[2] <= 800


@pytest.mark.parametrize(("edge", "is_seam"), [(640, True), (1000, False)])
def test_on_a_wide_stage_a_short_edge_is_a_seam_only_near_the_middle(edge, is_seam):
    picture = np.full((720, 1280, 3), 60, np.uint8)
    picture[:430, edge:] = 140
    left = panel(picture, Box(1100, 200, 1150, 260), Box(130, 200, 180, 260))[0]
    assert left >= edge if is_seam else left == 0


def test_a_caption_across_the_seam_counts_only_where_the_panel_shows_its_rest():
    boxes = Box(400, 600, 900, 640), Box(402, 604, 636, 638), Box(500, 50, 1200, 90), Box(200, 300, 400, 340)
    subtitle, rest, banner, sign = (TimedBox(box, 0, 4) for box in boxes)
    left = 0, 0, 640, 720
    assert find_partial_captions([rest, sign], left, lambda: [subtitle, banner, sign]) == [subtitle]
    assert find_partial_captions([sign], left, pytest.fail) == []
