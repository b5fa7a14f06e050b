"""Held-out people are typical ones, too, and stay held out."""

import shutil

import pytest

from faceloom.managing.repack import repack
from faceloom.shards.side_tables.people import read_people
from faceloom.storage.location import location
from faceloom.takedown.findings import Request
from tests.shards.casts import Role
from tests.splits.casts import make, strangers
from tests.takedown.datasets import take


def split(root, out, share=0.25, seed=0):
    out.parent.mkdir(exist_ok=True)
    made = repack(root, out, 99, seed, hold_out_people=share)
    return *(set(read_people(half)["person"].to_pylist()) for half in (out, made.held_out.path)), " ".join(made.notes)


@pytest.mark.parametrize("remembered_by", ["the dataset", "the split beside"])
def test_sides_outlast_growth_and_takedowns(tmp_path, remembered_by):
    def split_again(name):
        if remembered_by == "the dataset":
            shutil.rmtree(tmp_path / "splits")
        else:  # as after a released version
            (root / "sides.parquet").unlink(missing_ok=True)
        return split(root, tmp_path / "splits" / name)[:2]

    root = make(tmp_path / "set", *strangers(12))
    first_training, first_held, _ = split(root, tmp_path / "splits/first")
    make(root, *strangers(24))
    training, held = split_again("grown")
    assert (training > first_training, held > first_held, len(held)) == (True, True, 6)
    gone = {min(training), *sorted(held)[:2]}
    take([root], Request(persons=tuple(gone)))
    assert split_again("shrunk") == (training - gone, held - gone)
    assert split(root, tmp_path / "splits/other", seed=1)[1] != held - gone


def test_people_in_a_chain_of_lookalikes_are_drawn_and_only_their_neighbours_are_left_out(tmp_path):
    chain = [Role(f"c{number}", may_be=(f"c{(number + 1) % 20}",)) for number in range(20)]
    training, held, notes = split(make(tmp_path / "set", *chain, *strangers(20)), tmp_path / "out", 0.2)
    drawn = [number for number in range(20) if f"c{number}" in held]
    beside = {f"c{(number + step) % 20}" for number in drawn for step in (-1, 1)} - held
    assert (len(held), len(drawn) >= 2) == (8, True)
    assert {role.person for role in chain + strangers(20)} - training - held == beside
    assert f"excluded from both sets: {len(beside)} samples" in notes


def test_an_odd_view_does_not_take_a_main_person_out_of_training(tmp_path):
    views = [Role(f"view{number}", may_be=("main",)) for number in range(8)]
    training, held, _ = split(make(tmp_path / "set", Role("main", samples=4), *views, *strangers(3)), tmp_path / "out")
    assert ("main" in training, held) == (True, {"p0", "p1", "p2"})


def test_whoever_may_have_been_trained_on_is_not_held_out(tmp_path):
    root = make(tmp_path / "set", *strangers(8))
    training, (merged, staying), _ = split(root, tmp_path / "first")
    old = [Role(min(training)) if role.person == merged else role for role in strangers(8)]
    make(root, *old, *(Role(f"like {each}", may_be=(each,)) for each in training))
    _, held, notes = split(root, tmp_path / "second")
    assert (held, "1 person was on both sides" in notes) == ({staying}, True)
    take([root], Request(persons=(staying,)))
    assert "warning: the earlier split would leave one side empty" in split(root, tmp_path / "third")[2]


def test_a_dataset_that_cannot_be_written_is_split_all_the_same(tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError

    monkeypatch.setattr("faceloom.shards.side_tables.sides.write_table", refuse)
    assert "the same parent folder" in split(make(tmp_path / "set", *strangers(4)), tmp_path / "out")[2]


def test_sides_are_stored_and_found_in_a_bucket(tmp_path, s3):
    root = location(s3.put_folder(make(tmp_path / "set", *strangers(4)), "sides/set"))
    first = repack(root, root.with_name("first"), 9, hold_out_people=0.25)
    (root / "sides.parquet").unlink()
    gone = read_people(root.with_name("first"))["person"][0]
    second = repack(root, root.with_name("second"), 9, where=f"person != '{gone}'", hold_out_people=0.25)
    assert read_people(first.held_out.path)["person"] == read_people(second.held_out.path)["person"]
