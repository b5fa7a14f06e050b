"""Videos and audio files that belong together, by their names or by a list."""

import pyarrow.parquet as pq
import pytest
from pyarrow import csv

from faceloom.builder.sources.listing import list_footage


def listed(tmp_path, names, given=None, columns=()):
    """The audio of each clip, and what is said. The files are empty: none may be opened."""
    folder = tmp_path / "footage"
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()
    told = list_footage(folder / (given or ""), tmp_path / "clips.parquet", columns)
    rows = pq.read_table(tmp_path / "clips.parquet").to_pylist()
    pairs = {row["source_key"]: row["audio_path"] and row["audio_path"].removeprefix(f"{folder}/") for row in rows}
    return pairs, "\n".join(told)


@pytest.mark.parametrize("alone", [False, True])
@pytest.mark.parametrize(
    ("video", "audio"),
    [
        ("談話 part 1 [a-b].f137.mp4", "談話 part 1 [a-b].f140.m4a"),
        ("v1.2.f248.webm", "v1.2.f251-drc.webm"),
        ("a.fhls-1080.mp4", "a.fhls-audio-high-English.mp4"),
        ("a.fdash-12v.mp4", "a.fdash-34a.m4a"),
        ("Take.MOV", "take.WAV"),
        ("talk_video.mp4", "Talk_Audio.m4a"),
        ("talk (video only).mp4", "talk (audio only).opus"),
        ("video1234.mp4", "audio1234.m4a"),
        ("talk.mp4", "talk-audio.flac"),
        ("caf\u00e9.mp4", "cafe\u0301.wav"),
    ],
)
def test_two_files_are_one_source(tmp_path, video, audio, alone):
    pairs, told = listed(tmp_path, [video, audio], video if alone else None)
    assert pairs == {video: audio}
    assert "ignored" not in told


def test_only_files_of_one_name_and_folder_are_paired(tmp_path):
    names = ["a.mp4", "b/a.wav", "a1.wav", "a.final.wav", "._a.wav", "t.f1.mp4", "t.f1.wav", "t.f2.mp4", "t.f2.wav"]
    pairs, _ = listed(tmp_path, names)
    assert pairs == {"a.mp4": None, "t.f1.mp4": "t.f1.wav", "t.f2.mp4": "t.f2.wav"}


def test_what_may_be_a_video_stays_a_clip(tmp_path):
    pairs, _ = listed(tmp_path, ["a.mp4", "a_audio.mp4", "b.f251.webm", "c.f137.mp4", "c.f248.webm"])
    assert pairs.pop("a.mp4") == "a_audio.mp4"
    assert pairs == dict.fromkeys(["a_audio.mp4", "b.f251.webm", "c.f137.mp4", "c.f248.webm"])


def test_two_candidates_are_named_and_not_guessed(tmp_path):
    pairs, told = listed(tmp_path, ["a.mp4", "a.wav", "a.mp3"])
    assert pairs == {"a.mp4": None}
    assert "several audio files could belong to 'a.mp4' ('a.mp3' or 'a.wav'), so none is used" in told


@pytest.mark.parametrize(
    ("heading", "cell", "columns", "audio"),
    [
        ("Audio File", "clean\\a.wav", (), "clean/a.wav"),
        ("ton", "clean/a.wav", ["ton=audio"], "clean/a.wav"),
        ("audio", "clean/a.wav", ["audio=label"], None),
        ("audio", "yes", (), None),
        ("audio", "C:\\a.wav", (), "C:\\a.wav"),
    ],
)
def test_a_list_may_name_the_audio(tmp_path, heading, cell, columns, audio):
    (tmp_path / "footage").mkdir()
    (tmp_path / "footage/list.csv").write_text(f"video,{heading}\na.mp4,{cell}\nb.mp4,\n")
    pairs, _ = listed(tmp_path, ["a.mp4", "b.mp4", "clean/a.wav"], "list.csv", columns)
    assert pairs == {"a.mp4": audio, "b.mp4": None}


def test_only_a_list_insists_on_a_file_and_a_saved_manifest_remembers_that(tmp_path):
    def read_manifest(given):
        listed(tmp_path, ["a.mp4", "a.wav"], given)
        return pq.read_table(tmp_path / "clips.parquet")

    (tmp_path / "footage").mkdir()
    (tmp_path / "footage/list.csv").write_text("video,audio\na.mp4,a.wav\n")
    for given, expected in (None, None), ("list.csv", True):
        manifest = read_manifest(given)
        csv.write_csv(manifest.drop_columns("box"), tmp_path / "footage/saved.csv")
        for rows in manifest, read_manifest("saved.csv"):
            assert rows["prefer_audio_file"].to_pylist() == [expected]
            assert "prefer" not in str(rows["labels"])
