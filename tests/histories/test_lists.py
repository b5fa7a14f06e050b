"""Labels and samples follow the rows of a list."""

import json

import pytest

import faceloom
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.layers import LayerRecord
from faceloom.shards.reader import ShardedDataset
from tests.histories import build_state
from tests.histories.build_state import lasting

HEADINGS, ANNA, BEN = "path,start,caption,licence,person", "0.mp4,0,One.,CC0,anna", "2.mp4,0,Two.,CC0,ben"
BOTH = [(0, "One."), (2, "Two.")]


@pytest.fixture
def listed(studio):
    for take in (0, 2, 4):
        studio.put(take, take)
    update(studio, ANNA, BEN)
    return studio


def update(studio, *rows, name="talks.csv", **options):
    studio.write_list(HEADINGS, *rows, name=name)
    return build_state.update(studio, **options)


@pytest.mark.parametrize("asked", [("--licence", "CC BY"), ("--person", "ada")])
def test_corrections_reach_all_readers_without_the_footage(listed, tmp_path, asked):
    listed.decide("cut", 0)  # this leaves a replaced sample with the old labels
    listed.build()
    tars = DatasetRecord.load(listed.dataset).shards
    (listed.footage / "0.mp4").unlink()
    assert update(listed, "0.mp4,0,New.,CC BY,ada", BEN) == [(0, "New."), (2, "Two.")]
    assert (DatasetRecord.load(listed.dataset).shards, listed.run("verify")[0]) == (tars, 0)
    assert listed.trained("licence", "person_name")[0] == (0, "New.", "CC BY", "talks/ada")
    assert "CC BY" in (listed.dataset / "README.md").read_text()
    *_, key = listed.takes()
    assert listed.run("shards repack", "--out", tmp_path / "packed")[0] == 0
    packed = ShardedDataset(str(tmp_path / "packed"), ["meta.json"])
    assert {packed[at]["meta.json"]["licence"] for at in range(2)} == {"CC0", "CC BY"}
    assert faceloom.open(listed.out).sample(key)["meta.json"]["person_id"] == "ada"
    assert listed.run("takedown", *asked, "--reason", "asked")[0] == 0
    assert listed.stored() == {2}


def test_a_layer_and_a_loader_outlive_a_correction(listed):
    before = DatasetRecord.load(listed.dataset)
    LayerRecord(layer="latents", complete=True, config={}, fingerprint="", base=before.checksum).save(listed.dataset)
    state = faceloom.open(listed.out).loader(["meta.json"], 1).state()
    update(listed, "0.mp4,0,,CC BY,anna", BEN)
    now = DatasetRecord.load(listed.dataset)
    assert (LayerRecord.load(listed.dataset, "latents", now).base, now.licences) == (now.checksum, ("CC BY", "CC0"))
    assert faceloom.open(listed.out).loader(["meta.json"], 1, state=state).state() == state
    assert f"id: {before.checksum[:16]}\nchange 1: labels\n" in listed.run("status")[1]


def test_moved_and_removed_rows_are_named_left_out_and_brought_back(listed, capsys):
    files = lasting(listed.export / "videos")
    assert update(listed, "0.mp4,0.1,One.,CC0,anna", quiet=False) == BOTH[:1]
    told = capsys.readouterr().err
    assert "0.mp4, 2.mp4: a row was removed or its times were changed" in told
    assert "exclude 2 samples no longer in the input list" in told
    assert (update(listed, ANNA, BEN), lasting(listed.export / "videos")) == (BOTH, files)


@pytest.mark.parametrize("name", ["talks.csv", "more.csv"])
def test_a_list_of_only_new_rows_removes_nothing(listed, name):
    for _ in range(2):
        assert update(listed, "4.mp4,0,Four.,CC0,anna", name=name) == [*BOTH, (4, "Four.")]


def test_a_list_stays_the_same_list_when_its_only_file_changes(listed):
    listed.put(0, 1)
    (listed.footage / "2.mp4").unlink()
    assert update(listed, ANNA) == [(1, "One.")]
    assert update(listed, ANNA, BEN) == [(1, "One."), (2, "Two.")]


def test_neither_a_limit_nor_another_list_removes_a_row(listed):
    assert update(listed, ANNA, name="some.csv") == update(listed, ANNA, name="some.csv") == BOTH
    assert update(listed, BEN, ANNA, limit=1) == BOTH


def test_footage_stays_while_its_duplicate_is_listed(listed):
    listed.put("same", 0)
    assert update(listed, ANNA, BEN, "same.mp4,0,,,") == update(listed, BEN, "same.mp4,0,,,") == BOTH
    assert update(listed, BEN) == BOTH[1:]


def test_a_build_that_remembers_no_list_goes_by_its_last_listing(listed):
    (listed.dataset / "sources.parquet").unlink()
    assert update(listed, ANNA) == BOTH[:1]


@pytest.mark.parametrize("by_list", [False, True])
def test_the_licence_of_a_download_may_come_late_and_outlasts_its_file(studio, by_list):
    studio.put(0, 0)
    if by_list:
        studio.write_list("path", "0.mp4")
    studio.build()
    (details := studio.footage / "0.info.json").write_text(
        json.dumps({"license": "CC0", "webpage_url": "https://example.org/0"})
    )
    for _ in range(2):
        studio.build()
        assert studio.trained("licence") == [(0, "plain", "CC0")]
        details.unlink(missing_ok=True)


def test_the_plan_counts_the_difference_and_changes_nothing(listed, run):
    update(listed, ANNA, BEN, "4.mp4,0,,,")
    listed.put(4, 5)
    listed.put(1, 1)
    (listed.footage / "2.mp4").unlink()
    listed.write_list(HEADINGS, "0.mp4,0,New.,CC0,anna", "4.mp4,0,,,", "1.mp4,0,,,")
    before = lasting(listed.out)
    told = "".join(run("build", listed.given, "--out", listed.out, "--plan")[1:])
    assert "1 new, 1 changed, 1 gone" in told
    assert "1 relabelled, 1 no longer listed, 0 listed again" in told
    assert lasting(listed.out) == before
