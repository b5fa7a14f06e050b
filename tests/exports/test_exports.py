"""Clips cut for other trainers, from a source whose every frame says which one it is."""

import json
import tomllib
import wave
from unittest.mock import ANY

import numpy as np
import pytest

from faceloom.curation import ledger
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip, label_text
from faceloom.curation.rules.outcome import Kept
from faceloom.errors import UserError
from faceloom.exports.clips.faces import face_boxes
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.exports.registry import TARGETS
from faceloom.exports.targets.target import CAPTION, SAMPLE_S
from faceloom.landmarks.record import quantise
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.schema import FRAMES
from faceloom.shards.side_tables.receipts import Receipt, key_of, write_receipt
from tests import videos
from tests.exports.numbered_footage import CROP, HEIGHT, WIDTH, dataset_of, decoded, export, number_of, phone, steady


@pytest.mark.parametrize(
    "times", [steady(24000 / 1001), steady(25), steady(30000 / 1001), steady(50), steady(12.5), phone()]
)
def test_every_frame_is_the_sources_nearest_to_its_instant_in_the_samples_crop(tmp_path, times):
    dataset = dataset_of(tmp_path, times)
    (row,), _ = export(dataset, tmp_path / "out")
    rate, frames = decoded(tmp_path / f"out/video/{row['clip_id']}.mp4")
    assert (rate, len(frames), frames[0].shape) == (16, 65, (480, 720, 3))
    start = times[np.abs(times - 400).argmin()]
    instants = start + np.arange(65) * 1000 / 16
    shown = np.array([times[number_of(frame)] for frame in frames])
    nearest = np.abs(times - instants[:, None]).min(axis=1)
    assert np.abs(np.abs(shown - instants) - nearest).max() <= 1  # ms, to which the times are rounded


@pytest.mark.parametrize(("trainer", "delay", "length"), [("diffsynth:animate1", 4, 9), ("videox-fun:animate", 0, 12)])
def test_a_video_of_the_face_alone_is_paired_with_the_frames_that_the_model_pairs_it_with(
    tmp_path, trainer, delay, length
):
    # The face is where the first digit of a frame's number stands.
    landmarks = np.zeros((FRAMES, 478, 3))
    landmarks[:, ::2, :2], landmarks[:, 1::2, :2] = (32 / WIDTH, 24 / HEIGHT), (60 / WIDTH, 42 / HEIGHT)
    dataset = dataset_of(tmp_path, arrays={"landmarks.u16.npy": quantise(landmarks.astype(np.float32))})
    (row,), _ = export(dataset, tmp_path / "out", trainer, frames=9)
    whole, alone = (
        decoded(tmp_path / f"out/{folder}/{row['clip_id']}.mp4") for folder in (TARGETS[trainer].folder, "face")
    )
    assert (whole[0], alone[0], len(whole[1]), len(alone[1])) == (30, 30, length, length)
    assert alone[1][0].shape == (512, 512, 3)
    digits = [round((np.median(frame[100:400, 100:400]) - 20) / 35) for frame in alone[1]]
    assert digits[: length - delay] == [number_of(frame) % 7 for frame in whole[1][delay:]]


def test_a_models_face_box_is_higher_above_than_below():
    points = np.full((1, 478, 3), 0.5, np.float32)
    points[0, [234, 454, 152, 105], :2] = [[0.4, 0.5], [0.6, 0.5], [0.5, 0.7], [0.5, 0.3]]
    (box,) = face_boxes(quantise(points), (1000, 1000), np.zeros(1), np.zeros(1))
    assert (box[2] - box[0]) * (box[3] - box[1]) == pytest.approx(1.3 * 200 * 400, rel=1e-3)
    assert (300 - box[1]) / (box[3] - 700) == pytest.approx(3, rel=0.01)


