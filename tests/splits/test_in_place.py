"""Splits without a copy, and splits of one person."""

import pytest

from faceloom.errors import UserError
from faceloom.managing.repack import repack
from faceloom.splits.in_place import split_in_place
from tests.shards.casts import Role, cast, scene
from tests.shards.decided import decide
from tests.splits.casts import make, read, show, sign, skip_held_out, strangers


def split(root, share, column="source_key"):
    made = split_in_place(root, root.with_name("run"), share)
    made.split.store(root)
    return show(root, made.data, column), show(root, made.held_out, column), " ".join(made.notes)


def film(root, *samples):
    return cast(root, *(scene(f"{at}.mp4", Role("a", samples=count)) for at, count in enumerate(samples)))


@pytest.mark.parametrize(
    "roles", [strangers(12), [Role("a")] * 12, [Role("a", samples=9)]], ids=["many", "one", "video"]
)
def test_the_sides_are_those_of_a_repack(tmp_path, roles):
    decide(root := make(tmp_path / "set", *roles), "drop", "0.mp4")
    made = split_in_place(root, tmp_path / "run", 0.25)
    repack(root, tmp_path / "new", 99, 0, hold_out_people=0.25, scope="training")
    assert read(root, made.data) == read(tmp_path / "new")
    assert read(root, made.held_out) == read(tmp_path / "new-held-out")


def test_sources_of_one_person_go_with_their_copies_and_keep_their_side(tmp_path):
    _, held, note = split(root := sign(film(tmp_path / "set", 1, 1, 1, 1), [0, 1, 0, 1]), 0.25)
    assert held in ({"0.mp4", "2.mp4"}, {"1.mp4", "3.mp4"})
    assert "whole videos are held out" in note
    assert split(film(root, *[1] * 8), 0.25)[1] == held


@pytest.mark.parametrize(("samples", "training", "held"), [(10, {0, 4, 8, 12, 16}, {32, 36}), (3, {0}, {8})])
def test_the_end_of_the_only_video_is_held_out_beyond_a_gap(tmp_path, samples, training, held):
    *sides, note = split(root := film(tmp_path / "set", samples), 0.2, "t0_s")
    assert (sides, "lighting" in note) == ([training, held], True)
    *sides, note = split(film(root, samples, 1), 0.2, "t0_s")
    assert (sides[1], "warning" in note) == (held, False)


def test_a_copy_of_a_held_out_stretch_is_not_trained_on(tmp_path):
    assert split(sign(film(tmp_path / "set", 4, 2), [0, 0]), 0.2)[:2] == ({"0.mp4"}, {"0.mp4"})


def test_neighbours_are_not_split(tmp_path):
    with pytest.raises(UserError, match="too little footage"):
        split(film(tmp_path / "set", 2), 0.5)


def test_the_one_person_stays_in_training_when_others_come(tmp_path):
    split(root := film(tmp_path / "set", 3), 0.1)
    cast(root, scene("0.mp4", Role("a", samples=3)), scene("1.mp4", Role("b", samples=4)))
    assert split(root, 0.1)[1] == {"1.mp4"}


def test_further_datasets_lose_held_out_people_and_copies(tmp_path, monkeypatch):
    root = sign(cast(tmp_path / "set", scene("a", Role("a")), scene("b", Role("b", samples=3))), [0, 1])
    people = {"copy": "x", "again": "a", "a": "y", "trained": "b"}
    other = sign(cast(tmp_path / "other", *(scene(name, Role(who)) for name, who in people.items())), [0, 2, 3, 4])
    monkeypatch.setattr("faceloom.splits.overlap.find_lookalike_tracks", lambda *_: set())  # No two faces are alike.
    assert show(other, skip_held_out([root, other], 0.25)) == {"trained"}
