"""Exports of 12616a47 with a clip that is set aside, licences and the small size. ``make_set_aside.py`` made them."""

import json
import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from faceloom.curation.ledger import SCHEMA
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import read_decisions
from tests import fetched
from tests.archives import unpack
from tests.shards.decided import dropped, undo
from tests.stored_data.content import done, files, taken_down
from tests.stored_data.make_builds import FOOTAGE
from tests.stored_data.make_set_aside import EXPORTS, read_shards, read_states

DATASET = Path("small/dataset")


@pytest.fixture(autouse=True)
def answers(tmp_path, monkeypatch):
    """Unpacks the exports, and gives what the release read from them."""
    unpack(Path(__file__).with_name("12616a47.tar.xz"), tmp_path)
    shutil.copy(fetched.model(FOOTAGE), tmp_path / "man.mp4")
    monkeypatch.chdir(tmp_path)
    return json.loads(Path("answers.json").read_text())


def test_their_commands_change_no_clip_state_or_option(run, answers):
    before = files(Path(), "*.mp4") | files(Path(), "*.tar")

    for command in EXPORTS.values():
        done(run(*command))

    assert files(Path(), "*.mp4") | files(Path(), "*.tar") == before
    assert [read_states(export)["second.mp4"] for export in EXPORTS] == ["set aside", "set aside", "dropped"]
    assert read_shards() == answers["reviewed"]
    record = json.loads(Path("small/export/export.json").read_text())
    assert (record["line_thickness"], record["crops"]["small_size"]) == (1, [480, 480])
    assert json.loads(Path("clips/export.json").read_text())["licences"]


def test_the_ledger_describes_its_columns_in_the_same_words():
    """They are stored in each fragment, so other words would give a begun build another checksum."""
    stored = pq.read_schema(DATASET / "ledger/part-00000.parquet")
    newer_columns = ("expression_strength", "turns", "prefer_audio_file", "audio_replaced", "audio_moved_ms")
    written = [(each.name, each.metadata) for each in SCHEMA if each.name not in newer_columns]
    assert written == [(each.name, each.metadata) for each in stored][: len(written)]


def test_a_clip_that_is_set_aside_comes_back_as_it_was(run, answers):
    aside = files(Path("small/export/dropped"), "*.mp4")
    (loose,) = files(Path("clips/dropped"), "*.mp4").values()
    undo(DATASET, next(each for each in read_decisions(DATASET) if each.action == "drop"))

    for export in "small/export", "clips":
        done(run(*EXPORTS[export]))
        assert read_states(export)["second.mp4"] == "exported"
        assert not files(Path(export, "dropped"))

    assert aside
    assert aside.items() <= files(Path("small/export"), "*.mp4").items()
    assert any(loose in tar for tar in files(Path("clips"), "*.tar").values())
    assert read_shards() == answers["whole"]


def test_a_takedown_reaches_the_clip_that_is_set_aside(run):
    (gone,) = dropped(DATASET)

    def list_holders():
        found = ((export, bytes(name) + data) for export in EXPORTS for name, data in files(Path(export)).items())
        return {export for export, data in found if gone.encode() in data}

    assert list_holders() == EXPORTS.keys()
    taken_down(run("takedown", "small", "--everywhere", "--person", "second"))
    assert not list_holders()


def test_a_repack_hands_on_the_spot_check_that_it_inherited(run):
    (sentences,) = DatasetRecord.load(Path("repack")).config["repacked_from"]["spot_checks"]
    done(run("shards", "repack", "repack", "--out", "again"))
    assert [each for each in sentences if each not in Path("again/README.md").read_text()] == []