@pytest.mark.parametrize(("trainer", "delay"), [("diffsynth:s2v", 1), ("videox-fun:s2v", 0)])
def test_speech_comes_with_its_sound(tmp_path, trainer, delay):
    dataset = dataset_of(tmp_path, more={"audio": "kept"}, sound=videos.clicks(5, [1.4]))
    frames = TARGETS[trainer].frames_in(SAMPLE_S)
    (row,), _ = export(dataset, tmp_path / "out", trainer, frames if TARGETS[trainer].min_take else None)
    with wave.open(str(tmp_path / f"out/sound/{row['clip_id']}.wav")) as sound:
        assert (sound.getframerate(), sound.getnchannels()) == (16000, 1)
        samples = np.frombuffer(sound.readframes(sound.getnframes()), "<i2").astype(float)
    assert np.abs(samples).argmax() / 16000 == pytest.approx(1.0 - delay / 16, abs=0.02)
    assert len(samples) == frames * 1000
    if trainer == "videox-fun:s2v":
        assert frames == len(decoded(tmp_path / f"out/pose/{row['clip_id']}.mp4")[1])
        assert not (tmp_path / "out/black.mp4").exists()


def test_the_reference_is_from_another_sample_of_the_same_person_if_there_is_one(tmp_path):
    source = str(tmp_path / "source.mp4")
    two = [Clip("set", "talk", source, t0_s=t, person_id="anna") for t in (0.0, 0.1)]
    alone = [Clip("set", "talk", source, t0_s=t, person_id=who) for t, who in ((0.2, "bob"), (0.3, None), (0.4, None))]
    dataset = dataset_of(tmp_path, clips=[*two, *alone])
    export(dataset, tmp_path / "out", "videox-fun:animate", frames=5)
    shown = {
        clip: (tmp_path / f"out/reference/{clip.clip_id}.jpg").read_bytes()[3:].decode() for clip in (*two, *alone)
    }
    assert shown == {two[0]: two[1].clip_id, two[1]: two[0].clip_id} | {clip: clip.clip_id for clip in alone}


def test_windows_of_one_clip_take_each_others_reference(tmp_path):
    clips = [Clip("set", "talk", str(tmp_path / "source.mp4"), t0_s=t) for t in (0.0, 0.1)]
    first, second = (clip.clip_id for clip in clips)
    dataset = dataset_of(tmp_path, clips=clips)
    ledger.write_fragment(dataset, 0, [Decision(clips[0], Kept()), Decision(clips[1], Kept(), of_clip=first)], "run")
    ((_, kept),) = prepare(dataset, tmp_path / "out", "folder", ExportOptions(5)).blocks_left()
    assert [each.entries["reference.jpg"].member.partition(".")[0] for each in kept] == [second, first]


def test_each_trainer_finds_videos_and_captions_where_it_looks(tmp_path):
    source = str(tmp_path / "source.mp4")
    said = Clip("set", "said", source, labels=label_text(caption='a "man" talks 🙂'))
    silent = Clip("set", "silent", source, t1_s=4.9)
    dataset = dataset_of(tmp_path, clips=[said, silent])
    captions = {said.clip_id: 'a "man" talks 🙂', silent.clip_id: CAPTION}
    for trainer in ("diffsynth", "videox-fun", "nemo", "musubi"):
        out, target = tmp_path / trainer, TARGETS[trainer]
        _, told = export(dataset, out, trainer, frames=5)
        assert "2 clips of 5 frames at 16 fps, 0 excluded, 0 failed" in told
        assert {path.stem for path in (out / target.folder).glob("*.mp4")} == captions.keys()
    rows = json.loads((tmp_path / "diffsynth/metadata.json").read_text("utf-8"))
    assert {row["video"]: row["prompt"] for row in rows} == {f"video/{k}.mp4": v for k, v in captions.items()}
    rows = json.loads((tmp_path / "videox-fun/metadata.json").read_text("utf-8"))
    assert {row["file_path"]: row["text"] for row in rows} == {f"train/{k}.mp4": v for k, v in captions.items()}
    assert {(row["type"], row["width"], row["height"]) for row in rows} == {("video", 720, 480)}
    for clip, caption in captions.items():
        assert json.loads((tmp_path / f"nemo/videos/{clip}.json").read_text("utf-8")) == {"caption": caption}
        assert (tmp_path / f"musubi/videos/{clip}.txt").read_text("utf-8") == caption
    settings = tomllib.loads((tmp_path / "musubi/dataset.toml").read_text("utf-8"))
    (videos_of,) = settings["datasets"]
    assert videos_of["video_directory"] == str(tmp_path / "musubi/videos")
    assert videos_of["target_frames"] == [5]


