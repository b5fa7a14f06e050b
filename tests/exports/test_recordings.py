"""Exports from recordings that are loud, silent, out of sync or joined, also as earlier versions curated them."""

import wave

import cv2
import numpy as np
import pytest

from faceloom.curation.manifest.clips import Clip
from tests.exports.numbered_footage import HEIGHT, WIDTH, dataset_of, decoded, export, number_of, numbered, sampled
from tests.recordings import piece, tone
from tests.videos import clicks, first_click_s


def exported_sound(tmp_path, sound, **more):
    dataset = dataset_of(tmp_path, sound=sound, more={"audio": "kept", **more})
    (row,), _ = export(dataset, tmp_path / "out", "diffsynth:s2v", frames=9)
    if row["outcome"] != "exported":
        return row["message"]
    with wave.open(str(next((tmp_path / "out").rglob("*.wav")))) as reader:
        return np.frombuffer(reader.readframes(10**6), "<i2")[None] / 32767


def test_loud_stereo_keeps_its_level(tmp_path):
    assert exported_sound(tmp_path, 0.9 * tone(1.5).repeat(2, axis=0)).max() == pytest.approx(0.9, abs=0.04)


def test_silence_is_no_sound(tmp_path):
    assert exported_sound(tmp_path, 0 * tone(1.5)) == "has no sound"


@pytest.mark.parametrize("moved_ms", [0, 200, -120])
def test_sound_that_was_moved_to_the_lips_is_exported_there(tmp_path, moved_ms):
    sound = exported_sound(tmp_path, clicks(1.5, [0.65]), audio_moved_ms=moved_ms)
    start_s = 0.4 + 1 / 16  # this trainer's sound begins with the second frame
    assert first_click_s(sound, 16_000) == pytest.approx(0.65 - start_s + moved_ms / 1000, abs=0.005)


def first_exported(tmp_path, sizes, clock_s, start_s, **more):
    """The number of the first frame that is exported of two joined pieces, or why none is. The first fills 1 to 2 s."""
    path = tmp_path / "x.ts"
    one = piece(path, [cv2.resize(numbered(0), sizes[0])] * 25)
    path.write_bytes(one + piece(path, [cv2.resize(numbered(i), sizes[1]) for i in range(125)], clock_s))
    more["pts_s"] = sampled(np.arange(0, 40, 0.04), start_s)
    dataset = dataset_of(tmp_path, np.arange(2), more=more, clips=[Clip("set", "talk", str(path))])
    (row,), _ = export(dataset, tmp_path / "out", frames=5)
    if row["outcome"] != "exported":
        return row["message"]
    return number_of(decoded(tmp_path / f"out/video/{row['clip_id']}.mp4")[1][0])


SIZE = (WIDTH, HEIGHT)


@pytest.mark.parametrize(
    ("clock_s", "start_s", "more"), [(30, 2.4, {"source_joined": True}), (30, 30.4, {}), (1, 2.4, {})]
)
def test_a_sample_behind_a_jump_is_found_by_the_times_of_any_version(tmp_path, clock_s, start_s, more):
    assert first_exported(tmp_path, (SIZE, SIZE), clock_s, start_s, **more) == 10


@pytest.mark.parametrize(
    ("sizes", "expected"),
    [
        (((64, 64), SIZE), 10),
        # Earlier versions resized all frames to the first size.
        ((SIZE, (384, 216)), 10),
        ((SIZE, (144, 108)), "was distorted where its source changes shape; curate it again"),
    ],
)
def test_a_sample_is_cut_at_the_size_that_it_was_curated_at(tmp_path, sizes, expected):
    assert first_exported(tmp_path, sizes, 2, 2.4) == expected
