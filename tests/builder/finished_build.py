"""A finished build of an earlier release, on which a build can be repeated without a cluster."""

import shutil
from pathlib import Path

import pytest

from tests import fetched
from tests.archives import unpack
from tests.stored_data.make_builds import FOOTAGE
from tests.stored_data.make_reviewed import REVIEWED

REPEATED = "note: --set run.block_clips was passed 2 times; only the last value is used\n"


@pytest.fixture
def build(run, tmp_path, monkeypatch):
    unpack(Path(__file__).parents[1] / "stored_data/c807b59b.tar.xz", tmp_path)
    shutil.copy(fetched.model(FOOTAGE), tmp_path / "man.mp4")
    monkeypatch.chdir(tmp_path)
    Path("reviewed/audit.html").unlink(missing_ok=True)
    return lambda *more: run(*REVIEWED, "--out", "reviewed", *more)
