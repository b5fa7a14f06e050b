"""``--check`` for LTX-2, ai-toolkit, diffusion-pipe and MiniMax-H3, on folders with one mistake each."""

import json
import shutil

import numpy as np
import pytest
import yaml

from faceloom.exports.checks.folder_check import check
from faceloom.exports.registry import TARGETS
from tests import videos
from tests.exports.trainer_folders import FLAT, FRAMES, folder, sound, told, video


@pytest.mark.parametrize("trainer", FLAT)
def test_an_export_passes_and_a_damaged_video_is_named(tmp_path, trainer):
    first = folder(tmp_path, trainer)
    assert [row.faults for row in check(tmp_path, TARGETS[trainer], FRAMES.get(trainer, 9))] == [(), ()]
    first.write_bytes(first.read_bytes()[:500])
    (fault,) = told(tmp_path, trainer)
    assert "a.mp4: video: " in fault


@pytest.mark.parametrize(
    ("trainer", "made", "words"),
    [
        ("ltx2", {"heard": 0}, "video has no audio: the trainer skips it"),
        ("ltx2", {"heard": 0.5}, "s, but needs 0.38 s: the trainer pads it with silence"),
        ("ltx2", {"sound_start": 12000}, "s after its first frame: the trainer ignores the offset"),
        ("ltx2", {"frames": 8}, "has 8 frames, but needs 9"),
        ("ltx2", {"fps": 30}, None),
        ("ltx2", {"heard": 2}, None),
        ("musubi:h3", {"heard": 0}, "no audio: the trainer trains on it without audio"),
        ("musubi:h3", {"heard": 0.9}, "needs 5.17 s: the trainer stops"),
        ("musubi:h3", {"fps": 30}, "has 124 frames, but needs 155: the trainer skips it"),
        ("musubi:h3", {"fps": 30, "frames": 155}, None),
        ("ai-toolkit", {"frames": 18}, "samples 9 frames from the whole video"),
        ("ai-toolkit", {"frames": 5}, "slow motion"),
        ("ai-toolkit", {"frames": 17, "fps": 32}, None),
        ("ai-toolkit:ltx2", {"heard": 0.5}, "stretches the audio"),
        ("diffusion-pipe", {"fps": 32, "frames": 17}, "has 17 frames, but needs 18: the trainer skips it"),
        ("diffusion-pipe", {"fps": 32, "frames": 18}, None),
        ("diffusion-pipe", {"fps": 8}, "repeats frames"),
        ("diffusion-pipe", {"size": (128, 64)}, "is 128x64, but its bucket is 96x64: the trainer crops off 25 %"),
        ("diffusion-pipe", {"size": (48, 32)}, "upscales it 2.0 times"),
        ("diffusion-pipe", {"size": (192, 128)}, None),
    ],
)
def test_a_video_with_one_mistake(tmp_path, trainer, made, words):
    usual = {"frames": FRAMES.get(trainer, 9), "fps": TARGETS[trainer].fps}
    video(folder(tmp_path, trainer), **usual | made)
    found = told(tmp_path, trainer)
    assert len(found) == bool(words)
    assert all(words in fault for fault in found)


def test_an_audio_file_wins_over_the_track(tmp_path):
    first = folder(tmp_path, "musubi:h3")
    sound(first.with_suffix(".wav"), 124 / 24)
    (fault,) = told(tmp_path, "musubi:h3")
    assert "a.wav is next to it: the trainer uses that file instead" in fault
    video(first, 124, 24, heard=0)
    assert not told(tmp_path, "musubi:h3")
    shutil.copy(first.with_suffix(".wav"), first.with_suffix(".FLAC"))
    assert "a.FLAC and a.wav are both next to it: the trainer stops" in told(tmp_path, "musubi:h3")[0]


def test_ltx2_ignores_rotation_and_takes_other_columns(tmp_path):
    first = folder(tmp_path, "ltx2")
    videos.rotate(first, 90)
    (fault,) = told(tmp_path, "ltx2")
    assert "rotation tag of 90°" in fault
    video(first, 9, 24, heard=0)
    sound(tmp_path / "long.wav", 1)
    sound(tmp_path / "short.wav", 0.2)
    rows = "media_path,caption,audio\nvideos/a.mp4,a man,long.wav\nvideos/a.mp4,a man,short.wav\n"
    (tmp_path / "mine.csv").write_text(rows)
    (fault,) = told(tmp_path / "mine.csv", "ltx2")
    assert fault.startswith("row 2, videos/a.mp4: short.wav lasts 0.20 s")
    (tmp_path / "dataset.json").write_text('[{"video": "videos/b.mp4"}]')
    assert "caption missing" in told(tmp_path, "ltx2")[0]


@pytest.mark.parametrize(
    ("trainer", "named"), [("ai-toolkit", {"a.png", "more/c.png"}), ("diffusion-pipe", {"a.png", "a.wav", ".c.png"})]
)
def test_other_files_that_become_samples(tmp_path, trainer, named):
    place = folder(tmp_path, trainer).parent
    for name in ("a.png", "a.wav", "a.json", ".c.png", "more/c.png", "_controls/c.png", ".thumbs/c.png"):
        (place / name).parent.mkdir(exist_ok=True)
        (place / name).touch()
    assert {fault.split(":")[0] for fault in told(place, trainer, 9)} == named


