"""An export on another machine: its paths, its README, its stills, and ``--check``."""

import json
import math
import re
import shlex
import shutil
import subprocess
import tomllib
from pathlib import Path, PureWindowsPath

import numpy as np
import pyarrow as pa
import pytest
import yaml

from faceloom.exports.checks.folder_check import check
from faceloom.exports.display import outcome_lines
from faceloom.exports.outcomes import SCHEMA
from faceloom.exports.plan import ExportPlan
from faceloom.exports.record import ExportRecord
from faceloom.exports.registry import TARGETS
from faceloom.exports.relocate_script import PLACES, SCRIPT, Move
from faceloom.exports.targets.still_buckets import choose_buckets
from faceloom.exports.targets.target import add_voice_references
from tests.exports.moved_exports import ODD, commands, list_clips, made, relocate
from tests.exports.trainer_folders import SIZES
from tests.exports.writing import write_lists

TRAINERS = ["musubi", "ai-toolkit", "diffusion-pipe", "ltx2"]


def trained(out, trainer):
    """The videos and images that the trainer finds."""
    if trainer == "ltx2":
        settings = yaml.safe_load((out / "train_stills.yaml").read_text())
        assert settings["data"]["preprocessed_data_root"] == f"{out}/.precomputed"
        assert "audio" not in settings["training_strategy"]  # or it would skip the stills
        return {out / row["video"] for row in json.loads((out / "dataset.json").read_text())}
    files = set()
    if trainer == "musubi":
        *lists, images = tomllib.loads((out / "dataset.toml").read_text())["datasets"]
        assert {Path(each["cache_directory"]).parent for each in (*lists, images)} == {out / "cache"}
        files = {Path(json.loads(Path(each["video_jsonl_file"]).read_text())["video_path"]) for each in lists}
        folders = [images["image_directory"]]
    elif trainer == "ai-toolkit":
        (process,) = yaml.safe_load((out / "train.yaml").read_text())["config"]["process"]
        folders = [each["folder_path"] for each in process["datasets"]]
    else:
        named = Path(tomllib.loads((out / "train.toml").read_text())["dataset"])
        folders = [each["path"] for each in tomllib.loads(named.read_text())["directory"]]
    found = [set(Path(folder).glob("*[4g]")) for folder in folders]
    assert all(found)  # trainers stop at an empty folder
    return files.union(*found)


def told(out, trainer, **more):
    return [f"{row.name}: {fault}" for row in check(out, TARGETS[trainer], (9, 17), **more) for fault in row.faults]


def contents(out):
    return {path.name: path.read_bytes() for path in out.iterdir() if path.is_file()}


