"""Footage for builds whose runs are recorded and then stopped before they begin."""

import shutil

import pytest

from faceloom.builder import setup as _setup
from faceloom.builder.forecast import plan as _preview
from faceloom.errors import UserError
from tests import fetched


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