def test_one_file_of_captions_displaces_the_others(tmp_path):
    captions = folder(tmp_path, "diffusion-pipe").with_name("captions.json")
    captions.write_text(json.dumps({"a.mp4": ["a man"]}))
    (fault,) = told(tmp_path, "diffusion-pipe")
    assert fault.startswith("b.mp4: is not in captions.json")
    captions.write_text(json.dumps({"a.mp4": ["a man"], "b.mp4": "a man"}))
    assert "has no list of captions" in told(tmp_path, "diffusion-pipe")[0]
    captions.write_text("[]")
    assert "is not a JSON object" in told(tmp_path, "diffusion-pipe")[0]


@pytest.mark.parametrize(
    ("change", "frames", "words"),
    [
        ({"num_frames": 1}, 9, "ignores the videos"),
        ({"do_audio": False}, 9, "do_audio is off"),
        ({"fps": 16}, 9, "set fps: 24"),
        ({"folder_path": "gone"}, 9, "gone does not exist"),
        ({"num_frames": "many"}, 9, "is not a valid ai-toolkit configuration"),
        ({"auto_frame_count": True}, 20, None),
        ({"shrink_video_to_frames": False}, 20, None),
    ],
)
def test_the_configuration_of_ai_toolkit(tmp_path, change, frames, words):
    video(folder(tmp_path, "ai-toolkit:ltx2"), frames, 24)
    settings = yaml.safe_load((tmp_path / "train.yaml").read_text())
    settings["config"]["process"][0]["datasets"][0] |= change
    (tmp_path / "mine.yml").write_text(yaml.safe_dump(settings))
    found = told(tmp_path / "mine.yml", "ai-toolkit:ltx2")
    assert len(found) == bool(words)
    assert all(words in fault for fault in found)


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ("resolutions = [64]", ["has no bucket of more than one frame"]),
        ("resolutions = [64]\nframe_buckets = [1, 9]", ["its bucket is 64x64: the trainer crops off 33 %"] * 2),
        ("resolutions = [[96, 64]]\nframe_buckets = [9]\nenable_ar_bucket = true\nar_buckets = [1.5, [2, 3]]", []),
        ("size_buckets = [[96, 64, 5], [64, 96, 8]]", ["has buckets of 8 frames"]),
        ("size_buckets = [[96, 64, 9], [64, 96, 9]]", ["size_buckets are not sorted by aspect ratio"]),
        ("size_buckets = [[96, 64, 9], [64, 96, 13]]", ["b.mp4: video is 64x96, but its bucket is 96x64"]),
        (
            "size_buckets = [[64, 96, 9], [96, 64, 9], [96, 64, 5]]",
            ["size_buckets list an aspect ratio more than once"],
        ),
        ("frame_buckets = [9]", ["has no resolutions"]),
        ("size_buckets = [[0, 64, 9]]", ["a bucket is empty"]),
        ("size_buckets = [", ["is not a valid diffusion-pipe configuration"]),
    ],
)
def test_the_configuration_of_diffusion_pipe(tmp_path, settings, words):
    place = folder(tmp_path, "diffusion-pipe").parent
    (tmp_path / "dataset.toml").write_text(f"{settings}\n[[directory]]\npath = '{place}'\n")
    found = told(tmp_path / "train.toml", "diffusion-pipe")
    assert all(said in fault for said, fault in zip(words, found, strict=True))


def test_a_list_of_musubi_may_name_the_audio(tmp_path):
    video(folder(tmp_path, "musubi:h3"), 124, 24, heard=0)
    sound(tmp_path / "voice.wav", 124 / 24)
    row = {"video_path": "videos/a.mp4", "caption": "a man"}
    (tmp_path / "rows.jsonl").write_text(f"{json.dumps(row | {'audio_path': 'voice.wav'})}\n{json.dumps(row)}\n")
    settings = (
        f"video_jsonl_file = '{tmp_path}/rows.jsonl'\ncache_directory = 'c'\ntarget_frames = [124]\nsource_fps = 12"
    )
    (tmp_path / "dataset.toml").write_text(f"[[datasets]]\n{settings}\n")
    (fault,) = told(tmp_path, "musubi:h3")
    assert fault.startswith("row 2, videos/a.mp4: video has no audio")


def test_points_are_optional_but_must_fit(tmp_path):
    video(tmp_path / "a.mp4", 9, 24, heard=0)
    (tmp_path / "a.json").write_text('{"caption": "a man"}')
    np.save(tmp_path / "a.npy", np.zeros((9, 62, 3), np.float32))
    assert not told(tmp_path, "folder", 9)
    np.save(tmp_path / "a.npy", np.zeros((8, 62, 3), np.float32))
    assert "points has the shape (8, 62, 3), but the video has 9 frames" in told(tmp_path, "folder", 9)[0]
    (tmp_path / "a.npy").write_bytes(b"")
    assert "is not a complete NumPy file" in told(tmp_path, "folder", 9)[0]
