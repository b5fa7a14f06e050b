"""A build that is cut again: what it advises, what ``what-if`` foresees, and what ``--reuse`` delivers."""

import csv
import json
import shlex
import shutil

import pytest

import faceloom as package
from tests.e2e.command import BARE, faceloom, kill_at, tree
from tests.e2e.conftest import long_man
from tests.e2e.kept_samples import kept
from tests.e2e.takedown_traces import sets
from tests.stored_data.content import taken_down

pytestmark = pytest.mark.e2e

CHEAP = (
    *("--config", "demo", *BARE, *sets("sample_video.preset=ultrafast", "window.most=100", "video.piece_s=4")),
    *sets("run.face.workers=1", "run.flow.workers=1", "run.block_clips=1"),
    *sets("edits.replays=false"),  # the footage runs forth and back
)
SHORTER = sets("window.frames=36", "motion.max_roll_deg=35")


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    """Two segments of a man who tilts his head further than this build allows. Returns footage, build and what it said."""
    folder = tmp_path_factory.mktemp("reuse")
    (footage := folder / "footage").mkdir()
    long_man(folder, 2).rename(footage / "man.mp4")
    said = faceloom("build", footage, "--out", folder / "old", *CHEAP, *sets("motion.max_roll_deg=14")).stdout
    return footage, folder / "old", said


def test_an_empty_build_says_why_and_what_would_gain_most(old, run):
    footage, build, said = old
    lines = said[said.index("\n\n") :].strip().splitlines()
    assert lines[0].startswith("No samples were made. The main reason: head tilted (roll)")
    at = next(at for at, line in enumerate(lines) if line.startswith("try:"))
    assert lines[at].startswith("try:  motion.max_roll_deg=22 would add about")
    command = shlex.split(lines[at + 1])
    assert command[:7] == ["faceloom", "build", str(footage), "--out", f"{build}-2", "--reuse", str(build)]
    # The command has the settings of the build, but for that one.
    asked = run("settings", "build", *command[7:])[1].splitlines()
    was = run("settings", "build", *CHEAP, *sets("motion.max_roll_deg=22"))[1].splitlines()
    assert [line for line in asked if line not in was and not line.startswith("flow.")] == []

    faceloom(*command[1:])
    assert kept(build.with_name(f"{build.name}-2")) != kept(build) == []


def test_a_second_cut_is_foreseen_survives_a_kill_and_has_the_bytes_of_a_fresh_build(old, run, tmp_path):
    footage, build, _ = old
    before, table = tree(build), tmp_path / "samples.csv"
    answer = json.loads(run("what-if", build / "dataset", *SHORTER, "--json", "--samples", table)[1])

    second = ("build", footage, "--out", tmp_path / "new", *CHEAP, *SHORTER, "--reuse", build)
    kill_at([None], second, tmp_path / "new/dataset", "ledger/*.parquet")
    faceloom(*second)
    # Windows of 36 frames would give other segments than those that were analysed.
    faceloom("build", footage, "--out", tmp_path / "fresh", *CHEAP, *SHORTER, *sets("video.piece_frames=49"))

    assert tree(tmp_path / "new/dataset") == tree(tmp_path / "fresh/dataset")
    assert tree(build) == before
    with table.open() as file:
        assert sorted(row["clip_id"] for row in csv.DictReader(file)) == kept(tmp_path / "new") != []
    assert (answer["time"]["samples_before"], answer["time"]["samples_now"]) == (0, len(kept(tmp_path / "new")))
    assert answer["selection"]["unsure"] == len(kept(tmp_path / "new"))
    assert run("verify", tmp_path / "new/dataset")[0] == 0


def test_what_if_takes_another_trainer_and_does_not_trust_a_damaged_analysis(old, run, tmp_path):
    dataset = shutil.copytree(old[1], tmp_path / "old") / "dataset"
    asked = ("what-if", dataset, "--for", "musubi", "--frames", "49", *sets("motion.max_roll_deg=35"))
    code, out, _ = run(*asked)
    assert (code, out.startswith("samples: 0 (0.0 s) before, 1 (")) == (0, True)
    assert "--for musubi --frames 49" in out.splitlines()[-1]
    out = run(*("auto" if word == "49" else word for word in asked))[1]
    assert ("after: 0 added" in out, "--for musubi --frames auto" in out) == (False, True)

    table = dataset / "analysis/tracks/part-00000.parquet"
    table.write_bytes(table.read_bytes()[:-1] + b"0")
    out = run(*asked)[1]
    assert out.startswith("samples: 0 (0.0 s) before, 0 (")
    assert f"note: {table} is not the file" in out
    assert "was skipped by the analysis" in out


def test_a_changed_source_and_a_damaged_analysis_are_analysed_again(old, tmp_path):
    footage, build = shutil.copytree(old[0], tmp_path / "footage"), shutil.copytree(old[1], tmp_path / "old")
    with (footage / "man.mp4").open("ab") as file:
        file.write(b"\0\0\0\x08free")
    (build / "dataset/analysis/census/part-00000.parquet").unlink()
    again = ("--out", tmp_path / "new", *CHEAP, *sets("character.min_face_px=500"), "--reuse", build)
    said = faceloom("build", footage, *again).stdout
    assert "0 of 2 videos" in said
    assert "analysed 1 video again: the video file has changed" in said
    assert "census/part-00000.parquet is missing" in said


def test_what_was_taken_down_stays_out_and_what_is_no_build_is_refused(old, run, tmp_path):
    footage, build = old[0], shutil.copytree(old[1], tmp_path / "old")
    taken_down(run("takedown", build / "dataset", "--source", "man.mp4"))
    new = tmp_path / "new"
    said = faceloom("build", footage, "--out", new, *CHEAP, *SHORTER, "--reuse", build, exit_code=None)
    assert "taken down" in said.stderr
    assert kept(new) == []

    for reuse, message in ((footage, "no build was found"), (build, "is this build itself")):
        with pytest.raises(package.errors.UserError, match=message):
            package.build(footage, build, reuse=reuse)
