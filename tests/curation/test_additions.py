"""Clips that are added to a dataset. Its blocks are committed here by hand; tests/e2e/test_additions.py runs the command."""

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from faceloom.curation.ledger import read_ledger
from faceloom.curation.plan import CurationPlan
from faceloom.errors import UserError
from faceloom.shards.dataset import NEXT_RECORD_NAME, RECORD_NAME, ledger_path
from faceloom.shards.verify import verify
from faceloom.takedown import takedown
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from faceloom.takedown.takedown import reserved
from tests.curation.empty_runs import carry_out, clips, plan, whole, write


def to_do(run: CurationPlan) -> dict[int, str]:
    return {block: "".join(clip.source_key for clip in found) for block, found in run.blocks()}


def test_only_the_clips_that_are_new_are_decided(tmp_path: Path) -> None:
    first = plan(tmp_path, clips("bdf"))
    assert to_do(first) == {0: "bd", 1: "f"}
    carry_out(first)

    grown = plan(tmp_path, clips("abcdefg"))

    assert to_do(grown) == {2: "ac", 3: "eg"}
    summary = grown.record.manifest
    assert (summary.clips, summary.blocks, [summary.block_rows(n) for n in range(4)]) == (7, 4, [2, 1, 2, 2])
    assert grown.record_name == NEXT_RECORD_NAME
    carry_out(grown)
    assert plan(tmp_path, clips("abcdefg")).finished

    assert to_do(plan(tmp_path, clips("abcdefgh"))) == {4: "h"}


def test_an_interrupted_addition_goes_on_with_the_same_blocks(tmp_path: Path) -> None:
    carry_out(plan(tmp_path, clips("ab")))
    whole = plan(tmp_path, clips("abcdefgh"))
    carry_out(whole, [2], end=False)

    resumed = plan(tmp_path, clips("abcdefgh"))

    assert resumed.record == whole.record
    assert to_do(resumed) == {1: "cd", 3: "gh"}


def test_clips_of_a_run_that_was_never_finished_are_decided_with_the_new_ones(tmp_path: Path) -> None:
    carry_out(plan(tmp_path, clips("abcdefgh")), [0, 2], end=False)

    grown = plan(tmp_path, clips("abcdefghi"))

    assert grown.never_written == [1]
    assert to_do(grown) == {3: "cd", 4: "gh", 5: "i"}
    assert [grown.record.manifest.block_rows(block) for block in range(6)] == [2, 0, 2, 2, 2, 1]
    assert grown.record_name == RECORD_NAME  # nobody reads an unfinished dataset


def test_a_manifest_without_news_leaves_the_dataset_alone(tmp_path: Path) -> None:
    carry_out(plan(tmp_path, clips("abc")))
    for fewer in ("ab", "bc"):
        nothing = plan(tmp_path, clips(fewer))
        assert nothing.finished
        assert nothing.record.manifest.clips == 3


def test_a_file_that_was_decided_stays_the_original_of_its_copies(tmp_path: Path) -> None:
    carry_out(plan(tmp_path, clips("b")))
    a, b, c = clips("abc")
    grown = plan(tmp_path, [a, replace(b, duplicate_of="a"), replace(c, duplicate_of="a")])
    assert [(clip.source_key, clip.duplicate_of) for _, found in grown.blocks() for clip in found] == [
        ("a", "b"),
        ("c", "a"),
    ]


def test_a_limit_can_be_raised(tmp_path: Path) -> None:
    carry_out(plan(tmp_path, clips("abcde"), limit=3))
    raised = plan(tmp_path, clips("abcde"), limit=4)
    assert to_do(raised) == {2: "d"}
    carry_out(raised, [], end=False)
    with pytest.raises(UserError, match=r"has or will have 4 videos, but --limit .* 3"):
        plan(tmp_path, clips("abcde"), limit=2)
    assert to_do(plan(tmp_path, clips("abcde"))) == {2: "de"}


def test_the_manifest_of_other_footage_is_refused(tmp_path: Path) -> None:
    carry_out(plan(tmp_path, clips("ab")))
    with pytest.raises(UserError, match=r"has 2 videos, and .*manifest\.parquet lists none of them"):
        plan(tmp_path, clips("xyz"))


def test_a_damaged_record_of_an_addition_is_a_problem_and_no_error(tmp_path: Path) -> None:
    carry_out(plan(tmp_path, clips("ab")))
    out = tmp_path / "dataset"
    (out / NEXT_RECORD_NAME).write_text("{")
    assert [problem.message for problem in verify(out) if problem.file == NEXT_RECORD_NAME] == [
        f"{out / NEXT_RECORD_NAME} is damaged (JSONDecodeError: Expecting property name enclosed in double quotes: line 1 "
        "column 2 (char 1)); delete it and run the same `build` or `curate` command again to rebuild it"
    ]