@pytest.mark.parametrize("trainer", TRAINERS)
@pytest.mark.parametrize("clips", [SIZES, {}], ids=["with clips", "only stills"])
def test_the_trainer_finds_clips_and_stills_after_each_move(tmp_path, trainer, clips):
    out = made(tmp_path / "export", trainer, clips)
    for name in (ODD, "export2", "export/videos"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        out = out.rename(tmp_path / name)
        assert relocate(out).returncode == 0
        assert trained(out, trainer) == set(out.glob("*/*[4g]"))
    once = contents(out)
    assert (relocate(out).returncode, contents(out)) == (0, once)
    assert [row.faults for row in check(out, TARGETS[trainer], (9, 17))] == [()] * (len(clips) + 2)


def test_edits_stay_as_an_editor_on_windows_saved_them(tmp_path):
    old, new = made(tmp_path / "old", "ai-toolkit"), tmp_path / "new"
    text = "\ufeff# Jörg's\r\na: {}  # mine\r\nb: {}\r\n" + f'folder_path: "{old}2/images"\r\nc: {old}/weights\r\n'
    (old / "mine.yml").write_bytes(text.format(f"{old}/videos", f"'{old}/output'").encode() + b"# \xe4")
    (old / "README.md").write_text("mine")
    shutil.copytree(old, new)
    (old / "weights").touch()
    assert f"also names {old}2/images" in relocate(new).stdout
    assert (new / "mine.yml").read_bytes() == text.format(f'"{new}/videos"', f'"{new}/output"').encode() + b"# \xe4"
    list_clips(new, "ai-toolkit", {})
    assert "/videos" not in (new / "train.yaml").read_text()  # the script's change was no edit
    assert (new / "README.md").read_text() == "mine"


def test_paths_on_windows_have_forward_slashes():
    move = Move(PureWindowsPath(r"D:\users\new"), ["/home/me/export", "C:/old"])
    assert {move.follow(path) for path in ("/home/me/export/videos", r"C:\old\videos")} == {"D:/users/new/videos"}


def test_the_script_says_what_it_cannot_correct(tmp_path):
    out = made(tmp_path / "old", "musubi").rename(tmp_path / "new")
    (out / PLACES).unlink()
    assert "relocate.py OLD_FOLDER" in relocate(out).stderr
    assert (relocate(out, tmp_path / "old").returncode, told(out, "musubi")) == (0, [])
    out = out.rename(tmp_path / "take [1]")
    assert "rename the folder" in relocate(out).stderr


@pytest.mark.parametrize("by_script", [True, False])
@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_a_configuration_in_utf16_moves_too_and_other_files_stay(tmp_path, encoding, by_script):
    out, text = made(tmp_path / "old", "ai-toolkit", {}).rename(tmp_path / "new"), '\ufeffpath: "{}/images"\r\n'
    others = {"notes.yaml": "\ufeffa: Jörg".encode(encoding), "half.yml": b"\xff\xfea\0b", "relocate.json": b"[]"}
    for name, data in (others | {"mine.yaml": text.format(tmp_path / "old").encode(encoding)}).items():
        (out / name).write_bytes(data)
    if by_script:
        done = relocate(out)
        assert (done.returncode, re.findall(r"(\S+) is in UTF-16", done.stdout)) == (0, ["mine.yaml"])
    else:
        list_clips(out, "ai-toolkit", {})
    assert (others | {"mine.yaml": text.format(out).encode(encoding)}).items() <= contents(out).items()
    assert trained(out, "ai-toolkit") == set(out.glob("*/*g"))


@pytest.mark.parametrize("trainer", TRAINERS)
@pytest.mark.parametrize("released", [False, True])
def test_check_reads_the_copy_and_not_the_original(tmp_path, trainer, released):
    original = made(tmp_path / "export", trainer)
    for name in (SCRIPT, PLACES) if released else ():
        (original / name).unlink()
    copy = shutil.copytree(original, tmp_path / "copy")
    for name in ("videos/a.mp4", "images/s.png"):
        (copy / name).write_bytes(b"damaged")
    moved, clip, still = told(copy, trainer)
    assert ("--update-export" if released else f"python {copy}/relocate.py") in moved
    assert ("a.mp4: video" in clip, "s.png: the image cannot be read" in still) == (True, True)
    (tmp_path / "link").symlink_to(original)
    assert told(tmp_path / "link", trainer) == []


@pytest.mark.parametrize("trainer", ["musubi", "ai-toolkit", "diffusion-pipe", "folder"])
def test_check_finds_a_still_without_caption_and_half_a_still(tmp_path, trainer):
    out = made(tmp_path, trainer, {})
    (out / "images/s.txt").unlink()
    (out / "images/t.jpg").write_bytes((out / "images/t.jpg").read_bytes()[:5000])
    bare, half = told(out, trainer, repeats=True)
    assert (bare.startswith("images/s.png: has no caption"), "truncated" in half) == (True, True)


def test_stills_that_an_edited_configuration_lacks_are_named(tmp_path):
    list_clips(tmp_path, "ai-toolkit")
    (tmp_path / "train.yaml").write_text((tmp_path / "train.yaml").read_text() + "# mine\n")
    made(tmp_path, "ai-toolkit")
    assert "stills were not added" in TARGETS["ai-toolkit"].notes(tmp_path, [])[0]
    assert "does not list the stills" in told(tmp_path, "ai-toolkit")[0]


def test_the_summary_counts_the_stills(tmp_path):
    record = ExportRecord(dataset="0" * 64, trainer="musubi", frames=17, caption="a man")
    plan = ExportPlan(tmp_path, made(tmp_path, "musubi", {}), record, 0, 0, 0, frozenset())
    assert next(outcome_lines(plan, [])) == f"{tmp_path}: 2 stills and no clips"
    clip = pa.Table.from_pylist([{"outcome": "exported"}], SCHEMA)
    assert "2 stills and 1 clip of 17 frames" in next(outcome_lines(plan, [clip]))


def test_the_nearest_bucket_hardly_enlarges_or_crops_a_still():
    random = np.random.default_rng(0)
    for count in (1, 5, 40, 400):
        sides, shapes = random.integers(512, 3000, count), random.uniform(0.6, 1.8, count)
        stills = [(int(side * shape), int(side)) for side, shape in zip(sides, shapes, strict=True)]
        buckets = choose_buckets(stills, 32)
        assert [round(w / h, 3) for w, h in buckets] == sorted({round(w / h, 3) for w, h in buckets})
        for width, height in stills:
            w, h = min(buckets, key=lambda size: abs(math.log(size[0] * height / size[1] / width)))
            smaller, larger = sorted((w / width, h / height))
            assert (larger < 1.1, smaller / larger > 0.9, w * h <= 1024**2) == (True, True, True)
    assert choose_buckets([(4000, 4000), (640, 960)], 32) == [(640, 960), (1024, 1024)]


@pytest.mark.parametrize("trainer", [name for name in TARGETS if not TARGETS[name].one_folder])
def test_the_readme_has_the_printed_arguments_for_any_folder(tmp_path, trainer):
    out = made(tmp_path / "my $export", trainer, {})
    list_clips(out, trainer)
    assert str(tmp_path) not in (out / "README.md").read_text()
    script = "".join(f"printf '%s|' {line}\n" for line in commands(out))
    words = subprocess.check_output(["/bin/sh", "-c", script], env={"EXPORT": out}, text=True)
    assert "|".join(shlex.split(TARGETS[trainer].format_printed_arguments(out, (9, 17), [SIZES["a"]]))) in words
    assert (f"|{out}/relocate.py|" in words) == (out / "relocate.py").exists()
    assert ("128x192x1" in words, "--one_frame" in words) == (trainer == "ltx2", trainer == "musubi:h3")


def test_the_readme_of_h3_names_the_task_and_weights_for_voices(tmp_path):
    write_lists(tmp_path, add_voice_references(TARGETS["musubi:h3"]), 124, [("a", "a man")], SIZES)
    assert [re.findall(r"--task (\w+)", line) for line in commands(tmp_path)[2:]] == [["ref2va"]] * 3
    assert "--dit minimax_h3_ref2va" in commands(tmp_path)[-1]
