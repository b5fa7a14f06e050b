"""Folders that somebody else made, each with one mistake that a trainer's loader would pass over or stop at."""

import codecs
import json
from fractions import Fraction

import numpy as np
import pytest

from faceloom.errors import UserError
from faceloom.exports.checks.folder_check import check
from faceloom.exports.registry import TARGETS
from tests import videos
from tests.exports.trainer_folders import sound

FRAMES = {"videox-fun:s2v": 8}
SIZE = (32, 48)


def video(path, frames, fps, size=SIZE, grey=90):
    return videos.write(path, [np.full((*size, 3), grey, np.uint8)] * frames, rate=fps)


@pytest.fixture
def mine(tmp_path):
    """``mine(trainer)`` makes a folder with two rows that are in order for 9 frames, or 8, and returns its rows."""

    def make(trainer):
        target = TARGETS[trainer]
        frames = target.count_written_frames(FRAMES.get(trainer, 9))
        video(tmp_path / "a.mp4", frames, target.fps)
        video(tmp_path / "b.mp4", frames, target.fps)
        video(tmp_path / "other.mp4", frames, target.fps, grey=20)
        sound(tmp_path / "a.wav", frames / target.fps)
        videos.write_image(tmp_path / "a.png", np.zeros((*SIZE, 3), np.uint8))
        files = {"face": "b.mp4", "pose": "b.mp4", "reference": "a.png", "sound": "a.wav", "caption": "a man, talking"}
        files |= {"driver": "other.mp4", "driver_caption": "a woman", "voice": "voice.wav"}
        sound(tmp_path / "voice.wav", 2)
        row = {column: files.get(part, "a.mp4") for column, part in (target.columns | target.optional).items()}
        row |= {"type": "video", "width": 96, "height": 64} if trainer.startswith("videox") else {}
        for name in "ab":
            (tmp_path / f"{name}.txt").write_text("a man")
            (tmp_path / f"{name}.json").write_text('{"caption": "a man"}')
        if target.loader.lists:
            for name in "ab":
                (tmp_path / f"{name}.json").unlink()
            save(tmp_path, [row, row], target.listing)
        else:
            (tmp_path / "other.mp4").unlink()
        return [row, dict(row)]

    return make


def save(folder, rows, name="metadata.json"):
    text = "\n".join(map(json.dumps, rows)) if name.endswith(".jsonl") else json.dumps(rows)
    (folder / name).write_text(text)


def faults(given, trainer):
    """What is said of each row that is not in order."""
    found = {}
    for row in check(given, TARGETS[trainer], FRAMES.get(trainer, 9)):
        if row.faults:
            found.setdefault(row.name, []).extend(map(str, row.faults))
    return {name: " | ".join(told) for name, told in found.items()}


@pytest.mark.parametrize(
    "trainer", [name for name, target in TARGETS.items() if target.takes_samples or "flashhead" in name]
)
def test_a_folder_in_order_passes_and_a_missing_video_is_named(tmp_path, mine, trainer):
    mine(trainer)
    rows = list(check(tmp_path, TARGETS[trainer], FRAMES.get(trainer, 9)))
    assert [row.faults for row in rows] == [(), ()]
    (tmp_path / "a.mp4").write_bytes((tmp_path / "a.mp4").read_bytes()[:500])
    found = faults(tmp_path, trainer)
    assert all("truncated" in told for told in found.values())
    assert next(iter(found)) in ("row 1, a.mp4", "a.mp4")


