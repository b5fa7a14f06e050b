"""Translucent lettering on a real face that sways."""

import cv2
import numpy as np
import pytest

from faceloom.curation.overlays.text_networks import Line, LineFinder
from faceloom.curation.overlays.watermarks import WatermarkFinder
from faceloom.landmarks.landmarker import Box
from faceloom.weights.models import model_path
from tests.curation.pipeline.edited_footage import write, write_faintly

FACE = Box(116, 85, 226, 210)


@pytest.fixture(scope="module")
def find(task_file):
    detector = LineFinder(model_path("text_detection", "a test"))

    def find(views, faces=(FACE,)):
        finder = WatermarkFinder(detector, np.arange(len(views)) / 2, [faces] * len(views))
        for view in views:
            finder.add(view)
        return finder.watermarks

    return find


@pytest.fixture
def views(man):
    """Sixteen seconds, made of four."""
    return np.stack([cv2.resize(man[17 * at % len(man)][:, :174], (348, 288)) for at in range(32)])


@pytest.mark.parametrize(("first", "last"), [(5, 18), (8, 15), (21, 31)])
def test_a_mark_costs_only_its_own_time(find, views, first, last):
    write_faintly(views[first : last + 1], "Stockfilms", 105, 165)
    (found,) = find(views)
    assert (found.t0_s, found.t1_s) == (first / 2 - 0.5, min(last / 2 + 0.5, 15.5))


@pytest.mark.parametrize("times", [1, 4])
def test_a_mark_is_found_in_its_place_on_the_second_of_two_faces(find, views, times):
    both = np.concatenate([views[:8]] * 2, axis=2)
    mark = write_faintly(both, "Stockfilms", 453, 165)
    faces = [Box(*np.multiply((116 + left, 85, 226 + left, 210), times)) for left in (0, 348)]
    (found,) = find([cv2.resize(view, None, fx=times, fy=times) for view in both], faces)
    assert np.divide(found.box.centre, times) == pytest.approx(mark.centre, abs=10)


def test_a_face_that_does_not_move_has_no_mark(find, views):
    assert not find([views[0]] * 8)


def count_finds(views, edges):
    """With a detector that always gives the line with these ``edges`` in the face's box."""
    # In the pictures of a look, the face is in the middle of 256 × 224 px, and 146 px high.
    size = np.array([146 * FACE.width / FACE.height, 146] * 2)
    x0, y0, x1, y1 = (np.array(edges) - 0.5) * size + (128, 112) * 2
    line = Line(np.array([[x0, y0], [x1, y0], [x1, y1], [x0, y1]]), 0.9)
    finder = WatermarkFinder(lambda *_: [line], np.arange(8) / 2, [[FACE]] * 8)
    for view in views:
        finder.add(view)
    return len(finder.watermarks)


@pytest.mark.parametrize(
    ("edges", "is_mark"),
    [
        ((0.06, 0.19, 0.86, 0.46), False),  # what the detector made of real glasses
        ((-0.1, 0.15, 1.1, 0.5), False),
        ((-0.4, 0.19, 0.86, 0.46), True),
        ((0.06, 0.19, 1.4, 0.46), True),
        ((0.06, 0.5, 0.86, 0.77), True),
    ],
)
def test_a_line_that_holds_both_eyes_is_a_mark_only_if_it_goes_beyond_the_face(views, edges, is_mark):
    for y in (132, 175):
        write_faintly(views[:8], "Stockfilms", 105, y)
    assert count_finds(views[:8], edges) == is_mark


def test_a_line_without_sharp_edges_is_no_mark(views):
    edges = -0.02, 0.35, 0.82, 0.69  # what the detector made of a real nose
    shaded = np.stack([cv2.GaussianBlur(view, None, 6) for view in views[:8]])
    assert count_finds(shaded, edges) == 0
    write_faintly(shaded, "Stock", 125, 160)
    assert count_finds(shaded, edges) == 1


def test_a_long_mark_across_the_eyes_is_found(find, views):
    mark = write_faintly(views[:8], "Stockfilms.com", 80, 132)
    (found,) = find(views[:8])
    assert mark.holds((150, 122))
    assert found.box.holds((150, 122))


def test_lettering_on_a_cap_is_no_mark(find, views):
    for view in views[:8]:
        view[65:100, 116:226] = 40
        write(view, "RANGERS", 122, 95)
    assert not find(views[:8])


def test_a_sign_behind_the_head_is_no_mark(find, views):
    signed = views[:8].copy()
    for view in signed:
        view[:] = 40
        write(view, "GARAGE FLOORS AND WALLS " * 2, 0, 155, 0.4)
    signed[:, :, 116:226] = views[:8, :, 116:226]
    assert not find(signed)


def test_a_shot_without_a_face_or_of_two_views_has_no_mark(find, views):
    assert not find(views, ())
    assert not find(views[:2])
