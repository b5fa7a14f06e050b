"""Control videos as each trainer finds them, and their faults. The names of columns and caches are from its source."""

import json
import re
import tomllib
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import yaml

from faceloom.errors import UserError
from faceloom.exports.checks.folder_check import check
from faceloom.exports.clip_files import remove_files
from faceloom.exports.registry import TARGETS
from faceloom.exports.targets.control import add_control_videos
from faceloom.exports.targets.target import add_voice_references
from faceloom.landmarks.control import draw_control
from tests.exports.moved_exports import ODD, relocate
from tests.exports.trainer_folders import video
from tests.exports.writing import write_lists

A, B = "a" * 16, "b" * 16
SIZES = {A: (96, 64), B: (64, 96)}
COLUMNS = {
    "diffsynth": ("video", "control_video"),
    "videox-fun": ("file_path", "control_file_path"),
    "ltx2": ("video", "reference_video"),
}


def made(out, trainer, digits=0):
    target = replace(add_control_videos(trainer, TARGETS[trainer], ["landmarks"]), digits=digits)
    for clip, size in SIZES.items():
        for part in ("video", "control"):
            (path := out / target.file(part, clip)).parent.mkdir(parents=True, exist_ok=True)
            video(path, 9, target.fps, size, heard=part == "video" and target.uses_audio)
        (out / target.file("caption", clip)).write_text('{"caption": "a man"}')
    write_lists(out, target, 9, [(clip, "a man") for clip in SIZES], SIZES)
    return target


def pairs(out, trainer):
    if trainer != "musubi":
        for row in json.loads((out / TARGETS[trainer].listing).read_text()):
            yield tuple(out / row[column] for column in COLUMNS[trainer])
        return
    for each in tomllib.loads((out / "dataset.toml").read_text())["datasets"]:
        if "video_directory" in each:
            for path in Path(each["video_directory"]).glob("*.mp4"):
                yield path, Path(each["control_directory"], path.name)
        else:
            row = json.loads(Path(each["video_jsonl_file"]).read_text())
            yield Path(row["video_path"]), Path(row["control_path"])


def told(out, trainer):
    return [fault.what for row in check(out, TARGETS[trainer], 9) for fault in row.faults]


@pytest.mark.parametrize("digits", [0, 2])
@pytest.mark.parametrize("trainer", [*COLUMNS, "musubi"])
def test_a_moved_export_pairs_each_clip_with_its_control(tmp_path, trainer, digits):
    folder = made(tmp_path / "old", trainer, digits).folder
    out = (tmp_path / "old").rename(tmp_path / ODD)
    if trainer == "musubi":
        assert relocate(out).returncode == 0
    names = [Path(clip[:digits], f"{clip}.mp4") for clip in SIZES]
    assert sorted(pairs(out, trainer)) == [(out / folder / name, out / "control" / name) for name in names]
    assert "control.mp4" in (out / "README.md").read_text()


def test_musubi_gets_control_in_the_size_of_samples_too(tmp_path):
    write_lists(
        tmp_path, add_control_videos("musubi", TARGETS["musubi"], ["landmarks"]), 9, [(A, "a")], {A: (720, 480)}
    )
    (dataset,) = tomllib.loads((tmp_path / "dataset.toml").read_text())["datasets"]
    assert (dataset["resolution"], dataset["control_directory"]) == ([720, 480], f"{tmp_path}/control")


@pytest.mark.parametrize(
    ("trainer", "digits"), [*((each, 0) for each in (*COLUMNS, "musubi", "folder")), ("musubi", 2)]
)
def test_check_finds_control_videos_that_do_not_fit_without_being_told_of_them(tmp_path, trainer, digits):
    target = made(tmp_path, trainer, digits)
    path, fps = tmp_path / target.file("control", A), target.fps
    assert told(tmp_path, trainer) == []
    wrong = {
        "is 48x32": (9, fps, (48, 32)),
        "has 5 frames": (5, fps),
        "has 13 frames": (13, fps),
        "12 fps": (9, 12),
    }
    for words, how in wrong.items():
        video(path, *how, heard=0)
        (fault,) = told(tmp_path, trainer)
        assert words in fault
    path.unlink()
    assert [path.name in fault for fault in told(tmp_path, trainer)] == [True] * (trainer != "folder")