@pytest.mark.parametrize("audio", ["kept", "absent"])
def test_for_any_other_trainer_all_files_of_a_clip_lie_side_by_side(tmp_path, audio):
    picture = videos.write_image(tmp_path / "face.jpg", np.full((64, 64, 3), (200, 40, 40), np.uint8)).read_bytes()
    dataset = dataset_of(
        tmp_path, more={"audio": audio}, sound=videos.clicks(5, [1.4]), arrays={"reference.jpg": picture}
    )
    (row,), told = export(dataset, tmp_path / "out", "folder", frames=50, fps=25)
    clip = row["clip_id"]
    names = {f"{clip}.{ending}" for ending in ("mp4", "json", "png", "npy", *(["wav"] if audio == "kept" else []))}
    assert {path.name for path in (tmp_path / "out/clips").iterdir()} == names
    assert "1 clip of 50 frames at 25 fps" in told
    rate, frames = decoded(tmp_path / f"out/clips/{clip}.mp4")
    assert (rate, [number_of(frame) for frame in frames]) == (25, list(range(10, 60)))
    assert json.loads((tmp_path / f"out/clips/{clip}.json").read_text("utf-8")) == {
        "caption": CAPTION,
        "fps": 25,
        "frames": 50,
        "width": 720,
        "height": 480,
        "dataset": "set",
        "source": "talk",
        "start_s": 0.4,
        "end_s": 2.36,
        "source_wh": [WIDTH, HEIGHT],
        "crop_xywh": list(CROP),
        "source_id": ANY,
        **dict.fromkeys(("speech_role", "speaking_mask", "other_voice_mask", "timed_words"), ""),
    }
    (pixels,) = decoded(tmp_path / f"out/clips/{clip}.png")[1]
    assert np.abs(pixels.mean(axis=(0, 1)) - (200, 40, 40)).max() < 4


def test_only_a_folder_takes_another_rate(tmp_path):
    dataset = dataset_of(tmp_path)
    with pytest.raises(UserError, match="its model needs 16 frames per second"):
        prepare(dataset, tmp_path / "out", "musubi", ExportOptions(fps=24))
    assert prepare(dataset, tmp_path / "out", "folder", ExportOptions(fps=30)).record.frames == 121
    with pytest.raises(UserError, match="contains a different export"):
        prepare(dataset, tmp_path / "out", "folder", ExportOptions(121, fps=31))


@pytest.mark.parametrize(
    ("more", "outcome", "message"),
    [
        ({"n_valid": 36}, "left out", "lasts 2.9 s; 65 frames take 4.0 s"),
        ({"valid_x0x1": [90, 630]}, "left out", "has black bars"),
        ({"source_wh": [1920, 1080]}, "failed", "is not the file that"),
        ({"pts_s": [7 + k / 12 for k in range(FRAMES)]}, "failed", "is not the file that"),
    ],
)
def test_a_clip_that_cannot_be_exported_says_why(tmp_path, more, outcome, message):
    rows, told = export(dataset_of(tmp_path, more=more), tmp_path / "out")
    assert rows[0]["outcome"] == outcome
    assert message in rows[0]["message"]
    assert message in told
    assert json.loads((tmp_path / "out/metadata.json").read_text()) == []