@pytest.mark.parametrize(
    ("trainer", "change", "told"),
    [
        ("diffsynth", {"video": "gone.mp4"}, "gone.mp4 does not exist: the trainer stops when it reaches this row"),
        ("diffsynth", {"video": "a\0.mp4"}, "null byte: the trainer stops"),
        ("diffsynth", {"video": "https://example.org/a.mp4"}, "video is a URL"),
        ("diffsynth", {"prompt": None}, "prompt is null"),
        ("diffsynth", {"prompt": " "}, "prompt is empty: the trainer uses it without a caption"),
        (
            "diffsynth",
            {"video": "slow.mp4"},
            "video has 12 fps instead of 16: the trainer learns the wrong speed",
        ),
        ("diffsynth", {"video": "uneven.mp4"}, "video has a variable frame rate"),
        ("diffsynth", {"video": "short.mp4"}, "video has 8 frames, but needs 9: the trainer trains on fewer frames"),
        (
            "diffsynth:s2v",
            {"s2v_pose_video": "short.mp4"},
            "s2v_pose_video has 8 frames, but needs 9: the trainer pairs",
        ),
        (
            "diffsynth:s2v",
            {"input_audio": "short.wav"},
            "input_audio lasts 0.25 s, but needs 0.50 s: the trainer pads it with silence",
        ),
        ("diffsynth:s2v", {"input_audio": "a.mp4"}, "a.mp4 has no audio"),
        (
            "diffsynth:animate2",
            {"animate2_reference_video": "short.mp4"},
            "has 8 frames, but needs 9: the trainer pairs",
        ),
        (
            "diffsynth:animate2",
            {"animate2_reference_video": "copy.mp4"},
            "animate2_reference_video is the video itself: the trainer learns to copy it",
        ),
        ("diffsynth:animate2", {"animate2_prompt_ref": ...}, "animate2_prompt_ref missing"),
        ("nemo:wan-animate2", {"driving_video": "a.mp4"}, "driving_video is the video itself"),
        ("nemo:wan-animate2", {"driving_video": "slow.mp4"}, "has 12 fps instead of 24: the trainer repeats frames"),
        ("nemo:wan-animate2", {"driving_video": "quick.mp4"}, None),
        (
            "nemo:wan-animate2",
            {"driving_video": "cut.mp4"},
            "has 9 frames, but needs 17: the trainer repeats its last frame",
        ),
        (
            "nemo:wan-animate2",
            {"driving_video": "square.mp4"},
            "is 48x48, but the video is 48x32: the trainer adds black bars",
        ),
        ("videox-fun", {"type": None}, 'type is not "video": the trainer treats it as an image, and hangs'),
        ("videox-fun", {"width": 64, "height": 96}, "width and height are 64x96, but the video is 48x32"),
        ("videox-fun", {"text": ...}, "text missing: the trainer substitutes another row"),
        ("videox-fun:animate", {"control_file_path": ...}, "control_file_path missing"),
        ("videox-fun:animate", {"control_file_path": None, "face_file_path": None}, None),
        (
            "videox-fun:animate",
            {"file_path": "nine.mp4"},
            "file_path has 9 frames, of which the middle 7 are used, but needs 12",
        ),
        ("videox-fun:animate", {"face_file_path": "nine.mp4"}, "face_file_path has 9 frames, but needs 12"),
        ("videox-fun:animate", {"ref_file_path": "tall.png"}, "ref_file_path is 32x48, but the video is 48x32"),
        ("videox-fun:s2v", {"control_file_path": None}, "control_file_path is null"),
        (
            "videox-fun:s2v",
            {"audio_path": "short.wav"},
            "audio_path lasts 0.25 s, but needs 0.44 s: the trainer substitutes",
        ),
    ],
)
def test_one_mistake_in_a_list_is_named_with_what_the_trainer_does(tmp_path, mine, trainer, change, told):
    _, row = rows = mine(trainer)
    fps = TARGETS[trainer].fps
    video(tmp_path / "slow.mp4", 9, 12)
    video(tmp_path / "short.mp4", 8, fps)
    video(tmp_path / "nine.mp4", 9, fps)
    frames = [np.zeros((*SIZE, 3), np.uint8)] * 9
    videos.write(tmp_path / "uneven.mp4", frames, times=[0, 1, 2, 3, 70, 72, 75, 78, 80], time_base=Fraction(1, 160))
    sound(tmp_path / "short.wav", 0.25)
    video(tmp_path / "quick.mp4", 17, 2 * fps)
    video(tmp_path / "cut.mp4", 9, 2 * fps)
    video(tmp_path / "square.mp4", 9, fps, (48, 48))
    (tmp_path / "copy.mp4").write_bytes((tmp_path / "a.mp4").read_bytes())
    videos.write_image(tmp_path / "tall.png", np.zeros((48, 32, 3), np.uint8))
    rows[1] = {column: cell for column, cell in (row | change).items() if cell is not ...}
    save(tmp_path, rows, TARGETS[trainer].listing)
    found = faults(tmp_path, trainer)
    if told is None:
        assert not found
        return
    ((name, said),) = found.items()
    assert name.startswith("row 2, ")
    assert told in said
    assert " | " not in said


