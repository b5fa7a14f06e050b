"""Clips of a real face in a model's sizes: chosen during curation, or framed anew by the export."""

import json

import cv2
import numpy as np
import pytest

from faceloom.builder.request import BuildRequest
from faceloom.curation.character.config import CensusConfig
from faceloom.curation.character.faces import FaceFinder
from faceloom.curation.config import with_measures
from faceloom.curation.measure.base import Measure
from faceloom.errors import UserError
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.exports.record import read_record
from faceloom.video.config import SampleVideoConfig
from tests.exports.drawings import has_thick_lines
from tests.exports.numbered_footage import export
from tests.exports.real_faces import CHEAP, curated, first_frame
from tests.lean import load_lean


@pytest.fixture(scope="module")
def upright(man):
    """Six seconds, 110×190."""
    frames = np.concatenate([man, man[:59:-1]])[:, :, 28:138]
    return np.pad(frames, ((0, 0), (0, 46), (0, 0), (0, 0)), mode="reflect")


@pytest.fixture(scope="module")
def paper(upright, tmp_path_factory):
    config = load_lean("demo", [*CHEAP, "crop.max_pad_share=1"])
    return curated(tmp_path_factory.mktemp("paper"), upright[:122], config)[0]


def test_a_build_judges_a_window_of_the_targets_length_and_shape_and_exports_it(upright, tmp_path):
    request = BuildRequest(
        tmp_path, tmp_path / "out", "musubi", {"size": "128x224,224x128"}, config="demo", overrides=CHEAP
    )
    dataset, meta = curated(tmp_path, upright, request.recipe.make_config())
    assert (meta["n_valid"], meta["framed"]["size"]) == (49, [128, 224])
    assert meta["longer"]["pts_s"][0] == meta["pts_s"][0]
    assert 5 <= np.ptp(meta["longer"]["pts_s"]) < 5.15
    (row,), told = export(dataset, tmp_path / "export", "musubi")
    count, frame = first_frame(tmp_path / f"export/videos/{row['clip_id']}.mp4")
    x, y, w, h = meta["framed"]["crop_xywh"]
    expected = cv2.resize(upright[round(meta["pts_s"][0] * 30), y : y + h, x : x + w], (128, 224))
    assert count == 81
    assert np.abs(frame.astype(int) - expected).mean() < 5
    assert "1 of 128×224" in told


def test_an_upright_clip_of_the_papers_dataset_is_exported_without_its_bars(paper, tmp_path):
    (row,), told = export(paper, tmp_path / "as before", "musubi", 5)
    assert (row["message"], "--size 480p" in told) == ("has black bars", True)
    (row,), _ = export(paper, tmp_path / "out", "folder", 5, size="224x128,128x224")
    _, frame = first_frame(tmp_path / f"out/clips/{row['clip_id']}.mp4")
    assert frame.shape == cv2.imread(str(tmp_path / f"out/clips/{row['clip_id']}.png")).shape == (224, 128, 3)
    assert frame.mean(axis=(0, 2)).min() > 20
    nose = np.load(tmp_path / f"out/clips/{row['clip_id']}.npy")[0, 0]
    assert np.abs(nose[:2] - (64, 80)).max() < 25


def test_a_crop_that_would_be_enlarged_too_much_is_left_out_with_the_rule(paper, tmp_path):
    (row,), _ = export(paper, tmp_path / "out", "musubi", 5, size="720x1280")
    assert row["outcome"] == "left out"
    assert row["message"].startswith("upscale: the crop would have to be upscaled")


def test_a_poster_that_the_sample_left_out_stays_out_of_the_new_crop(man, tmp_path):
    poster = np.repeat(cv2.resize(man[0], (130, 108))[None], len(man), axis=0)
    poster = np.pad(poster, ((0, 0), (18, 18), (22, 22), (0, 0)), mode="edge")
    wide = np.concatenate([man[:, :, :174], poster], axis=2)
    dataset, _ = curated(tmp_path, wide, load_lean("demo", CHEAP), panel_xywh=[0, 0, 348, 144])  # ignore the seam
    (row,), _ = export(dataset, tmp_path / "wide", "musubi", 61, size="640x128")
    assert row["message"].startswith(("poster: ", "face_too_large: "))
    (row,), _ = export(dataset, tmp_path / "any", "folder", 80, size="384x128")
    x, _, w, _ = json.loads((tmp_path / f"any/clips/{row['clip_id']}.json").read_text())["crop_xywh"]
    assert x + w < 240  # where the poster's face begins


