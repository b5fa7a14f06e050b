"""Nobody gets a removed person's voice from the sample of somebody else in the same video."""

import json
import tarfile
from dataclasses import replace

import pytest

import faceloom
from faceloom.errors import UserError
from faceloom.managing.repack import repack
from faceloom.people.step import find_people
from faceloom.takedown.findings import Request
from tests.curation import ledgers
from tests.duplicates.copied_videos import trained_on
from tests.shards.embedded import Seen, embedded_dataset, face, video
from tests.takedown import shared_shots
from tests.takedown.datasets import take
from tests.takedown.doubtful_people import press
from tests.takedown.recognised_people import face_tracks
from tests.takedown.shared_shots import samples


@pytest.fixture(autouse=True)
def audio(monkeypatch):
    """What ``meta.json`` says about the audio of all samples. The entry ``first`` changes that of the first."""
    meta, blank = {"audio": "kept", "source_wh": [100, 100], "crop_xywh": [0, 0, 3, 2]}, ledgers.blank_sample

    def sample(clip):
        made = blank(clip)
        first = meta.pop("first", {})
        made["meta.json"] |= meta | first
        return made

    monkeypatch.setattr(ledgers, "blank_sample", sample)
    return meta


def make(root, **statistics):
    """A call of three people, and a video of the second alone. Returns the four tracks."""
    rows, table = video(
        "call.mp4",
        *(Seen(face(who), lane=face_track) for face_track, who in enumerate(("anna", "bob", "carl"))),
        checksum="1:a",
    )
    rows = [replace(row, statistics={**row.statistics, **statistics}) for row in rows]
    find_people(embedded_dataset(root, (rows, table), video("solo.mp4", Seen(face("bob", 1)), checksum="2:a")))
    return [track for _, track in sorted(face_tracks(root, "track").items())]


def list_tar_ids(root):
    ids = set()
    for path in root.glob("shards/*.tar"):
        with tarfile.open(path) as tar:
            ids.update(name.partition(".")[0] for name in tar.getnames())
    return ids


@pytest.mark.parametrize("option", ["--person", "--track"])
def test_the_others_in_the_video_wait_for_a_review(tmp_path, run, option):
    anna, bob, carl, solo = make(root := tmp_path / "set", speech_share=0.8)
    repack(root, packed := tmp_path / "packed", 9)
    people = face_tracks(root)
    request = option, anna if option == "--track" else people["call.mp4", 0, 0]

    for arguments in (request, request, ()):
        code, told, _ = run("takedown", root, *arguments, "--json")
        doubts = json.loads(told)[0]["doubtful"]
        assert (code, [(doubt["track"], "voice" in doubt["why"]) for doubt in doubts]) == (
            1,
            [(bob, True), (carl, True)],
        )
        assert (trained_on(root), list_tar_ids(packed), samples(root)) == ([solo], {solo}, {bob, carl, solo})

    for track in (bob, carl):
        press(root, "keep", "shot", track)
    assert run("takedown", root, *request)[0] == 0
    repack(root, later := tmp_path / "later", 9)
    assert run("takedown", root, later)[0] == 0
    assert set(trained_on(root)) == list_tar_ids(later) == {bob, carl, solo}

    # That answer was about Anna's voice.
    assert run("takedown", root, option, carl if option == "--track" else people["call.mp4", 0, 2])[0] == 1
    assert trained_on(root) == [solo]


@pytest.mark.parametrize(("stored", "statistics"), [("none", {}), ("kept", {"speech_share": 0.0})])
def test_samples_without_speech_stay_in_training(tmp_path, run, audio, stored, statistics):
    audio["audio"] = stored
    anna, *others = make(root := tmp_path / "set", **statistics)
    assert run("takedown", root, "--track", anna)[0] == 0
    assert set(trained_on(root)) == set(others)


@pytest.mark.parametrize(("stored", "statistics"), [("none", {}), ("kept", {"speech_share": 0.0})])
def test_a_silent_sample_may_have_the_voice_in_its_longer_span(tmp_path, run, audio, stored, statistics):
    audio.update(audio=stored, longer={"pts_s": [0, 6], "crop_xywh": [0, 0, 3, 2]}, first={"audio": "kept"})
    anna, _, _, solo = make(root := tmp_path / "set", **statistics)
    assert (run("takedown", root, "--track", anna)[0], trained_on(root)) == (1, [solo])


def test_a_longer_span_of_a_mute_video_has_no_voice(tmp_path, run, audio):
    audio.update(audio="none", longer={"pts_s": [0, 6], "crop_xywh": [0, 0, 3, 2]})
    anna, *others = make(root := tmp_path / "set")
    assert (run("takedown", root, "--track", anna)[0], set(trained_on(root))) == (0, set(others))


@pytest.mark.parametrize("remedy", ["clean", "restore"])
def test_a_repack_is_refused_while_its_build_withholds_a_voice(tmp_path, run, remedy):
    anna, bob, carl, _ = make(root := tmp_path / "set")
    repack(root, packed := tmp_path / "packed", 9, where=f"clip_id != '{anna}'")
    take([root], Request(tracks=(anna,)))
    with pytest.raises(UserError, match="2 samples that were taken down"):
        faceloom.open(packed).samples()

    if remedy == "clean":
        run("takedown", root, packed)
    else:
        for track in (bob, carl):
            press(root, "keep", "shot", track)
    assert len(faceloom.open(packed)) == (1 if remedy == "clean" else 3)


def test_a_repack_without_its_build_only_withholds_the_samples(tmp_path):
    anna, *others = make(root := tmp_path / "set")
    repack(root, packed := tmp_path / "packed", 9)
    take([packed], Request(tracks=(anna,)))
    assert (trained_on(packed), samples(packed)) == (others[2:], set(others))


def test_it_needs_no_identified_people(tmp_path, run):
    call, other = shared_shots.show("call.mp4"), shared_shots.show("other.mp4", 1)
    root = shared_shots.make(tmp_path / "set", call, other)
    for _ in range(2):
        code, told, _ = run("takedown", root, "--track", call[0].track)
        assert (code, f"--track {call[1].track}: call.mp4, 0:00.0 to 0:08.0, right (the person's voice" in told) == (
            1,
            True,
        )
        assert set(trained_on(root)) == shared_shots.ids(*other)
