"""``--limit`` and ``--sample`` of a build, up to the run that they lead to. ``tests/e2e/test_build.py`` carries one out."""

import pytest

import faceloom
from faceloom.errors import UserError
from tests.builder.forecast import stopped_runs

footage = stopped_runs.footage
runs = stopped_runs.runs

BARE = {"flow.model": "none", "face.encoder": "none"}
OPTIONS = [f"--set={key}={value}" for key, value in BARE.items()]


def test_a_limit_takes_the_first_videos(footage, runs, run, tmp_path):
    run("build", footage, "--out", tmp_path / "out", "--limit", "2", *OPTIONS)
    with pytest.raises(UserError, match="stopped"):
        faceloom.build(footage, tmp_path / "out", settings=BARE, limit=3, quiet=True)
    dataset = tmp_path / "out/dataset"
    assert runs == [(dataset, ["a.mp4", "b.mp4"]), (dataset, ["a.mp4", "b.mp4", "c.mp4"])]


def test_a_sample_is_decided_aside_and_leaves_nothing(footage, runs, run, tmp_path):
    run("build", footage, "--out", tmp_path / "out", "--plan", "--sample", "2", *OPTIONS)
    with pytest.raises(UserError, match="stopped"):
        faceloom.build(footage, tmp_path / "out", settings=BARE, sample=2, quiet=True)
    (folder, videos), again = runs
    assert (folder.parent, len(videos), again) == (tmp_path / "out/dataset", 2, (folder, videos))
    assert not [path for path in (tmp_path / "out").rglob("*") if path.is_file()]


@pytest.mark.parametrize("asked", [{"limit": 0}, {"sample": 1}, {"limit": 2.5}])
def test_python_refuses_the_numbers_that_the_command_refuses(asked, tmp_path):
    with pytest.raises(UserError, match="an integer of at least"):
        faceloom.build(tmp_path, tmp_path / "out", **asked)