def test_a_new_crop_stays_in_the_panel_of_a_split_screen(man, tmp_path):
    frames = np.concatenate([man[:, :, 10:140], man[::-1, :, :174] // 2 + 100], axis=2)
    dataset, meta = curated(tmp_path, frames, load_lean("demo", [*CHEAP, "character.each=true"]))
    (row,), _ = export(dataset, tmp_path / "out", "folder", 40, size="224x128,128x128")
    x, _, w, _ = json.loads((tmp_path / f"out/clips/{row['clip_id']}.json").read_text())["crop_xywh"]
    assert x + w <= 130 if meta["panel_xywh"][0] < 65 else x >= 130


@pytest.mark.parametrize("known", ["others_xyxy", "passers_xyxy"])
def test_a_new_crop_leaves_out_somebody_whom_only_curation_saw(man, tmp_path, known):
    wide = np.pad(man[:, :, :174], ((0, 0), (0, 0), (100, 100), (0, 0)), mode="edge")
    config = load_lean("demo", CHEAP)
    dataset, _ = curated(tmp_path, wide, config, **{known: [[300, 20, 360, 100]]})
    (row,), _ = export(dataset, tmp_path / "out", "folder", 40, size="384x160,128x128")
    x, _, w, _ = json.loads((tmp_path / f"out/clips/{row['clip_id']}.json").read_text())["crop_xywh"]
    assert x + w <= 300


def test_a_new_crop_leaves_out_a_sign_only_if_that_costs_nothing(man, tmp_path):
    wide = np.pad(man[:, :, :174], ((0, 0), (0, 0), (100, 100), (0, 0)), mode="edge")
    config = load_lean("demo", CHEAP)
    beside, on_the_chin = [270, 10, 300, 30], [170, 100, 200, 120]
    dataset, _ = curated(tmp_path, wide, config, signs_xyxy=[beside, on_the_chin], panel_xywh=[0, 0, 374, 144])
    (row,), _ = export(dataset, tmp_path / "out", "folder", 40, size="224x128")
    x, y, w, h = json.loads((tmp_path / f"out/clips/{row['clip_id']}.json").read_text())["crop_xywh"]
    assert (x + w <= 270, y + h >= 120) == (True, True)


def test_another_size_does_not_go_into_the_same_folder(paper, tmp_path):
    prepare(paper, tmp_path / "out", "musubi", ExportOptions(5, size="128x224"))
    with pytest.raises(UserError, match=r"export: 5 frames for musubi \(128×224; wide\)"):
        prepare(paper, tmp_path / "out", "musubi", ExportOptions(5, size="128x224", framing="close"))


def test_a_measure_gets_the_landmarks_of_the_frames_that_it_sees(upright, task_file, tmp_path):
    class Look(Measure):
        statistics = {"one": ("score", "nothing")}

        def __call__(self, window):
            np.savez(tmp_path / "seen.npz", window.frames()[0], window.landmarks()[0])
            return {"one": 1}

    request = BuildRequest(tmp_path, tmp_path / "out", "musubi", {"size": "128x224"}, config="demo", overrides=CHEAP)
    curated(tmp_path, upright, with_measures(request.recipe.make_config(), [Look]))
    with np.load(tmp_path / "seen.npz") as seen:
        frame, points = seen.values()
    (face,) = FaceFinder(task_file, CensusConfig()).census(frame)
    assert frame.shape == (224, 128, 3)
    assert (points.min(axis=0) + points.max(axis=0)) / 2 == pytest.approx(face.box.centre, abs=4)


class Talk(Measure):
    """Somebody who pauses only around 0.5 s and 5.56 s."""

    statistics = {"one": ("score", "nothing")}

    def __call__(self, window):
        return {"one": 1}

    def find_word_spans(self, shot):
        return np.array([[-1, 0.45], [0.55, 5.5], [5.6, 9]])


@pytest.mark.parametrize("settings", [[], ["character.each=false"]], ids=["everybody", "alone"])
def test_a_window_moves_so_that_its_clip_begins_and_ends_in_pauses(upright, tmp_path, settings):
    request = BuildRequest(
        tmp_path, tmp_path / "out", "musubi", {"size": "128x224"}, config="demo", overrides=[*CHEAP, *settings]
    )
    _, meta = curated(tmp_path, upright, with_measures(request.recipe.make_config(), [Talk]))
    assert meta["pts_s"][0] == pytest.approx(0.5, abs=0.01)


@pytest.mark.parametrize(
    ("options", "told"),
    [
        (["--for", "ltx2", "--size", "720x480"], "704x480|736x480"),
        (["--for", "ltx2", "--frames", "100"], "97"),
        (["--for", "musubi", "--framing", "far"], "close, upper, wide"),
        (["--size", "480p"], "pass --for TRAINER"),
    ],
)
def test_a_build_refuses_what_the_model_cannot_take_before_any_work(run, tmp_path, options, told):
    code, _, error = run("build", tmp_path, "--out", tmp_path / "out", *options)
    assert code == 2
    assert any(each in error for each in told.split("|"))
    assert not (tmp_path / "out").exists()


def test_a_new_export_has_thin_lines_in_upright_clips_and_a_begun_one_keeps_its_own(paper, tmp_path):
    options = {"size": "480x832", "control": "landmarks"}
    record = prepare(paper, tmp_path / "begun", "musubi", ExportOptions(5, **options)).record
    record.model_copy(update={"line_thickness": 0}).write(tmp_path / "begun/export.json")
    for name in ("new", "begun"):
        export(paper, tmp_path / name, "musubi", 5, **options)
        assert has_thick_lines(next(tmp_path.glob(f"{name}/control/*"))) == (name == "begun")


def test_a_begun_export_keeps_the_encoding_of_its_release(paper, tmp_path):
    record = prepare(paper, tmp_path / "begun", "musubi", ExportOptions(5, size="128x224")).record
    former_crops = record.crops.model_copy(update={"video": SampleVideoConfig(preset="medium", crf=14)})
    record.model_copy(update={"crops": former_crops}).write(tmp_path / "begun/export.json")
    assert "video" not in json.loads((tmp_path / "begun/export.json").read_text())["crops"]  # as 0.7.0 wrote it
    for name, crf in (("new", 13), ("begun", 14)):
        export(paper, tmp_path / name, "musubi", 5, size="128x224")
        assert f" crf={crf}.0 ".encode() in next((tmp_path / name).rglob("*.mp4")).read_bytes()
        assert read_record(tmp_path / name).crops.video.crf == crf