def test_a_model_that_needs_more_than_a_sample_gets_the_longer_part_of_the_shot(tmp_path):
    times = np.arange(0, 7000, 40)
    longer = {"pts_s": [0.2, 5.24], "crop_xywh": list(CROP), "valid_x0x1": [0, 720]}
    short = dataset_of(tmp_path, times)
    with pytest.raises(UserError, match=r"maximum for this dataset is 65.*build FOOTAGE --for diffsynth --frames 81"):
        prepare(short, tmp_path / "out", "diffsynth", ExportOptions(81))
    dataset = dataset_of(tmp_path, times, more={"longer": longer})
    DatasetRecord.load(dataset).model_copy(update={"config": {"window": {"longer_s": 5.0}}}).save(dataset)
    for frames, start in ((None, 200), (65, 400)):
        (row,), _ = export(dataset, tmp_path / f"{frames}", frames=frames)
        _, shown = decoded(tmp_path / f"{frames}/video/{row['clip_id']}.mp4")
        assert len(shown) == (frames or 81)
        assert times[number_of(shown[0])] == start


def test_a_source_that_is_gone_is_one_failed_row(tmp_path):
    there, gone = Clip("set", "there", str(tmp_path / "source.mp4")), Clip("set", "gone", str(tmp_path / "gone.mp4"))
    rows, _ = export(dataset_of(tmp_path, clips=[gone, there]), tmp_path / "out", frames=5)
    assert [(row["source_key"], row["outcome"]) for row in rows] == [("gone", "failed"), ("there", "exported")]


def test_a_folder_that_holds_something_else_is_left_alone(tmp_path):
    dataset, out = dataset_of(tmp_path), tmp_path / "out"
    out.mkdir()
    (out / "notes.txt").write_text("mine")
    with pytest.raises(UserError, match="exists and is not an export"):
        prepare(dataset, out, "diffsynth", ExportOptions())
    (out / "notes.txt").unlink()
    export(dataset, out, frames=5)
    with pytest.raises(UserError, match="contains a different export: 5 frames for diffsynth"):
        prepare(dataset, out, "musubi", ExportOptions(5))


@pytest.mark.parametrize(
    ("frames", "caption", "message"),
    [
        (6, "a", "4n \\+ 1 frames"),
        (69, "a", "maximum for this dataset is 65"),
        (65, " ", "--caption is empty"),
    ],
)
def test_what_no_trainer_can_use_is_refused(tmp_path, frames, caption, message):
    with pytest.raises(UserError, match=message):
        prepare(dataset_of(tmp_path), tmp_path / "out", "nemo", ExportOptions(frames, caption=caption))


def test_what_was_taken_down_is_not_exported(tmp_path):
    clips = [Clip("set", name, str(tmp_path / "source.mp4")) for name in ("gone", "there")]
    dataset, out = dataset_of(tmp_path, clips=clips), tmp_path / "out"
    first = prepare(dataset, out, "diffsynth", ExportOptions(5))
    receipt = Receipt(
        when="2026-01-02T03:04:05Z",
        reason="",
        request="0" * 64,
        clips=1,
        samples=1,
        files=(),
        keys=(key_of("source", "set/gone"),),
    )
    write_receipt(dataset, receipt)
    assert [clip.clip.source_key for _, block in first.blocks_left() for clip in block] == ["there"]

    DatasetRecord.load(dataset).model_copy(update={"licences": ()}).save(dataset)  # another record of the same tars
    assert [row["source_key"] for row in export(dataset, out, frames=5)[0]] == ["there"]

    DatasetRecord.load(dataset).model_copy(update={"config_fingerprint": "other"}).save(dataset)
    with pytest.raises(UserError, match=r"taken down from .* on 2026-01-02; delete .*/out, which may still contain"):
        prepare(dataset, out, "diffsynth", ExportOptions(5))


@pytest.mark.parametrize(("stored", "crf"), [({}, 13), ({"video": {"crf": 30, "preset": "medium"}}, 30)])
def test_clips_with_the_crop_of_their_sample_get_the_encoding_of_the_dataset(tmp_path, stored, crf):
    record = DatasetRecord.load(dataset := dataset_of(tmp_path))
    record.model_copy(update={"config": record.config | {"export": stored}}).save(dataset)
    export(dataset, tmp_path / "out", "musubi", 5)
    assert f" crf={crf}.0 ".encode() in next((tmp_path / "out").rglob("*.mp4")).read_bytes()
