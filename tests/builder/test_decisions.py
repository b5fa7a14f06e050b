"""Decisions follow their footage: into a dataset that grows, into another cut, and to another name."""

import shutil
from dataclasses import replace

import pytest

from faceloom.builder.steps.decisions.steps import describe_drops, mark_dataset_growing, sync_decisions
from faceloom.builder.steps.decisions.trims import make_trims
from faceloom.builder.steps.inventory import record_contents
from faceloom.curation.manifest.clips import Clip
from faceloom.errors import UserError
from faceloom.shards.contents.presence import forget_lost_files
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.decisions import (
    DECISIONS_NAME,
    FaceSpan,
    ReviewDecision,
    lease_for_decisions,
    read_decisions,
    write_decisions,
)
from faceloom.shards.decisions.verdicts import read_verdicts
from faceloom.shards.side_tables.people import PEOPLE_NAME
from faceloom.takedown.findings import Request
from tests.builder.decided_builds import build
from tests.curation.ledgers import decided, write_whole_dataset
from tests.shards.decided import decide, decide_person, dropped_times, saved, undo
from tests.takedown.datasets import files, take


@pytest.fixture
def old(tmp_path):
    return build(tmp_path / "old", "a", "b")


@pytest.fixture
def new(tmp_path):
    return build(tmp_path / "new", "a", "b", start_s=1)


def test_another_cut_inherits_once_and_what_was_undone_there_stays_undone(old, new):
    drop = decide(old, "drop", "a", 8)
    before = files(old)
    assert sync_decisions(new, old) == [f"copied 1 review decision from {old}"]
    assert (dropped_times(new), files(old)) == ([("a", 5), ("a", 9)], before)
    assert "exclude 2 samples dropped in review" in describe_drops(SampleTable(new))[0]
    record_contents(SampleTable(new), exported=False)
    assert "(2 dropped in review)" in (new / "README.md").read_text()
    undone = undo(new, drop)
    with lease_for_decisions(new, "review"):
        assert sync_decisions(new, old) == []
        later = decide(old, "drop", "b", 8)
        with pytest.raises(UserError, match=r"decisions in .* cannot be copied: .* is in use"):
            sync_decisions(new, old)
    sync_decisions(new, old)
    assert [each.id for each in read_decisions(new)] == [drop.id, undone.id, later.id]
    assert dropped_times(new) == [("b", 5), ("b", 9)]


def test_the_later_decision_wins_and_an_undo_follows_its_decision_whatever_the_clocks_say(old, new):
    def caption(root, text, time):
        return decide(root, "caption", "a", text=text).model_copy(update={"time": time})

    first, second, own = caption(old, "first", "2026"), caption(old, "second", "2027"), caption(new, "own", "2028")
    write_decisions(old, [first])
    write_decisions(new, [own])
    sync_decisions(new, old)
    saved(old, wrong_clock := ReviewDecision(action="undo", undoes=first.id, time="1970"))
    saved(old, second)
    sync_decisions(new, old)
    assert read_decisions(new) == [first, wrong_clock, second, own]


def test_nothing_is_inherited_about_what_was_taken_down_since(old, new):
    undo(old, decide(old, "caption", "a", text="secret"))
    stays = decide(old, "drop", "b", 8)
    sync_decisions(new, old)
    take([new], Request(sources=("a",)))
    write_decisions(new, [stays])
    decide(old, "caption", "a", text="a later secret")
    decide_person(old, "name", "bo", "Bo")
    sync_decisions(new, old)
    assert [(each.action, [place.source for place in each.places]) for each in read_decisions(new)] == [
        ("drop", ["b"]),
        ("name", ["b"]),
    ]


def test_a_dropped_person_stays_dropped_in_added_footage_and_without_the_videos_that_stood_for_them(tmp_path):
    old = build(tmp_path / "old", *"abcde")
    decide_person(old, "drop", "bo")
    build(old, *"abcdef")
    assert dropped_times(old) == [(name, 0) for name in "abcdef"]
    new = build(tmp_path / "new", "f", "g")
    sync_decisions(new, old)
    assert dropped_times(new) == [("f", 0), ("g", 0)]
    (new / PEOPLE_NAME).unlink()
    forget_lost_files(new, PEOPLE_NAME)
    assert "--set people.find=true" in describe_drops(SampleTable(new))[1]


def test_decisions_follow_a_renamed_video_into_a_new_build(old, tmp_path):
    decide(old, "drop", "a", 8)
    new = build(tmp_path / "moved", "talks/b", "talks/a")
    sync_decisions(new, old)
    assert dropped_times(new) == [("talks/a", 8)]


@pytest.mark.parametrize("has_catalogue", [False, True])
def test_decisions_follow_a_video_that_was_renamed_within_the_footage(old, has_catalogue):
    if has_catalogue:
        (old / "catalogue").mkdir()
    decide(old, "drop", "a", 8)
    mark_dataset_growing(old)
    build(old, "a", "b", "talks/a")
    with lease_for_decisions(old, "review"), pytest.raises(UserError, match="close the review"):
        sync_decisions(old, None)
    sync_decisions(old, None)
    assert dropped_times(old) == [("a", 8), ("talks/a", 8)]
    assert sync_decisions(old, None) == []


def test_a_sample_without_a_stretch_is_inherited_by_its_time(new, tmp_path):
    whole = Clip("set", "a", "/nowhere/a", t1_s=13)
    further = replace(decided(), clip=replace(whole, t0_s=9), of_clip=whole.clip_id, window=1)
    write_whole_dataset(old := tmp_path / "plain", [[replace(decided(), clip=whole), further]])
    decide(old, "caption", "a", sample=further.clip.clip_id, text="the end")
    sync_decisions(new, old)
    verdicts = read_verdicts(new)
    assert {verdicts.samples["t0_s"][row].as_py(): text for row, text in verdicts.captions.items()} == {9: "the end"}


def test_a_build_without_decisions_gets_no_file(old, new):
    before = files(new)
    assert sync_decisions(new, old) + describe_drops(SampleTable(new)) == []
    assert files(new) == before


def test_a_bad_line_is_refused_before_any_work(old, tmp_path, run):
    (old / DECISIONS_NAME).write_text("drop it\n")
    shutil.copytree(old, tmp_path / "begun/dataset")
    for options in (("--out", tmp_path / "fresh", "--reuse", old), ("--out", tmp_path / "begun")):
        code, _, error = run("build", tmp_path, *options)
        assert (code, "line 1" in " ".join(error.split())) == (2, True)


@pytest.mark.parametrize(("dataset", "source"), [("set", "aa"), ("sett", "a")])
def test_a_cut_of_a_misspelled_source_is_named_until_it_is_undone(old, dataset, source):
    cut = saved(
        old,
        ReviewDecision(action="cut", of="stretch", places=(FaceSpan(dataset=dataset, source=source, t0_s=0, t1_s=4),)),
    )
    (note,) = make_trims(old, None)
    assert f'source "{source}" of dataset "{dataset}"' in note
    undo(old, cut)
    assert make_trims(old, None) == []