@pytest.mark.parametrize(
    ("name", "text", "told"),
    [
        (
            "metadata.jsonl",
            b'{"video": "a.mp4", "prompt": "x"}\n\n',
            {"row 2": "an empty line: the trainer stops at start-up"},
        ),
        ("metadata.jsonl", b'{"video": "a.mp4", "prompt": "x"}\n', {}),
        ("metadata.jsonl", b"[1]\n{\n", {"row 1": "not a JSON object", "row 2": "not JSON"}),
        ("metadata.csv", b"video,prompt\na.mp4,x\n\n", {}),
        ("metadata.csv", codecs.BOM_UTF8 + b"video,prompt\na.mp4,x\n", {}),
        (
            "metadata.csv",
            b"video,prompt\na.mp4,NA\n",
            {"row 1, a.mp4": "prompt is null (in a CSV file, NA and None also count as null)"},
        ),
        ("metadata.csv", b"video,prompt\na.mp4,a man, talking\n", {"row 1": "has 3 cells, but the first line has 2"}),
        (
            "metadata.csv",
            b"video;prompt\na.mp4;x\n",
            {"metadata.csv": "has no column video, prompt in its comma-separated header"},
        ),
        ("metadata.csv", b"video,prompt\na.mp4,caf\xe9\n", {"row 1": "is not in UTF-8"}),
        (
            "metadata.json",
            codecs.BOM_UTF8 + b'[{"video": "a.mp4", "prompt": "x"}]',
            {"metadata.json": "byte order mark"},
        ),
        ("metadata.json", '[{"video": "a.mp4"}]'.encode("utf-16"), {"metadata.json": "is not in UTF-8"}),
        ("metadata.json", b'{"video": "a.mp4"}', {"metadata.json": "is not a JSON list at its beginning"}),
        (
            "metadata.json",
            b'[{"video": "a.mp4"}, {"vi',
            {"row 1, a.mp4": "prompt miss", "metadata.json": "after row 1"},
        ),
        ("metadata.json", b"[]", {"metadata.json": "has no rows"}),
    ],
)
def test_the_traps_of_each_form_of_list(tmp_path, name, text, told):
    video(tmp_path / "a.mp4", 9, 16)
    (tmp_path / name).write_bytes(text)
    found = faults(tmp_path, "diffsynth")
    assert found.keys() == told.keys()
    assert all(words in found[row] for row, words in told.items())


def test_a_list_that_the_trainer_cannot_read_is_named(tmp_path, mine):
    mine("videox-fun:s2v")
    (tmp_path / "metadata.json").rename(tmp_path / "rows.csv")
    assert (
        "is not a .json file: the trainer stops at start-up"
        in faults(tmp_path / "rows.csv", "videox-fun:s2v")["rows.csv"]
    )
    (tmp_path / "other.jsonl").touch()
    with pytest.raises(UserError, match=r"several lists \(other.jsonl, rows.csv\); pass the file"):
        faults(tmp_path, "diffsynth")


def test_rows_of_a_long_list_in_one_line_are_those_of_json(tmp_path, mine):
    row, _ = mine("diffsynth")
    texts = ["]" * 70_000, '"},{', "ü\\", *("x" * n for n in range(1, 901))]
    save(tmp_path, [row | {"prompt": text, "n": [n, {}]} for n, text in enumerate(texts)] + [row | {"prompt": ""}])
    assert list(faults(tmp_path, "diffsynth")) == ["row 904, a.mp4"]


@pytest.mark.parametrize(
    ("trainer", "caption", "told"),
    [
        ("nemo", None, "has no caption file b.json: the trainer uses the file name"),
        ("nemo", '{"text": "a man"}', 'b.json has no "caption"'),
        ("nemo", '{"caption": ""}', "caption is empty: the trainer uses the file name"),
        ("musubi", None, "has no caption file b.txt: the trainer stops"),
        ("musubi", " ", "caption is empty: the trainer uses it without a caption"),
    ],
)
def test_a_video_without_a_caption_beside_it(tmp_path, mine, trainer, caption, told):
    mine(trainer)
    path = tmp_path / f"b{TARGETS[trainer].loader.caption_suffix}"
    path.unlink() if caption is None else path.write_text(caption)
    ((name, said),) = faults(tmp_path, trainer).items()
    assert name == "b.mp4"
    assert told in said


def test_a_trainer_that_spreads_frames_over_a_video_needs_their_very_number(tmp_path, mine):
    mine("nemo")
    video(tmp_path / "b.mp4", 13, 16)
    assert (
        "has 13 frames instead of 9: the trainer samples 9 frames from the whole video"
        in faults(tmp_path, "nemo")["b.mp4"]
    )
    (tmp_path / "b.mp4").rename(tmp_path / "b.mpg")
    assert faults(tmp_path, "nemo") == {"b.mpg": "is a .mpg file: the trainer skips it; convert it to MP4"}