def take_down(tmp_path: Path, names: str) -> None:
    request = Request(sources=tuple(names))
    with reserved([tmp_path / "dataset"]):
        takedown.take_down(find([tmp_path / "dataset"], request), "")


def test_what_was_taken_down_does_not_come_back(tmp_path: Path) -> None:
    whole(plan(tmp_path, clips("abcde")))
    take_down(tmp_path, "be")
    assert verify(tmp_path / "dataset") == []

    again = plan(tmp_path, clips("abcde"))
    assert again.finished
    assert again.additions is not None
    assert again.additions.num_taken_down == 2

    grown = plan(tmp_path, [*clips("abcdefg"), replace(clips("x")[0], duplicate_of="b")])
    assert to_do(grown) == {3: "fg"}
    whole(grown)
    assert verify(tmp_path / "dataset") == []


@pytest.mark.parametrize(("names", "left"), [("ag", "bcdefh"), ("ab", "cdefgh"), ("h", "abcdefg")])
def test_a_run_that_was_interrupted_goes_on_without_what_was_taken_down(tmp_path: Path, names: str, left: str) -> None:
    """Also without clips that it has not decided yet."""
    half = plan(tmp_path, clips("abcdefgh"))
    carry_out(half, [0, 2], end=False)
    take_down(tmp_path, names)

    for _ in range(2):  # interrupted once more
        resumed = plan(tmp_path, clips("abcdefgh"))
        carry_out(resumed, [min(to_do(resumed))], end=False)
    whole(plan(tmp_path, clips("abcdefgh")))

    assert verify(tmp_path / "dataset") == []
    assert "".join(sorted(read_ledger(half.out)["source_key"].to_pylist())) == left
    assert plan(tmp_path, clips("abcdefgh")).finished


def test_an_addition_goes_on_after_a_takedown(tmp_path: Path) -> None:
    whole(plan(tmp_path, clips("abc")))
    grown = plan(tmp_path, clips("abcdefgh"))
    carry_out(grown, [2], end=False)

    take_down(tmp_path, "ad")

    assert [problem for problem in verify(grown.out) if "part-00002" not in problem.file] == []
    whole(plan(tmp_path, clips("abcdefgh")))
    assert verify(grown.out) == []
    assert "".join(sorted(read_ledger(grown.out)["source_key"].to_pylist())) == "bcefgh"


def test_receipts_that_are_there_first_keep_clips_out_of_a_new_dataset(tmp_path: Path) -> None:
    whole(plan(tmp_path, clips("abcde")))
    take_down(tmp_path, "b")
    (tmp_path / "dataset").rename(tmp_path / "old")
    shutil.copytree(tmp_path / "old/takedowns", tmp_path / "dataset/takedowns")

    new = plan(tmp_path, clips("abcde"))
    assert to_do(new) == {0: "ac", 1: "de"}
    carry_out(new, [1], end=False)
    resumed = plan(tmp_path, clips("abcde"))
    assert to_do(resumed) == {0: "ac"}
    assert resumed.record == new.record


@pytest.mark.parametrize("listed", ["abc", "abcd"])
def test_a_lost_block_of_a_grown_dataset_is_never_written_empty(tmp_path: Path, listed: str) -> None:
    for names in ("ab", "abc"):
        whole(plan(tmp_path, clips(names)))
    ledger_path(tmp_path / "dataset", 0).unlink()
    with pytest.raises(UserError, match=r"part-00000\.parquet is missing"):
        plan(tmp_path, clips(listed))


def test_the_clips_of_a_block_that_a_release_has_emptied_are_decided_again(tmp_path: Path) -> None:
    whole(plan(tmp_path, clips("a")))
    whole(grown := plan(tmp_path, clips("ab")))
    write(grown, 0, [])
    emptied = grown.record.manifest.model_copy(update={"earlier": (0,)})
    grown.record.model_copy(update={"manifest": emptied, "complete": True}).save(grown.out)
    whole(again := plan(tmp_path, clips("ab")))
    assert (to_do(again), verify(again.out)) == ({2: "a"}, [])


@pytest.mark.parametrize("listed", ["ab", "abc"])
def test_a_grown_dataset_keeps_its_blocks_without_its_record(tmp_path: Path, listed: str) -> None:
    for names in ("b", listed):
        whole(plan(tmp_path, clips(names)))
    (tmp_path / "dataset" / RECORD_NAME).unlink()
    whole(again := plan(tmp_path, clips(listed)))
    assert (to_do(again), again.record.manifest.blocks, verify(again.out)) == ({}, 2, [])
