"""The measure ``picture``, on a face that its network was not fitted to, with faults of known size."""

from itertools import islice
from types import SimpleNamespace

import av
import cv2
import numpy as np
import pytest
import torch

from bench.fitting.picture.examples import compress, make_examples
from bench.fitting.picture.fitting import fit, make_network
from faceloom import Window
from faceloom.builder.recipe import BuildRecipe
from faceloom.curation.measure.loading.own import LoadedMeasure
from faceloom.curation.measure.picture import Picture, measure_aspect_distortion
from faceloom.curation.measure.view import SourceWindow
from faceloom.curation.quality.enlargement import find_enlargement
from faceloom.curation.quality.picture_network import normalise_patch, run_quality_model
from faceloom.curation.rules.table import first_failure, list_rules
from faceloom.landmarks.geometry import read_geometry
from faceloom.landmarks.landmarker import Landmarker
from tests import fetched, videos

PICTURE = LoadedMeasure(Picture().using(Picture().load("cpu")), "picture_")


class Still(Window):
    fps, length = 1.0, 1

    def __init__(self, frame, points):
        self.frame, self.points = frame.clip(0, 255).astype(np.uint8), points * frame.shape[1::-1]

    def audio(self):
        return None

    def frames_at(self, at):
        return [self.frame]

    def landmarks_at(self, at):
        return self.points[None]


def read(path):
    with av.open(str(path)) as container:
        return videos.to_arrays(islice(container.decode(video=0), 8))


def scale(frame, by):
    return cv2.resize(frame, None, fx=by, fy=by, interpolation=cv2.INTER_AREA if by < 1 else cv2.INTER_CUBIC)


def judge(frame, points):
    broken = first_failure(PICTURE(Still(frame, points)), BuildRecipe().make_config())
    return broken and broken.rule


@pytest.fixture(scope="module")
def frames():
    return read(fetched.model("demo/woman.mp4"))


@pytest.fixture(scope="module")
def points(frames, task_file):
    return Landmarker(task_file).faces(frames[-1], (0, 0, *frames[-1].shape[1::-1]))[0].points[:, :2]


@pytest.mark.parametrize("by", [0.25, 0.4, 0.6])
def test_detail_is_that_of_the_smallest_size_whatever_follows(frames, points, by):
    small = scale(frames[-1], by)
    large = scale(small, 3)
    for shown in (small, large, large / 3, large / 2 + 100, np.random.default_rng(0).normal(large, 5)):
        found = PICTURE(Still(shown, points))["picture_detail_px"]
        assert found == pytest.approx(np.ptp(points[:, 1]) * len(small), rel=0.3)


def test_blur_and_darkness_have_their_own_reasons(frames, points):
    frame, blurred = frames[-1], cv2.GaussianBlur(frames[-1], (0, 0), 4)
    for good in (frame, frame / 3, scale(frame, 0.3), scale(frame, 3)):
        assert judge(good, points) is None
    for soft in (blurred, np.random.default_rng(0).normal(blurred, 5), scale(scale(frame, 0.2), 5)):
        assert judge(soft, points) == "picture_soft"
    assert judge(frame / 8, points) == judge(0 * frame, points + 0.6) == "picture_dark"


@pytest.mark.parametrize(("crf", "rule"), [(28, None), (48, "picture_blocky")])
def test_a_clean_copy_at_another_size_does_not_hide_blocks(frames, points, tmp_path, crf, rule):
    frame = read(videos.write(tmp_path / "a.mp4", frames, options={"crf": str(crf)}))[-1]
    (copy,) = read(videos.write(tmp_path / "b.mp4", [scale(frame, 1.5)], options={"crf": "16"}))
    assert judge(frame, points) == judge(copy, points) == rule


@pytest.fixture
def measure_source(points, task_file, tmp_path):
    def measure(frames, crf=20, panel=None):
        shown = np.array(read(videos.write(tmp_path / "a.mp4", frames, options={"crf": str(crf)})))
        count, height, width, _ = shown.shape
        shot = SimpleNamespace(fps=25, canonical=read_geometry(task_file), panel=panel)
        reader = SimpleNamespace(frames=lambda at, keep: shown[at])
        record = SimpleNamespace(width=width, height=height, points=np.stack([points] * count))
        return PICTURE(SourceWindow(shot, 0, reader, np.arange(count), record, None))

    return measure


