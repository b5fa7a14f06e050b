"""Reviewers name, merge and split people."""

import json
import shutil
import threading

import pytest

from faceloom.audit.sql import ask
from faceloom.curation.ledger import read_ledger
from faceloom.errors import UserError
from faceloom.managing.repack import repack
from faceloom.people import lease
from faceloom.people.names import validate_person_name
from faceloom.people.step import find_people
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import DECISIONS_NAME, lease_for_decisions
from faceloom.shards.query.running_composition import RunningComposition
from faceloom.shards.query.scratch_sql import open_scratch_database
from faceloom.shards.side_tables.analysis import table_path
from faceloom.shards.side_tables.people import PEOPLE_NAME, read_people
from faceloom.shards.verify import verify
from tests.people.embeddings import at, singles
from tests.shards.embedded import Seen, embedded_dataset, face, video
from tests.shards.reviewers import Reviewer

SHOW = video("show", *(Seen(face("anna", view), 6 * view) for view in range(7)), Seen(face("cleo"), 36, lane=1))
VIDEOS = SHOW, video("anna", Seen(face("anna", 9)), person_id="anna"), video("ben", Seen(face("ben")), person_id="ben")
ANNA, BEN, CLEO = "anna 0 0", "ben 0 0", "show 36 1"
IN_SHOW = [f"show {6 * view} 0" for view in range(7)]


def reviewer(root, *videos, reused=None):
    find_people(embedded_dataset(root, *videos), reused=[reused] if reused else [])
    return Reviewer(root)


@pytest.fixture
def review(tmp_path):
    return reviewer(tmp_path / "set", *VIDEOS)


def who(review):
    return {face_track: (row["person"], row["person_name"]) for face_track, row in review.rows().items()}


def test_each_decision_changes_only_its_people_and_undo_restores_them(review):
    for block in range(len(VIDEOS)):  # no face is compared again
        table_path(review.root, "embeddings", block).write_bytes(b"damaged")
    before, files, made = who(review), [], []

    def stored():
        people = read_people(review.root)
        return people.to_pylist(), people.schema.metadata, (review.root / "README.md").read_text()

    def decide(action, *arguments):
        files.append(stored())
        made.append(action(*arguments))
        return who(review)

    with lease_for_decisions(review.root, "review"):
        merged = decide(review.merge, BEN, ANNA)
    assert merged == dict.fromkeys([ANNA, BEN, *IN_SHOW], before[BEN]) | {CLEO: before[CLEO]}
    assert "found 2 people" in (review.root / "README.md").read_text()
    split = decide(review.split, *IN_SHOW[1:])
    new = split[IN_SHOW[1]]
    assert split == merged | dict.fromkeys(IN_SHOW[1:], (new[0], None))
    assert new[0] not in {person for person, _ in before.values()}
    assert decide(review.name, IN_SHOW[1], "Dora") == split | dict.fromkeys(IN_SHOW[1:], (new[0], "Dora"))
    assert decide(review.merge, BEN, IN_SHOW[1]) == merged
    assert decide(review.name, BEN, "Benno")[ANNA] == (before[BEN][0], "Benno")
    assert decide(review.name, BEN, None) == merged
    assert decide(review.split, ANNA, *IN_SHOW)[ANNA][1] == "set/anna"
    assert review.with_(BEN) == {BEN}
    while made:
        review.undo(made.pop())
        assert stored() == files.pop()


def test_decisions_hold_after_new_footage_in_another_cut_and_without_the_table(review, tmp_path):
    review.merge(CLEO, BEN)
    review.split(*IN_SHOW[:5])
    review.name(IN_SHOW[0], "Twin")
    before = who(review)
    assert before[CLEO][1] == "set/ben"
    more = video("more", Seen(face("anna", 20)), Seen(face("ben", 1), 6))
    reviewer(review.root, *VIDEOS, more)
    assert who(review) == before | {"more 0 0": before[ANNA], "more 6 0": before[CLEO]}
    assert verify(review.root) == []
    recut = video("ben", Seen(face("ben"), rule="yaw"), person_id="ben")
    embedded_dataset(tmp_path / "new", *VIDEOS[:2], recut)
    shutil.copy(review.root / DECISIONS_NAME, tmp_path / "new")
    find_people(tmp_path / "new", reused=[review.root])
    assert who(Reviewer(tmp_path / "new")) == before
    (tmp_path / "new" / PEOPLE_NAME).unlink()
    find_people(tmp_path / "new")
    assert who(Reviewer(tmp_path / "new")) == before


def test_new_footage_neither_joins_nor_parts_people_whom_a_reviewer_has_sorted(tmp_path):
    videos = [*singles("a", 0, 0.01), *singles("b", 0.5)]
    review = reviewer(tmp_path / "joined", *videos)
    review.name("a0 0 0", "Anna")
    review.name("b0 0 0", "Berta")
    before = who(review)
    reviewer(review.root, *videos, *singles("between", *[0.24] * 8))
    assert before.items() < who(review).items()

    videos = [*singles("a", 0), *singles("b", 0.4, 0.41)]
    review = reviewer(tmp_path / "parted", *videos)
    review.name("a0 0 0", "Anna")
    split = review.split("b0 0 0", "b1 0 0")
    before = who(review)
    reviewer(review.root, *videos, video("wide", Seen(at(0)), Seen(at(0.4), lane=1)))
    assert before.items() < who(review).items()
    assert review.with_("a0 0 0") == {"a0 0 0", "wide 0 0"}
    assert {each for some in review.of_face_tracks("may_be").values() for each in some} <= {
        *review.of_face_tracks().values()
    }
    review.undo(split)
    assert who(review)["b0 0 0"] == before["a0 0 0"]


