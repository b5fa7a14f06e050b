"""``evaluate --held-out``: from a dataset to the inputs of ``animate``, and from its results to metrics."""

import json

import cv2
import numpy as np
import pyarrow as pa
import pytest

from faceloom.animation.batch.pairs import read_pairs
from faceloom.errors import UserError
from faceloom.evaluation.held_out.inputs import pair_results
from faceloom.shards.side_tables.people import SCHEMA, write_people
from faceloom.shards.video import decode_video
from tests.shards.decided import decide
from tests.training.datasets import OWN_FRAMES, clip, sample_of, write_base
from tests.videos import write

OTHER = "--set", "held_out_motion=other"


@pytest.fixture
def command(tmp_path):
    write_base(tmp_path / "data", [(True, True)])
    return "evaluate", "--held-out", tmp_path / "data", "--out", tmp_path / "out"


def test_results_are_measured_against_their_samples_even_without_dlib(command, run, tmp_path, task_file, monkeypatch):
    def refuse(_):
        raise UserError("no network")

    assert "next: faceloom animate" in run(*command)[1]
    rows = {row.name: row for row in read_pairs(tmp_path / "out/held-out/pairs.csv", 0)}
    row, frames = rows[clip(1).clip_id], decode_video(sample_of(1)["video.mp4"])
    assert (cv2.imread(str(row.portrait))[..., ::-1] == frames[0]).all()
    assert np.array_equal(decode_video(row.driving.read_bytes()), frames[:OWN_FRAMES])  # without the padding
    assert "has no video of these samples" in run(*command, "--results", tmp_path)[2]
    write(row.pair(tmp_path).out, list(frames[:8]), rate=12)
    written = row.driving.stat().st_mtime_ns
    monkeypatch.setattr("faceloom.evaluation.networks.loader.bring_to_node", refuse)
    told = json.loads(
        run(*command, "--results", tmp_path, "--set", "workers=1", "--set", "shown_videos=0", "--json")[1]
    )
    assert told["metrics"]["truth_mae"]["mean"] < 4
    assert "models fetch dlib-resnet" in told["metrics"]["identity_distance"]["reason"]
    assert [each["video"] for each in told["failed"]] == [clip(0).clip_id]
    assert row.driving.stat().st_mtime_ns == written


def test_a_dropped_sample_leaves_the_inputs(command, run, tmp_path):
    run(*command)
    decide(tmp_path / "data", "drop", "0.mp4")
    run(*command)
    assert {path.stem for path in tmp_path.glob("out/held-out/*")} == {"pairs", clip(1).clip_id}


@pytest.mark.parametrize("name", ["pairs.csv", f"{clip(0).clip_id}.png"])
def test_a_file_of_the_user_is_not_overwritten(command, run, tmp_path, name):
    mine = tmp_path / "out/held-out" / name
    mine.parent.mkdir(parents=True)
    mine.write_text(text := "name,portrait,driving\nme,me.png,talk.mp4\n")
    assert "was not written by this command" in run(*command)[2]
    assert mine.read_text() == text


@pytest.mark.parametrize("most", [1, 4])
def test_portraits_get_the_motion_of_other_people_and_have_no_truth(run, tmp_path, most):
    write_base(tmp_path / "data", [[True] * 4])
    people = dict(zip(sorted(clip(number).clip_id for number in range(4)), "aabb", strict=True))
    face_track = {"part": 0, "dataset": "test", "source_key": "", "lane": 0, "t0_s": 0, "t1_s": 4, "may_be": []}
    face_track |= {"sure": True, "chosen": True}
    face_tracks = [
        face_track | {"lane_id": key, "clip_id": key, "track": key, "person": who} for key, who in people.items()
    ]
    write_people(tmp_path / "data", pa.Table.from_pylist(face_tracks, SCHEMA))
    command = "evaluate", "--held-out", tmp_path / "data", "--out", tmp_path / "out", *OTHER
    _, told, notes = run(*command, "--set", f"held_out_samples={most}")
    assert "motion=relative" in told
    assert not notes
    rows = read_pairs(tmp_path / "out/held-out/pairs.csv", 0)
    assert len({row.driving.read_bytes() for row in rows}) == len({row.portrait.read_bytes() for row in rows}) == most
    assert all(people[row.portrait.stem] != people[row.driving.stem] for row in rows)
    rows[0].pair(tmp_path).out.touch()
    (pair,) = pair_results(tmp_path, tmp_path / "out/held-out", [rows[0].name])
    assert (pair.reference, pair.driving, pair.truth) == (rows[0].portrait, rows[0].driving, None)


def test_unknown_people_get_a_note_and_one_person_is_refused(command, run, tmp_path):
    assert "driven by the same person" in run(*command, *OTHER)[2]
    decide(tmp_path / "data", "drop", "0.mp4")
    assert "no other person can drive" in run(*command, *OTHER)[2]
    run(*command)
    assert {path.stem for path in tmp_path.glob("out/held-out/*")} == {"pairs", clip(1).clip_id}
