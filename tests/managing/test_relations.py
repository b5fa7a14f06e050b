"""What ``faceloom copies`` finds in datasets joins their ledgers, and splits them so that nobody is on both sides."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from faceloom.audit.sql import ask
from faceloom.errors import UserError
from faceloom.managing.relations import relate
from faceloom.managing.repack import repack
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.plan import permutation
from faceloom.shards.side_tables.signatures import Signature, write_signatures
from faceloom.shards.verify import verify
from faceloom.splits.held_out_groups import HELD_OUT_SIDE, draw_sides
from tests.curation.ledgers import decided, write_whole_dataset
from tests.managing.signed_datasets import dataset, person
from tests.shards.footage import clip, copy

Run = Callable[..., tuple[int, str, str]]


@pytest.fixture(scope="module")
def two(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """0 is copied as 1, smaller, and as 10 in the other dataset, larger. 2 and 12 show one person, 3 and 13 nobody else."""
    random = np.random.default_rng(0)
    footage = clip(random, person=person(1, 0, 0, 0))
    first = {
        0: footage,
        1: copy(random, footage, mirrored=True),
        2: clip(random, person=person(0, 1, 0, 0)),
        3: clip(random, person=person(0, 0, 1, 0)),
    }
    second = {
        10: copy(random, footage, 1),
        12: clip(random, person=person(0, 1, 0.3, 0)),
        13: clip(random, person=person(0, 0, 0, 1)),
    }
    root = tmp_path_factory.mktemp("two")
    one, other = dataset(root / "one", first, {1: 100}), dataset(root / "other", second, {10: 600})
    found = relate([one, other])
    assert (found.clips, found.unsigned, found.copies, found.recognised) == (7, 0, 2, 7)
    assert (found.groups, found.largest) == (4, 3)
    return one, other


QUERY = "SELECT source_key, copy_of, person_group FROM ledger ORDER BY source_key"


def test_the_ledger_says_which_clip_is_the_best_copy_and_who_may_be_the_same(two: tuple[Path, Path]) -> None:
    one, other = ({key: rest for key, *rest in ask(root, QUERY).rows} for root in two)
    best = decided(10).clip.clip_id
    assert [one[f"{n}.mp4"][0] for n in range(4)] == [best, best, None, None]
    assert [other[f"{n}.mp4"][0] for n in (10, 12, 13)] == [None, None, None]
    groups = {name: group for rows in (one, other) for name, (_, group) in rows.items()}
    assert groups["0.mp4"] == groups["1.mp4"] == groups["10.mp4"]
    assert groups["2.mp4"] == groups["12.mp4"]
    assert len(set(groups.values())) == 4


def test_nothing_but_one_file_is_added_and_the_dataset_still_verifies(two: tuple[Path, Path]) -> None:
    assert [verify(root) for root in two] == [[], []]


def test_one_of_each_copy_is_kept_where_that_is_asked_for(two: tuple[Path, Path], tmp_path: Path) -> None:
    repack(two[0], tmp_path / "new", 9, where="copy_of IS NULL")
    assert ask(tmp_path / "new", "SELECT source_key FROM ledger ORDER BY 1").rows == (("2.mp4",), ("3.mp4",))
    # What is known of the clips themselves comes along, but copies have to be looked for among those that are left.
    assert ask(tmp_path / "new", "SELECT count(copy_of) FROM ledger").rows == ((0,),)
    assert relate([tmp_path / "new"]).unsigned == 0


def test_people_are_held_out_with_their_copies(two: tuple[Path, Path], tmp_path: Path) -> None:
    made = repack(two[0], tmp_path / "new", 9, shuffle=1, hold_out_people=0.5)
    assert made.held_out is not None
    assert made.held_out.path == tmp_path / "new-held-out"
    assert made.samples == made.held_out.samples == 2
    assert verify(tmp_path / "new") == verify(made.held_out.path) == []
    sides = [
        {key for (key,) in ask(root, "SELECT source_key FROM ledger").rows}
        for root in (made.held_out.path, tmp_path / "new")
    ]
    assert sorted(sides, key=sorted) == [{"0.mp4", "1.mp4"}, {"2.mp4", "3.mp4"}]


def test_what_nobody_has_looked_for_is_not_taken_for_nothing(tmp_path: Path, run: Run) -> None:
    root = dataset(tmp_path / "set", {0: clip(np.random.default_rng(0)), 1: clip(np.random.default_rng(1))})
    assert ask(root, "SELECT copy_of, person_group FROM ledger").rows == ((None, None),) * 2
    for column in ("copy_of", "person_group"):
        with pytest.raises(UserError, match=f"{column} is null until duplicates .*; run: faceloom copies"):
            repack(root, tmp_path / "all", 9, where=f"{column} IS NULL")
    conditions = ("copy_of IS NULL", "NOT with_copies(source_key = '0.mp4')")
    with pytest.raises(UserError, match=r"with_copies finds nothing until .*; run: faceloom copies"):
        repack(root, tmp_path / "all", 9, where=conditions[1])
    with pytest.raises(UserError, match=r"not been searched .*; run: faceloom copies"):
        repack(root, tmp_path / "new", 9, hold_out_people=0.5)
    code, told, error = run("copies", root)
    assert (code, "2 face tracks: 0 are duplicates" in told, "2 faces were not compared" in error) == (0, True, True)
    assert [repack(root, tmp_path / str(at), 9, where=where).samples for at, where in enumerate(conditions)] == [2, 1]
    DatasetRecord.load(root).model_copy(update={"licences": ("another",)}).save(root)
    with pytest.raises(UserError, match=r"has changed since .*duplicates"):
        repack(root, tmp_path / "new", 9, hold_out_people=0.5)
    with pytest.raises(UserError, match=r"has changed since .*duplicates"):
        repack(root, tmp_path / "new", 9, where="copy_of IS NULL")


def test_clips_of_an_earlier_release_are_grouped_by_source_and_name(tmp_path: Path) -> None:
    root = tmp_path / "old"
    write_whole_dataset(root, [[decided(0), decided(1)]])
    assert not (root / "signatures").exists()
    found = relate([root])
    assert (found.clips, found.unsigned, found.groups) == (2, 2, 2)
    # At first, signatures had one look for three motions.
    made = clip(np.random.default_rng(0))
    write_signatures(root, 0, [(decided(0).clip.clip_id, Signature(made.faces[::3], made.motion))])
    assert relate([root]).unsigned == 2


def test_about_the_share_is_held_out_in_whole_groups() -> None:
    def hold_out(sizes: list[int], seed: int) -> list[int]:
        order = permutation(len(sizes), "hold out", seed)
        sides = draw_sides(np.array(sizes), np.zeros((0, 2), np.int64), order, 0.02)
        return np.flatnonzero(sides == HELD_OUT_SIDE).tolist()

    sizes = [10] * 100 + [500]
    assert [sizes[group] for group in hold_out(sizes, 0)] == [10] * 3
    assert hold_out(sizes, 1) != hold_out(sizes, 0)
    # Of few people, one is held out, whatever the share.
    assert hold_out([2, 1], 0) == [1]
