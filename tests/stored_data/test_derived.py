"""A build of 86f1cf37 with a history, controls, vectors, a spot check and derivatives. ``make_derived.py`` made it."""

import json
import shutil
from pathlib import Path

import pytest

import faceloom
from tests.archives import unpack
from tests.histories.studio import measure_here
from tests.stored_data.content import assert_same_export, done, files, taken_down
from tests.stored_data.make_derived import DATASETS, DERIVED, SHARDS, SPLIT, mark_next, read_derived, search


@pytest.fixture(autouse=True)
def answers(tmp_path, monkeypatch):
    """Unpacks the builds, and gives what the release read from them."""
    unpack(Path(__file__).with_name("86f1cf37.tar.xz"), tmp_path)
    monkeypatch.chdir(tmp_path)
    # The record of the vectors names its model by the absolute path that the archive was made in.
    for name in ("cached", "fetch"):
        monkeypatch.setattr(f"faceloom.weights.hub.{name}", lambda model, **_: tmp_path / Path(model).name)
    measure_here(monkeypatch)
    return json.loads(Path("answers.json").read_text())


def list_sources(folder):
    return set(faceloom.open(folder).samples(["source_key"])["source_key"].to_pylist())


@pytest.mark.parametrize("name", DATASETS)
def test_it_is_read_as_the_release_read_it(answers, name):
    assert read_derived(Path(name)) == answers[name]


def test_its_vectors_give_the_same_matches(answers):
    kept = faceloom.open("derived").samples(["source_key", "search_hat"]).to_pydict().values()
    for found in search("derived"), dict(zip(*kept, strict=True)):
        assert found == pytest.approx(answers["search"], abs=1e-3)


def test_it_is_intact_and_its_commands_change_no_clip(run):
    before = files(Path(), "*.mp4") | files(Path(), "*.tar")
    assert "every file is intact" in done(run("verify", "derived"))
    assert "nothing to curate" in done(run(*DERIVED, "--out", "derived"))
    done(run(*SHARDS, "--out", "clips"))
    assert files(Path(), "*.mp4") | files(Path(), "*.tar") == before


def test_people_keep_their_sides_without_the_earlier_split(run):
    before = {name: list_sources(name) for name in ("split", "split-held-out")}
    for name in before:
        shutil.rmtree(name)
    done(run("copies", "derived"))
    done(run(*SPLIT, "--out", "later/split"))
    assert {name: list_sources(f"later/{name}") - {"third.mp4"} for name in before} == before


def test_a_takedown_finds_its_derivatives(run, answers):
    (gone,) = (row["clip_id"] for row in answers["split"]["ledger"] if row["outcome"] == "kept")

    def list_holders():
        found = files(Path(), "*.mp4") | files(Path(), "*.tar")
        return {name.parts[0] for name, data in found.items() if gone.encode() in bytes(name) + data}

    before = list_holders()
    taken_down(run("takedown", "derived", "--everywhere", "--source", *list_sources("split")))
    assert before - list_holders() == {"derived", "clips", "split"}


def test_an_unfinished_export_gets_the_releases_tars(run):
    assert not files(Path("packing/shards"), "*.tar")
    done(run(*SHARDS, "--out", "packing"))
    assert files(Path("packing"), "*.tar") == files(Path("clips"), "*.tar")
    assert [clip["control"].shape for clip in faceloom.open("packing").torch(["control"])] == [(17, 256, 320, 3)] * 3


@pytest.mark.e2e
def test_unfinished_growth_and_its_spot_check_end_as_the_release_ended_them(run, answers, task_file):
    dataset = Path("growing/dataset")

    done(run(*DERIVED, "--out", "growing"))
    while not mark_next(dataset, "fit"):
        pass

    assert "every file is intact" in done(run("verify", "growing"))
    # Digests depend on the processor, and the copy has no export as shards.
    others = {"digests": None, "derivatives": None}
    assert read_derived(dataset) | others == answers["derived/dataset"] | others
    assert search("growing") == pytest.approx(answers["search"], abs=0.1)
    assert_same_export(Path("growing/export"), Path("derived/export"))
