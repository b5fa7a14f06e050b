"""The builds that releases left; that of 70fac04 has no stored analysis. ``make_builds.py`` made them.

Where a test says that content has changed, and it was meant to, see ``test_released.py``.
"""

import json
import shutil
from pathlib import Path

import pytest

from faceloom.curation.ledger import read_ledger
from faceloom.shards.dataset import DatasetRecord, index_path, ledger_path, tar_path
from faceloom.shards.index import read_index
from tests import fetched
from tests.archives import unpack
from tests.shards.decided import decide, dropped
from tests.stored_data.content import assert_same_content, assert_same_export, done, files
from tests.stored_data.make_builds import BUILD, FOOTAGE
from tests.stored_data.make_reviewed import read_prompts

FINISHED, UNFINISHED = Path("finished"), Path("unfinished")
DATASET = FINISHED / "dataset"


@pytest.fixture(
    autouse=True, params=["70fac04", "c807b59b", "ab7da1a0", "86f1cf37", "12616a47", "46e7f854", "01ec0c92", "dd856615"]
)
def _unpacked(request, tmp_path, monkeypatch):
    """Into the working folder, since the manifest names the footage by a relative path."""
    unpack(Path(__file__).with_name(f"{request.param}.tar.xz"), tmp_path)
    shutil.copy(fetched.model(FOOTAGE), tmp_path / "man.mp4")
    monkeypatch.chdir(tmp_path)


def rows(dataset):
    return {row["source_key"]: row for row in read_ledger(dataset).to_pylist()}


def test_a_finished_build_is_intact_and_its_command_only_writes_page_card_inventory_and_sources(run):
    page = FINISHED / "audit.html"
    written = page.stat().st_mtime_ns
    before = files(DATASET) | files(FINISHED, "*.mp4")

    assert "every file is intact" in done(run("verify", DATASET))
    assert "nothing to curate" in done(run(*BUILD, "--out", FINISHED))

    after = files(DATASET) | files(FINISHED, "*.mp4")
    assert {str(name) for name, _ in after.items() ^ before.items()} <= {
        "README.md",
        "inventory.json",
        "sources.parquet",
    }
    assert page.stat().st_mtime_ns > written
    assert "third.mp4" in page.read_text()


@pytest.mark.parametrize("_unpacked", ["70fac04"], indirect=True)
def test_it_keeps_its_prompts_until_it_gets_an_option_for_them(run):
    assert "Captions: 2 with the default text (1 unique)" in done(run(*BUILD, "--out", FINISHED))
    record, videos = DatasetRecord.load(DATASET), files(FINISHED, "*.mp4")

    assert "Captions: 2 generated" in done(run(*BUILD, "--out", FINISHED, "--trigger", "zxq"))

    prompts = [text for part in (0, 1) for text in read_prompts(DATASET, part).values()]
    assert [text.startswith("zxq, A ") and " of a person" in text for text in prompts] == [True, True]
    assert (DatasetRecord.load(DATASET), files(FINISHED, "*.mp4")) == (record, videos)
    done(run("verify", DATASET))


def test_its_ledger_is_queried(run):
    query = "SELECT source_key, outcome, rule FROM ledger ORDER BY 1"

    assert done(run("audit", "sql", DATASET, query, "--csv")).replace('"', "").split()[1:] == [
        "first.mp4,kept,",
        "second.mp4,kept,",
        "third.mp4,rejected,too_short",
    ]


@pytest.mark.parametrize("_unpacked", ["70fac04"], indirect=True)  # test_reviewed.py has the later release
def test_its_samples_can_be_dropped_and_a_build_inherits_that(run):
    old = shutil.copytree(FINISHED, Path("old"))
    decide(old / "dataset", "drop", "second.mp4")

    # Without the options of the export.
    said = done(run(*BUILD[:2], *BUILD[8:], "--out", FINISHED, "--reuse", old))

    assert "copied 1 review decision from" in said
    assert "exclude 1 sample dropped in review" in said
    assert dropped(DATASET) == dropped(old / "dataset") == {rows(DATASET)["second.mp4"]["clip_id"]}
    assert "every file is intact" in done(run("verify", DATASET))


def test_what_if_names_the_clip_that_a_stricter_limit_loses(run):
    less, more = sorted((row["yaw_p95_deg"], row["clip_id"]) for row in rows(DATASET).values() if not row["rule"])

    answer = done(run("what-if", DATASET, "--set", f"motion.max_yaw_deg={(less[0] + more[0]) / 2}", "--json"))

    assert [clip["clip_id"] for clip in json.loads(answer)["moved_clips"]] == [more[1]]


def test_a_person_is_taken_down_from_dataset_and_export(run):
    gone, stays = (rows(DATASET)[name]["clip_id"] for name in ("first.mp4", "second.mp4"))
    shard = tar_path(DATASET, 1).read_bytes()

    done(run("takedown", DATASET, "--person", "first"))

    done(run("verify", DATASET))
    assert sorted(rows(DATASET)) == ["second.mp4", "third.mp4"]
    assert not read_index(index_path(DATASET, 0)).keys
    assert tar_path(DATASET, 1).read_bytes() == shard
    assert [name.stem for name in files(FINISHED / "export", "*.mp4")] == [stays]
    assert [name for name, data in files(FINISHED).items() if gone.encode() in data] == []


@pytest.mark.e2e
def test_an_unfinished_build_ends_as_the_release_ended_it(run, task_file):
    dataset = UNFINISHED / "dataset"
    committed = {path: path.stat().st_mtime_ns for path in (ledger_path(dataset, 0), tar_path(dataset, 0))}
    assert not ledger_path(dataset, 1).exists()

    done(run(*BUILD, "--out", UNFINISHED))

    assert {path: path.stat().st_mtime_ns for path in committed} == committed
    done(run("verify", dataset))
    record, released = DatasetRecord.load(dataset), DatasetRecord.load(DATASET)
    assert record.complete
    assert (record.config, record.config_fingerprint) == (released.config, released.config_fingerprint)
    assert record.fingerprints == released.fingerprints
    assert_same_content(dataset, DATASET, "base")
    decided = ["clip_id", "outcome", "rule"]
    assert read_ledger(dataset, decided) == read_ledger(DATASET, decided)
    has_strength = "expression_strength" in read_ledger(DATASET).column_names  # only since 01ec0c92
    assert ("expression_strength" in read_ledger(dataset).column_names) == has_strength

    assert not (dataset / "clips-in-progress").exists()
    assert_same_export(UNFINISHED / "export", FINISHED / "export")


@pytest.mark.e2e
def test_a_lost_ledger_is_made_again(run, task_file):
    before, clips = {key: row["outcome"] for key, row in rows(DATASET).items()}, files(FINISHED, "*.mp4")
    shutil.rmtree(DATASET / "ledger")
    assert "repaired" in done(run(*BUILD, "--out", FINISHED))
    assert "every file is intact" in done(run("verify", DATASET))
    assert ({key: row["outcome"] for key, row in rows(DATASET).items()}, files(FINISHED, "*.mp4")) == (before, clips)
