"""A build of the paper's dataset by 12616a47, with what that release chose for it. ``make_paper.py`` made it."""

import shutil
from pathlib import Path

import pytest

from faceloom.curation.ledger import read_ledger
from faceloom.shards.dataset import DatasetRecord, ledger_path, tar_path
from tests import fetched
from tests.archives import unpack
from tests.stored_data.content import done, files, sample
from tests.stored_data.make_builds import FOOTAGE
from tests.stored_data.make_paper import PAPER

FINISHED, BEGUN = Path("paper/dataset"), Path("begun/dataset")


@pytest.fixture(autouse=True)
def _unpacked(tmp_path, monkeypatch):
    unpack(Path(__file__).with_name("12616a47.tar.xz"), tmp_path)
    shutil.copy(fetched.model(FOOTAGE), tmp_path / "man.mp4")
    monkeypatch.chdir(tmp_path)


def test_it_is_intact_and_its_command_changes_no_sample_or_setting(run):
    before = DatasetRecord.load(FINISHED), files(FINISHED, "*.tar")
    assert "every file is intact" in done(run("verify", FINISHED))
    assert "nothing to do" in done(run(*PAPER, "--out", "paper"))
    assert (DatasetRecord.load(FINISHED), files(FINISHED, "*.tar")) == before


@pytest.mark.e2e
def test_an_unfinished_build_ends_with_the_releases_fields_and_settings(run, task_file):
    committed = tar_path(BEGUN, 0).stat().st_mtime_ns
    assert not ledger_path(BEGUN, 1).exists()

    done(run(*PAPER, "--out", "begun"))

    assert tar_path(BEGUN, 0).stat().st_mtime_ns == committed
    done(run("verify", BEGUN))
    record, released = DatasetRecord.load(BEGUN), DatasetRecord.load(FINISHED)
    assert record.complete
    assert (record.config, record.config_fingerprint) == (released.config, released.config_fingerprint)
    assert record.fingerprints == released.fingerprints
    assert {"video.mp4", "flow.npy", "face.jpg", "reference.jpg"} <= sample(BEGUN, "base").keys()
    assert sample(BEGUN, "base").keys() == sample(FINISHED, "base").keys()
    assert [later.blocks for later in record.runs] == [(1, 2)]
    decided = ["clip_id", "outcome", "rule"]
    assert read_ledger(BEGUN, decided) == read_ledger(FINISHED, decided)