@pytest.mark.parametrize("trainer", ["folder", "musubi"])
def test_check_misses_the_control_videos_that_the_record_or_the_option_names(tmp_path, run, trainer):
    target = made(tmp_path, trainer)
    (tmp_path / target.file("control", A)).unlink()
    write_lists(tmp_path, TARGETS[trainer], 9, [(clip, "a man") for clip in SIZES], SIZES)
    command = "export-clips", tmp_path, "--check", "--for", trainer, "--frames", "9", "--headers-only"
    assert (run(*command)[0], run(*command, "--control", "landmarks")[0]) == (0, 1)
    (tmp_path / "export.json").write_text(json.dumps({"trainer": trainer, "control": ["landmarks"]}))
    assert run(*command)[0] == 1


def test_check_accepts_the_other_forms_that_trainers_read(tmp_path):
    made(out := tmp_path / "musubi", "musubi")
    (out / f"control/{A}.mp4").rename(out / f"control/{A}.MOV")
    (out / f"control/{B}.mp4").unlink()
    (out / f"control/{B}").mkdir()
    assert told(out, "musubi") == []
    made(out := tmp_path / "videox", "videox-fun")
    (out / "metadata.json").write_text((out / "metadata.json").read_text().replace(f'"control/{A}.mp4"', "null"))
    assert told(out, "videox-fun") == []
    made(out := tmp_path / "ltx2", "ltx2")
    (out / "old.csv").write_text(f"media_path,ref_media_path,caption\nvideos/{A}.mp4,control/{B}.mp4,a man\n")
    assert told(out / "old.csv", "ltx2") == ["ref_media_path is 64x96, but the video is 96x64"]


def test_a_takedown_clears_every_cache_that_ltx2_trains_on(tmp_path):
    target = add_control_videos("ltx2", add_voice_references(TARGETS["ltx2"]), ["landmarks", "face-mask"])
    write_lists(tmp_path, target, 9, [(A, "a man")], SIZES)
    strategy = yaml.safe_load((tmp_path / "train.yaml").read_text())["training_strategy"]
    caches = set(re.findall(r"_dir': '(\w+)", str(strategy)))
    assert caches == {"latents", "audio_latents", "reference_latents", "reference_audio_latents", "video_masks"}
    for cache in caches:
        (folder := tmp_path / ".precomputed" / cache / "videos").mkdir(parents=True)
        for clip in SIZES:
            (folder / f"{clip}.pt").touch()
    remove_files(tmp_path, target, {A})
    assert [path.stem for path in tmp_path.rglob("*.pt")] == [B] * len(caches)


def test_the_face_is_black_for_ltx2_which_keeps_what_is_white():
    part = add_control_videos("ltx2", TARGETS["ltx2"], ["face-mask"]).columns["video_mask"]
    mask = draw_control(part, np.random.default_rng(0).uniform(16, 48, (478, 2)), (64, 64))
    assert (mask[24:40, 24:40].max(), mask[:15].min()) == (0, 255)


@pytest.mark.parametrize(
    ("trainer", "word", "others"),
    [
        ("musubi:h3", "landmarks", "diffsynth, videox-fun, musubi, ltx2, "),
        ("diffsynth", "face-mask", "ltx2, "),
        ("ltx2", "lip-mask", ""),
    ],
)
def test_a_refusal_names_who_takes_it(trainer, word, others):
    with pytest.raises(UserError, match=f"one of {others}folder, webdataset$"):
        add_control_videos(trainer, TARGETS[trainer], [word])


def test_only_a_folder_has_stills_beside_control_videos():
    trainers = "musubi", "ltx2", "folder", "webdataset"
    assert [name for name in trainers if add_control_videos(name, TARGETS[name], ["landmarks"]).takes_stills] == [
        "folder"
    ]


def test_h3_trains_with_the_guidance_loss_on_the_cache_that_was_written(tmp_path):
    write_lists(tmp_path, TARGETS["musubi:h3"], 124, [(A, "a man")], SIZES)
    commands = r"encoder_outputs.py .* --uncond_output (\S+)\n.* --h3_guidance_loss_scale 4.0 .*_uncond_cache \1 "
    assert re.search(commands, (tmp_path / "README.md").read_text())
