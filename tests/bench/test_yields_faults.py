"""The truth of the faults in ``bench.yields``, and how clips are counted against it."""

from dataclasses import replace

import cv2
import numpy as np
import pytest

from bench.filtering.yields_faults import CHECKS_OFF, Tally, count_clips, largest_share, made
from bench.filtering.yields_scenes import Scene
from faceloom import config
from faceloom.curation.analysis.census import census_times
from faceloom.curation.analysis.tools import FaceTools
from faceloom.curation.config import CurationConfig
from faceloom.curation.crop.window import CropWindow
from tests.lean import lean

GREEN = (0, 200, 0)


def plain(fps=4, size=(640, 360)):
    """Eight seconds of a green picture, so that every other colour was added."""
    return Scene([np.full((size[1], size[0], 3), GREEN, np.uint8)] * 8 * fps, fps, (size[0] / 2, 130, 90))


def added(frame):
    return np.max(cv2.split(cv2.absdiff(frame, (*GREEN, 0))), axis=0)


@pytest.fixture(scope="module")
def other(man):
    return Scene(list(man[:4]), 30, (85, 72, 56))


@pytest.mark.parametrize("size", [(640, 360), (360, 640)])
@pytest.mark.parametrize("kind", ["subtitles", "logo", "banner", "flying-title", "dark-heads"])
def test_the_truth_is_where_the_picture_was_changed(kind, size, other):
    scene = plain(size=size)
    marked = list(made(kind, scene, other))
    assert any(truth.any() for _, truth in marked)
    for frame, truth in marked:
        assert (added(frame)[truth] > 0).all()
        assert added(frame)[~truth].max() <= 49  # where two edges of less than a tenth overlap
    assert not added(scene.frames[0]).any()


@pytest.mark.parametrize(("kind", "first_s", "last_s"), [("banner", 1.25, 4.25), ("flying-title", 2.25, 3.75)])
def test_a_banner_and_a_title_come_and_go(kind, first_s, last_s):
    shown_s = np.flatnonzero([truth.any() for _, truth in made(kind, plain(), None)]) / 4
    assert (shown_s[0], shown_s[-1]) == pytest.approx((first_s, last_s), abs=0.25)


@pytest.mark.parametrize(("kind", "moves"), [("slide", False), ("moving-inset", True), ("filler", False)])
def test_around_an_inset_everything_but_its_rectangle_is_the_fault(kind, moves):
    places = set()
    for frame, truth in made(kind, plain(fps=1), None):
        x, y, width, height = cv2.boundingRect((~truth).astype(np.uint8))
        assert (~truth).sum() == width * height < 0.4 * truth.size
        assert not added(frame)[~truth].any()
        places.add((x, y))
    assert (len(places) > 1) == moves


@pytest.mark.parametrize("fps", [25, 30])
def test_a_passer_in_front_crosses_the_whole_picture_and_is_in_no_census_frame(fps, other):
    seen = np.array([truth.any(axis=0) for _, truth in made("passer-in-front", plain(fps, (320, 180)), other)])
    census_s = census_times(np.arange(89) / 12, 12, lean())
    assert seen.any(axis=0).all()
    for nearest in (np.floor, np.ceil):
        assert not seen[nearest(census_s * fps).astype(int)].any()


def test_a_passer_behind_leaves_the_talkers_face_alone(other):
    scene = replace(other, frames=other.frames[:1] * 50)
    frames, truth = map(np.array, zip(*made("passer-behind", scene, other), strict=True))
    assert truth.any()
    assert not truth[:, 60:85, 75:95].any()
    assert (frames[:, 60:85, 75:95] == other.frames[0][60:85, 75:95]).all()


def test_a_still_photo_is_one_frame_that_moves():
    scene = plain()
    frames = [frame.copy() for frame in scene.frames]
    frames[12][170:190, 310:330] = 255
    marked = list(made("still-photo", replace(scene, frames=frames), None))
    assert all(truth.all() and (frame[..., 0] > 200).sum() >= 400 for frame, truth in marked)
    assert np.ptp([np.nonzero(frame[..., 0] > 200)[1].mean() for frame, _ in marked]) > 20


def test_a_fault_counts_in_any_frame_but_not_behind_the_bars_of_a_crop():
    truth = np.zeros((3, 100, 200), bool)
    truth[1, :10, 40:60] = True
    assert largest_share(truth, CropWindow(0, 0, 200, 100, "wide", (50, 150))) == 0.01
    assert largest_share(truth, CropWindow(0, 0, 200, 100, "wide", (60, 150))) == 0
    assert largest_share(truth, CropWindow(0, 10, 180, 90, "wide", (0, 200))) == 0


def test_only_the_clips_that_have_a_marked_frame_are_faulty(man, task_file, tmp_path):
    small = ["window.frames=16", "window.min_frames=16", "measures={}", "occlusion.hands=false", *CHECKS_OFF]
    small += ["motion.min_head_range_deg=1", "motion.max_roll_deg=45", "export.framing=wide"]
    configs = {
        name: config.load(CurationConfig, "build", [*small, f"character.min_face_px={px}", "crop.max_upscale=6"])
        for name, px in (("any face", 36), ("large faces", 300))
    }
    marked = [(frame, np.full(frame.shape[:2], at == 20)) for at, frame in enumerate(man[:90])]
    tallies = {name: Tally() for name in configs}
    count_clips(marked, 30, tmp_path / "a.mp4", FaceTools.load(task_file, configs["any face"]), configs, tallies)
    assert tallies["any face"].cells() == ["2", "1 (100.0 %)", ""]
    assert tallies["large faces"].cells() == ["0", "0", "face_too_small 1"]