def test_a_split_takes_only_its_own_of_two_faces_in_nearly_one_place(tmp_path):
    review = reviewer(tmp_path, video("v", Seen(face("anna"), 0), Seen(face("anna", 1), 1), Seen(face("anna", 2), 12)))
    review.split("v 0 0")
    assert review.with_("v 1 0") == {"v 1 0", "v 12 0"}


def test_doubts_follow_a_merge(tmp_path):
    review = reviewer(tmp_path, *singles("v", 0, 0.48, 5))
    ids = review.of_face_tracks()
    assert review.of_face_tracks("may_be")["v0 0 0"] == [ids["v1 0 0"]]
    review.merge("v2 0 0", "v1 0 0")
    assert review.of_face_tracks("may_be")["v0 0 0"] == [ids["v2 0 0"]]
    review.merge("v0 0 0", "v1 0 0")
    assert not any(review.of_face_tracks("may_be").values())


def test_the_choice_follows_merges_and_splits(review):
    review.choose(BEN)
    for kept, other in ((BEN, CLEO), (CLEO, BEN)):
        merge = review.merge(kept, other)
        assert review.chosen() == {BEN, CLEO}
        for face_track in (BEN, CLEO) if kept == CLEO else (CLEO,):
            split = review.split(face_track)
            assert review.chosen() == {BEN}
            review.undo(split)
        review.undo(merge)
        assert review.chosen() == {BEN}
    review.split(*IN_SHOW[:2])
    review.choose(IN_SHOW[0])
    review.name(CLEO, "Cleo")
    assert reviewer(review.root, *VIDEOS, video("more", Seen(face("anna", 20)))).chosen() == set(IN_SHOW[:2])


def test_a_drop_stays_with_its_person(review):
    hers = review.with_(ANNA)
    drop = review.drop(ANNA)
    anchors = {
        face_track for face_track in hers if review.place(face_track).model_copy(update={"sample": None}) in drop.places
    }
    split = review.split(*anchors)
    assert len(anchors) == 5
    assert review.dropped() == hers - anchors
    review.undo(split)
    review.merge(BEN, ANNA)
    assert review.dropped() == {BEN, *hers}
    review.split(*hers)
    assert review.dropped() == hers
    again = review.undo(drop)
    assert review.dropped() == set()
    review.undo(again)
    assert review.dropped() == hers


def test_a_name_stays_text_and_counts_in_place_of_that_of_the_list(review, run, tmp_path):
    name = "=[b]<i>田中</i>/:smile:"
    review.merge(ANNA, BEN)
    review.name(ANNA, name)
    assert json.loads(run("people", review.root, "--json")[1])["people"][0]["name"] == name
    assert name in run("people", review.root)[1]
    assert ask(review.root, "SELECT count(*) FROM ledger WHERE person_name LIKE '=%田中%'").rows == ((9,),)
    record = DatasetRecord.load(review.root)
    with open_scratch_database() as scratch:  # as the audit page counts
        (running := RunningComposition(review.root, record, scratch)).add(read_ledger(review.root), {})
        most = running.finish(8)["categories"]["person"]["values"][0]
    assert (most["name"], most["samples"]) == (name, 9)
    repack(review.root, even := tmp_path / "even", 9, max_per_person="2samples")
    find_people(even)
    assert sorted(Reviewer(even).of_face_tracks("person_name").values(), key=str) == [name, name, None]
    Reviewer(even).name(CLEO, "Cleo")
    assert sorted(Reviewer(even).of_face_tracks("person_name").values()) == [name, name, "Cleo"]


@pytest.mark.parametrize(
    ("typed", "stored"),
    [(" Zoe\u0308\u00a0 B\n", "Zoë B"), ("\u202eAnna\u200b", "Anna"), ("علی\u200cرضا", "علی\u200cرضا"), (" ", "")],
)
def test_names_that_look_the_same_are_the_same(typed, stored):
    assert validate_person_name(typed) == stored


@pytest.mark.parametrize("typed", ["all", "P7KQ2MX", "a\x1b[2J", "\ud800", "x" * 201])
def test_what_cannot_be_a_name_is_refused(typed):
    with pytest.raises(UserError):
        validate_person_name(typed)


def test_a_build_waits_while_a_review_changes_the_people(review, monkeypatch):
    holding, waited = threading.Event(), threading.Event()

    def hold():
        with lease.lease_people_table(review.root, "review"):
            holding.set()
            waited.wait(60)

    (thread := threading.Thread(target=hold)).start()
    holding.wait(60)
    monkeypatch.setattr(lease, "sleep", lambda _: (waited.set(), thread.join()))
    embedded_dataset(review.root, *VIDEOS, video("more", Seen(face("dora"))))
    assert len(find_people(review.root, "build")) == 11
    assert waited.is_set()
