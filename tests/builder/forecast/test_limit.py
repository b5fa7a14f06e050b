"""``--limit`` and ``--sample`` of a build, up to the run that they lead to. ``tests/e2e/test_build.py`` carries one out."""

import shutil

import pytest

import faceloom
from faceloom.builder import setup as _setup
from faceloom.builder.forecast import plan as _preview
from faceloom.errors import UserError
from tests import fetched

BARE = {"flow.model": "none", "face.encoder": "none"}
OPTIONS = [f"--set={key}={value}" for key, value in BARE.items()]


@pytest.fixture
def footage(tmp_path):
    (tmp_path / "footage").mkdir()
    for name in "abcd":  # the bytes differ, so that none is a copy
        copy = shutil.copy(fetched.model("demo/man.mp4"), tmp_path / f"footage/{name}.mp4")
        copy.write_bytes(copy.read_bytes() + b"\0\0\0\x09free" + name.encode())
    return tmp_path / "footage"


@pytest.fixture
def runs(monkeypatch):
    """The output folder and the videos of each run, which is stopped before it begins."""
    seen = []

    def runner(plan, *_):
        assert plan.config.character.each
        seen.append((plan.out, [clip.source_key for _, clips in plan.blocks() for clip in clips]))
        raise UserError("stopped")

    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    monkeypatch.setattr(_setup, "connect", lambda *_: None)
    monkeypatch.setattr("faceloom.curation.run.Runner", runner)
    monkeypatch.setattr(_preview, "Runner", runner)
    return seen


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
