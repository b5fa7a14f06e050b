"""Results with bystanders, panels, bars or another length."""

import cv2
import numpy as np
import pytest

from faceloom.errors import UserError
from faceloom.evaluation.config import EvaluateConfig
from faceloom.evaluation.networks.loader import Networks
from faceloom.evaluation.pairs import Pair
from faceloom.evaluation.video import Measurer
from tests.videos import write, write_image


@pytest.fixture
def clip(man):
    return man[:18:2]


@pytest.fixture
def measure(faces, tmp_path):
    def run(result, portrait, driving=None, truth=None, rate=9, mode="v2"):
        videos = ("result", result, rate), ("driving", driving, 9), ("truth", truth, 9)
        made, *others = (
            None if frames is None else write(tmp_path / f"{name}.mp4", list(frames), rate=fps)
            for name, frames, fps in videos
        )
        pair = Pair("a", made, write_image(tmp_path / "a.png", portrait), *others)
        return Measurer(faces, Networks(), [mode], EvaluateConfig()).measure(pair)

    return run


def add_bystander(frames, picture, scale):
    """A still mirror image on the right. Its head leans the other way, by more than 10°."""
    other = cv2.warpAffine(picture, cv2.getRotationMatrix2D((88, 72), 0, scale), (176, 144))[:, ::-1]
    return np.stack([np.hstack([frame, other]) for frame in frames])


def test_a_bystander_does_not_replace_a_covered_driver(clip, measure):
    driving = add_bystander(clip, clip[0], 0.8)
    driving[1, :, :176] = 0
    report = measure(clip, clip[0], driving)
    assert report.measures["roll_deg"].value < 4
    assert report.measures["roll_deg"].frames == 8
    assert report.notes[0].endswith("driving.mp4 shows 2 people; the result is compared with the one on the left")


@pytest.mark.parametrize("margins", [[(0, 0), (0, 176)], [(144, 0), (0, 0)]], ids=["left", "low"])
def test_a_crop_of_the_driving_video_has_its_angles(clip, measure, margins):
    uncropped = np.pad(clip, [(0, 0), *margins, (0, 0)], constant_values=128)
    assert measure(clip, clip[0], uncropped).measures["pose_deg"].value < 3


def test_the_face_of_the_portrait_is_measured_even_if_a_bystander_becomes_larger(clip, measure):
    report = measure(add_bystander(clip, clip[0], 1.3), add_bystander(clip, clip[0], 0.8)[0], clip)
    assert report.measures["roll_deg"].value < 4
    assert report.notes[0].endswith("result.mp4 shows 2 people; the scores are of the one on the left")


@pytest.mark.parametrize(("panels", "axis"), [(2, 1), (3, 2)])
def test_panels_get_no_score_except_by_the_scripts_of_the_release(clip, measure, panels, axis):
    result = np.concatenate([clip[:1]] * panels, axis)
    with pytest.raises(UserError, match=f"shows {panels} faces, but its portrait shows 1 face;"):
        measure(result, clip[0])
    assert "panels" in measure(result, clip[0], mode="legacy").notes[0]


def test_a_face_beside_a_panel_without_one_is_doubted(clip, measure):
    assert "another person or panel" in measure([np.hstack([clip[0], clip[0] * 0])], clip[0]).notes[0]


def test_another_length_is_named_but_not_another_rate(clip, measure):
    (note,) = measure(clip, clip[0], clip, rate=6).notes
    assert "result.mp4 lasts 1.50 s" in note
    assert "driving.mp4 lasts 1.00 s" in note
    assert not measure(clip[::3], clip[0], clip, rate=3).notes


@pytest.mark.parametrize(("rows", "columns", "level"), [(0, 20, 0), (16, 0, 0), (0, 20, 255)])
def test_pixels_are_compared_inside_bars(clip, measure, rows, columns, level):
    plain = clip[:8] if level else clip[:8, :, :40]  # black bars need no face
    barred = np.pad(plain, [(0, 0), (rows, rows), (columns, columns), (0, 0)], constant_values=level)
    for result, truth in ((barred, plain), (plain, barred)):
        assert measure(result, clip[0], truth=truth).measures["truth_mae"].value < 4