@pytest.mark.parametrize(
    ("settings", "frames", "told"),
    [
        ("target_frames = [9]", 9, {}),
        ("target_frames = [9, 13]", 9, {}),
        ("target_frames = [13]", 9, {"a.mp4": "has 9 frames, but needs 13", "b.mp4": "has 9 frames, but needs 13"}),
        ("target_frames = [9]\nsource_fps = 32.0", 17, {}),
        ("target_frames = [9]\nsource_fps = 32.0", 16, {"b.mp4": "has 16 frames, but needs 17: the trainer skips it"}),
        ("", 9, {"dataset.toml": "target_frames is missing: the trainer trains on only one frame of each video"}),
        ("target_frames = [8]", 9, {"dataset.toml": "target_frames is [8]: the trainer rounds it down"}),
        ("target_frames = 9", 9, {"dataset.toml": "target_frames is 9: the trainer stops"}),
        ("target_frames = [9]\nsource_fps = 24", 9, {"dataset.toml": "source_fps is 24: the trainer stops"}),
        ("target_frames = [9]\nsource_fps = 12.0", 9, {"dataset.toml": "source_fps is 12, less than the model's 16"}),
        ("frame_extraction = 'full'", 5, {}),
    ],
)
def test_musubi_tuners_own_settings_say_what_is_needed(tmp_path, mine, settings, frames, told):
    mine("musubi")
    rate = 32 if "32" in settings else 16
    video(tmp_path / "a.mp4", max(frames, 17) if rate == 32 else 9, rate)
    video(tmp_path / "b.mp4", frames, rate)
    (tmp_path / "dataset.toml").write_text(f"[[datasets]]\nvideo_directory = '{tmp_path}'\n{settings}\n")
    rows = check(tmp_path, TARGETS["musubi"], None)
    found = {row.name: " | ".join(map(str, row.faults)) for row in rows if row.faults}
    assert found.keys() == told.keys()
    assert all(words in found[row] for row, words in told.items())


def test_musubi_tuners_own_list(tmp_path, mine):
    mine("musubi")
    rows = [{"video_path": str(tmp_path / "a.mp4"), "caption": "a man"}, {"video_path": str(tmp_path / "b.mp4")}]
    (tmp_path / "rows.txt").write_text("\n".join(map(json.dumps, rows)))
    settings = f"[[datasets]]\nvideo_jsonl_file = '{tmp_path}/rows.txt'\ntarget_frames = [9]\n"
    (tmp_path / "dataset.toml").write_text(settings)
    found = faults(tmp_path, "musubi")
    assert found["dataset.toml"].startswith("cache_directory is missing")
    assert found[f"row 2, {tmp_path}/b.mp4"].startswith("caption missing: the trainer stops")
    assert len(found) == 2


def test_only_some_trainers_read_subfolders(tmp_path, mine):
    mine("nemo")
    (tmp_path / "more").mkdir()
    video(tmp_path / "more/c.mp4", 9, 16)
    assert list(faults(tmp_path, "nemo")) == ["more/c.mp4"]
    assert not faults(tmp_path, "musubi")


def test_the_command_names_rows_and_exits_with_1(tmp_path, mine, run):
    rows = mine("videox-fun")
    command = ("export-clips", "--check", tmp_path, "--for", "videox-fun", "--frames", "9")
    assert run(*command) == (0, f"{tmp_path}: 2 valid, none invalid\n", "")
    rows[1]["type"] = "image"
    save(tmp_path, rows)
    code, out, err = run(*command)
    assert (code, out.count("\n"), "1 invalid, 1 valid" in err) == (1, 1, True)
    assert out.startswith('row 2, a.mp4: type is not "video"')
    code, out, _ = run(*command, "--json")
    told = json.loads(out)
    assert (code, told["in_order"], told["faulty"][0]["row"]) == (1, 1, "row 2, a.mp4")
    assert told["faulty"][0]["faults"][0].keys() == {"what", "effect", "remedy"}


def test_the_command_says_what_does_not_go_together(tmp_path, run):
    code, _, err = run("export-clips", tmp_path, "--check", "--for", "nemo", "--out", tmp_path)
    assert (code, "--check only reads a folder and exports nothing; remove --out" in err) == (2, True)
    code, _, err = run("export-clips", tmp_path, "--for", "nemo")
    assert (code, "--out is missing" in err) == (2, True)


def test_all_reference_pictures_must_have_one_shape(tmp_path, mine):
    rows = mine("nemo:wan-animate2")
    videos.write_image(tmp_path / "tall.png", np.zeros((48, 32, 3), np.uint8))
    rows[1]["reference_image"] = "tall.png"
    save(tmp_path, rows, "triplets.jsonl")
    (told,) = faults(tmp_path, "nemo:wan-animate2").values()
    assert (
        "reference_image has the aspect ratio 416x624, but that of row 1 has 624x416: the trainer stops at start-up"
        in told
    )


@pytest.mark.parametrize(
    ("gains", "told"),
    [
        ((0,), "is silent"),
        ((0.0003, 0), "is silent"),
        ((1.2,), "is clipped"),
        ((0.5, -0.5), "has channels that cancel"),
        ((1,), None),
        ((0.01, 0), None),
    ],
)
def test_sound_that_is_silent_or_clipped_is_noticed(mine, tmp_path, gains, told):
    mine("diffsynth:s2v")
    sound(tmp_path / "a.wav", 1, gains)
    found = list(faults(tmp_path, "diffsynth:s2v").values())
    assert [f"input_audio {told}" in said for said in found] == ([True, True] if told else [])
