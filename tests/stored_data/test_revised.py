"""A build of ab7da1a0 with a catalogue, stills, a replaced video and a reviewer's cut. ``make_revised.py`` made it."""

import json
import shutil
from pathlib import Path

import pytest

import faceloom
from faceloom.audit.prediction.query import can_reselect
from faceloom.errors import UserError
from faceloom.exports.updates.retrimmed import find_exported_twins
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import read_decisions
from tests import fetched, videos
from tests.archives import unpack
from tests.shards.decided import undo
from tests.stored_data.content import done, files, taken_down
from tests.stored_data.make_builds import FOOTAGE
from tests.stored_data.make_revised import BUILDS, LISTED, REVISED, list_footage, read_all_answers

BUILT, DATASET = Path("revised"), Path("revised/dataset")


@pytest.fixture(autouse=True)
def answers(tmp_path, monkeypatch):
    """Unpacks the builds, and gives what the release read from each."""
    unpack(Path(__file__).with_name("ab7da1a0.tar.xz"), tmp_path)
    monkeypatch.chdir(tmp_path)
    return json.loads(Path("answers.json").read_text())


def list_exported():
    return files(BUILT / "export/videos") | files(BUILT / "export/images")


def list_samples(build):
    rows = faceloom.open(build).samples(["source_key", "clip_id", "review_cut", "person"]).to_pylist()
    twins = find_exported_twins(build / "dataset", build / "export")  # an undone cut gets its old file back
    exported = sorted(path.stem for path in build.glob("export/videos/*.mp4"))
    assert exported == sorted(twins.get(row["clip_id"], row)["clip_id"] for row in rows)
    return {row.pop("source_key"): row for row in rows}


@pytest.mark.parametrize("name", BUILDS)
def test_it_is_read_as_the_release_read_it_with_and_without_its_catalogue(answers, name):
    dataset = Path(name, "dataset")
    assert Catalogue(dataset).list_stored_blocks(LEDGER_CATALOGUE_TABLE)
    assert read_all_answers(dataset) == answers[name]
    shutil.rmtree(dataset / "catalogue")
    assert read_all_answers(dataset) == answers[name]


def test_it_is_intact_and_its_command_changes_no_data(run):
    before, exported = files(DATASET), list_exported()

    assert "every file is intact" in done(run("verify", BUILT))
    assert "nothing to curate" in done(run(*REVISED, "--out", BUILT))

    changed = {name.parts[0] for name, _ in files(DATASET).items() ^ before.items() if name.name != ".huggingface.yaml"}
    assert changed <= {"README.md", "catalogue", "sources.parquet"}
    assert list_exported() == exported


def test_no_prediction_uses_its_former_analysis():
    assert not can_reselect(DATASET)


def test_its_inventory_notices_lost_decisions():
    (DATASET / "decisions.jsonl").unlink()
    with pytest.raises(UserError, match=r"decisions\.jsonl is missing"):
        faceloom.open(BUILT).count()


@pytest.mark.e2e
@pytest.mark.parametrize(("name", "ended"), [("replacing", "cutting"), ("cutting", "revised")])
def test_an_unfinished_revision_ends_as_the_release_ended_it(run, answers, task_file, name, ended):
    dataset = Path(name, "dataset")
    committed = files(dataset / "ledger")

    done(run(*REVISED, "--out", name))

    assert "every file is intact" in done(run("verify", name))
    assert files(dataset / "ledger").items() > committed.items()
    assert not (dataset / "clips-in-progress").exists()
    assert DatasetRecord.load(dataset).revisions == DatasetRecord.load(Path(ended, "dataset")).revisions
    # Today's algorithms make the new sample, so its bytes, its person and what follows from them may differ.
    found, released = read_all_answers(dataset), answers[ended]
    assert [row | {"person": None} for row in found["ledger"]] == [row | {"person": None} for row in released["ledger"]]
    assert [found[key] for key in ("plain", "training", "unpacked")] == [
        released[key] for key in ("plain", "training", "unpacked")
    ]
    assert files(Path(name, "export"), "*.mp4").keys() == files(Path(ended, "export"), "*.mp4").keys()


@pytest.mark.e2e
def test_it_grows_by_a_video_and_its_cut_is_undone(run, task_file):
    before, shards, stills = list_samples(BUILT), files(DATASET, "*.tar"), files(BUILT / "export/images")
    videos.write(Path("new.mp4"), list(fetched.frames(FOOTAGE)[80::-1][:40]), rate=30)
    list_footage(*LISTED, "new.mp4")
    undo(DATASET, *read_decisions(DATASET))

    assert "undid 1 cut" in done(run(*REVISED, "--out", BUILT))

    assert "every file is intact" in done(run("verify", BUILT))
    after = list_samples(BUILT)
    assert after["replaced.mp4"] == before["replaced.mp4"]
    assert after["new.mp4"]["person"] == before["cut.mp4"]["person"]
    assert (bool(before["cut.mp4"]["review_cut"]), after["cut.mp4"]["review_cut"]) == (True, None)
    assert files(DATASET, "*.tar").items() > shards.items()
    assert files(BUILT / "export/images") == stills != {}
    assert Catalogue(DATASET).list_stored_blocks(LEDGER_CATALOGUE_TABLE) == set(range(5))


def test_a_takedown_reaches_replaced_samples_cuts_and_stills(run, answers):
    rows = [*answers["revised"]["ledger"], *answers["revised"]["stills"]]
    gone = [row.get("clip_id") or row["still_id"] for row in rows if row["source_key"] == "cut.mp4"]

    taken_down(run("takedown", BUILT, "--source", "cut.mp4"))

    done(run("verify", BUILT))
    assert [*list_samples(BUILT)] == ["replaced.mp4"]
    assert not read_decisions(DATASET)
    assert "cut.mp4" not in json.dumps(read_all_answers(DATASET))
    holders = {name for name, data in files(BUILT).items() for each in gone if each.encode() in bytes(name) + data}
    assert holders <= {Path("dataset/dataset.json")}  # a revision keeps the ids of the clips that got it


@pytest.mark.e2e
def test_its_lost_blocks_are_repaired_with_their_cut(run, task_file):
    before = {key: (row["review_cut"], row["person"]) for key, row in list_samples(BUILT).items()}
    shutil.rmtree(DATASET / "shards")
    assert "repaired" in done(run(*REVISED, "--out", BUILT))
    assert "every file is intact" in done(run("verify", BUILT))
    assert {key: (row["review_cut"], row["person"]) for key, row in list_samples(BUILT).items()} == before