def enlarge(frames, lines, method=cv2.INTER_CUBIC):
    """``frames`` at 720 lines, after they had ``lines``."""
    small, large = ((2 * round(side * frames[0].shape[1] / len(frames[0]) / 2), side) for side in (lines, 720))
    shrunk = (cv2.resize(frame, small, interpolation=cv2.INTER_AREA) for frame in frames)
    return [cv2.resize(frame, large, interpolation=method) for frame in shrunk]


def test_only_an_enlargement_of_the_own_panel_counts(frames, measure_source):
    shown = np.array(enlarge(frames, 180, cv2.INTER_LINEAR))
    half = shown.shape[2] // 2
    assert measure_source(shown, 12, (0, 0, half, 720))["picture_enlargement"] == 4
    shown[:, :, :half] = [cv2.GaussianBlur(each[:, :half], (0, 0), 4) for each in shown]  # as by a soft lens
    assert [measure_source(shown, 12, panel)["picture_enlargement"] for panel in (None, (0, 0, half, 720))] == [4, 1]


@pytest.mark.parametrize(
    ("lines", "method"), [(180, cv2.INTER_LINEAR), (240, cv2.INTER_LANCZOS4), (360, cv2.INTER_CUBIC)]
)
def test_an_enlarged_video_is_judged_as_its_original(frames, measure_source, lines, method):
    # At crf 20 the mirror's lead is as small as the threshold, so the encoder's noise would decide.
    found = measure_source(enlarge(frames, lines, method), crf=12)
    assert (found["picture_enlargement"], found["picture_upscale"]) == pytest.approx((720 / lines, 480 / lines), 0.01)
    broken = first_failure(found, BuildRecipe().make_config())
    assert (broken and broken.rule) == ("picture_enlarged" if lines < 320 else None)
    for allowed in ("crop.max_upscale=3", "measures.picture.max_upscale=null"):
        assert not first_failure(
            {"picture_upscale": found["picture_upscale"]}, BuildRecipe(overrides=[allowed]).make_config()
        )


def test_blur_blocks_and_borders_are_no_enlargement(frames):
    grey = frames[0][..., 1]
    blurred, blocky = cv2.GaussianBlur(grey, (0, 0), 2), compress([grey[:352, :640]], 45).astype(np.uint8)
    for shown in (grey, blurred, blocky, np.pad(blurred, 40), 0 * grey, grey[:20]):
        assert find_enlargement([shown]) == 1


def test_a_sharp_face_before_an_enlarged_background_passes(frames, points, measure_source):
    shown = np.array(enlarge(frames, 180))
    (left, top), (right, bottom) = np.percentile(points * shown.shape[2:0:-1], (0, 100), axis=0).astype(int)
    shown[:, top:bottom, left:right] = np.array(enlarge(frames, 720))[:, top:bottom, left:right]
    assert find_enlargement(list(shown[..., 1])) == 4
    assert measure_source(list(shown))["picture_enlargement"] == 1


def test_the_same_damage_counts_less_on_a_darker_face(frames, points):
    frame = np.dstack([compress([frames[-1][..., 1]], 38)] * 3)
    dark, light = (PICTURE(Still(frame * by, points))["picture_compression"] for by in (0.5, 1))
    assert 0.85 < dark / light < 0.95


def test_blocks_are_named_before_what_other_measures_see_in_them():
    config = BuildRecipe().make_config()
    others = {rule.value.name: 99.0 for rule in list_rules(config) if rule.name.startswith(("company_", "cover_"))}
    assert first_failure(others, config)
    assert first_failure(others | {"picture_compression": 0.9}, config).rule == "picture_blocky"


def test_a_turned_head_is_not_squeezed(task_file):
    canonical = read_geometry(task_file)
    turned = (canonical.vertices @ cv2.Rodrigues(np.array([0.2, 0.7, 0.3]))[0])[None, :, :2] + 50
    assert [measure_aspect_distortion(turned * (by, 1), canonical) for by in (1, 0.56)] == pytest.approx([1, 0.56])


def test_a_new_fit_runs_as_it_does_in_torch(frames, points):
    grey = cv2.cvtColor(frames[-1], cv2.COLOR_RGB2GRAY)
    patches, targets = zip(*make_examples(grey, points * grey.shape[::-1], np.random.default_rng(0)), strict=True)
    seen, network = np.array([*map(normalise_patch, patches)]), make_network()
    weights = fit(seen, np.float32(targets), steps=2)
    network.load_state_dict({name: torch.tensor(values) for name, values in weights.items()})
    expected = network(torch.tensor(seen[:1, None]))[0].tolist()
    assert run_quality_model(weights, patches[0]) == pytest.approx(expected, abs=1e-4)
