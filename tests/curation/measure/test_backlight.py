"""A face in the dark is rejected, although the window beside it is bright. A face with dark skin is not."""

import cv2
import numpy as np
import pytest

from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.execution.workers import FaceWork
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.measure.backlight import measure_light
from faceloom.landmarks.topology import EYES
from tests import videos
from tests.e2e.command import SMALL_FACES


def decide(frames, folder):
    others = "measures.company=false", "measures.cover=false", "overlays.find=false", "quality.min_sharpness=0"
    config = BuildRecipe(overrides=[*SMALL_FACES, *others]).make_config()
    ((decision, _),) = FaceWork(config).decide(Clip("set", "a", str(videos.write(folder / "a.mp4", frames, rate=24))))
    return decision


def dim(frames, gain):
    """Dim the man, but not the window on the right."""
    return np.uint8(frames * np.interp(np.arange(176), [125, 140], [gain, 1])[:, None])


@pytest.fixture(scope="module")
def finder(task_file):
    return FaceFinder(task_file, CensusConfig())


@pytest.fixture(scope="module")
def points(man, finder):
    """The landmarks of a face that is about 220 px high, in a frame of 704 × 576 px."""
    return finder.census(man[0])[0].points[:, :2] * [704, 576]


@pytest.mark.parametrize(("gain", "rule"), [(0.28, "backlight_dark"), (0.6, None)])
def test_only_the_light_inside_the_face_counts(man, tmp_path, gain, rule):
    decision = decide(dim(man[:72], gain), tmp_path)
    assert decision.statistics["picture_light"] > 200
    assert getattr(decision.outcome, "rule", None) == rule


def test_skin_as_dark_as_that_of_a_rejected_face_passes_if_the_eyes_are_lit(man, finder, tmp_path):
    frames = dim(man[:72], 0.28)
    face = finder.census(man[0])[0]
    for frame, lit_frame in zip(frames, dim(man[:72], 0.6), strict=True):
        face = finder.follow(lit_frame, face.box)
        for eye in EYES:
            x, y = (face.points[eye.iris[0], :2] * [176, 144]).astype(int)
            frame[y : y + 1, x - 3 : x + 4] = lit_frame[y : y + 1, x - 3 : x + 4]
    assert getattr(decide(frames, tmp_path).outcome, "rule", None) is None


def draw_face(points, skin, eyes):
    """Return a frame of the level ``skin``, with a square of its own level around each eye."""
    frame = np.full((576, 704, 3), skin, np.uint8)
    for eye, level in zip(EYES, eyes, strict=True):
        x, y, width, height = cv2.boundingRect(points[list(eye.contour)].astype(np.float32))
        frame[y : y + height, x : x + width] = level
    return frame


@pytest.mark.parametrize(("skin", "eye", "light"), [(30, 100, 150), (120, 100, 150), (120, 10, 120), (30, 200, 255)])
def test_the_light_is_that_of_the_eyes_whatever_the_skin_unless_they_are_hidden(points, skin, eye, light):
    assert measure_light(draw_face(points, skin, [eye, eye]), points) == light


@pytest.mark.parametrize("far", [0, 1])
def test_a_window_behind_the_far_eye_is_no_light_on_the_face(points, far):
    turned = points.copy()
    outline = list(EYES[far].contour)
    turned[outline] = (points[outline] - points[outline].mean(axis=0)) * [0.3, 1] + points[outline].mean(axis=0)
    assert measure_light(draw_face(turned, 20, np.roll([255, 20], far)), turned) == 30


def test_a_face_at_the_edge_is_judged_by_what_the_frame_shows(points):
    frame = np.full((576, 704, 3), 100, np.uint8)
    nose = points[1]
    assert measure_light(frame, points - [0, nose[1]]) == 100
    assert np.isnan(measure_light(frame, points + 1000))
