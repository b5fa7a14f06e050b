"""A takedown removes the decisions about what goes, and keeps their effect on everybody else."""

import json
import random
import shutil

import pytest

from faceloom.people.step import find_people
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import DECISIONS_NAME, FaceSpan, lease_for_decisions, read_decisions
from faceloom.shards.decisions.verdicts import read_verdicts
from faceloom.shards.side_tables.captions import Caption, write_captions
from faceloom.shards.side_tables.receipts import read_receipts
from faceloom.shards.verify import verify
from faceloom.takedown import takedown
from faceloom.takedown.findings import Request
from tests.shards.embedded import Seen, face
from tests.shards.reviewers import Reviewer
from tests.takedown.datasets import _dying, files, take, texts
from tests.takedown.recognised_people import crops, make  # noqa: F401 - a fixture

ANNA, BESIDE, NAMED, BOB, CARL = "duet.mp4 0 0", "beside.mp4 0 1", "named.mp4 0 0", "duet.mp4 0 1", "carl.mp4 0 0"


@pytest.fixture
def review(tmp_path):
    return Reviewer(make(tmp_path / "dataset"))


def shot(source):
    return FaceSpan(dataset="set", source=source, t0_s=0, t1_s=6)


def caption(review, face_track, text):
    return review.decide("caption", "clip", places=[review.place(face_track)], text=text)


def captions(review):
    return sorted(read_verdicts(review.root).captions.values())


def who(review):
    return {face_track: (row["person"], row["person_name"], row["chosen"]) for face_track, row in review.rows().items()}


def test_nothing_of_a_person_stays_and_all_of_the_others_does(review, run):
    root, person = review.root, review.of_face_tracks()[ANNA]
    write_captions(root, 0, {review.rows()[ANNA]["track"]: Caption("secret of a model", "model")})
    review.undo(review.undo(review.undo(review.name(ANNA, "Secret One"))))
    review.name(ANNA, "Secret Two")
    review.undo(caption(review, NAMED, "secret draft"))
    caption(review, ANNA, "secret words")
    review.undo(review.merge(CARL, ANNA))
    review.undo(review.drop(ANNA))
    review.decide("keep", "stretch", places=[review.place(BESIDE)], rule="blurred")
    review.decide("drop", "shot", places=[shot("named.mp4")])
    both = review.decide("drop", "clip", places=[review.place(ANNA), review.place(CARL)])
    others = [
        review.decide("drop", "shot", places=[shot("duet.mp4")]),
        review.name(BOB, "Bob"),
        caption(review, BOB, "Bob listens"),
        review.decide("keep", "stretch", places=[review.place("duet.mp4 6 0")], rule="blurred"),
    ]
    with (root / DECISIONS_NAME).open("ab") as file:
        file.write(b'{"time": "2031", "action": "caption", "text": "secret, cut off')
    backup, before = (root / DECISIONS_NAME).read_bytes(), files(root)

    assert "also covers 15 review decisions" in run("takedown", root, "--person", "Secret Two", "--plan")[1]
    with lease_for_decisions(root, "review"):
        code, _, error = run("takedown", root, "--person", "Secret Two")
    assert (code, files(root)) == (2, before)
    assert "is being reviewed" in " ".join(error.split())
    code, told, _ = run("takedown", root, "--person", "Secret Two", "--json")

    (receipt,) = read_receipts(root)
    assert (code, json.loads(told)[0]["decisions"], receipt.decisions, len(receipt.removed_decisions)) == (
        0,
        15,
        15,
        14,
    )
    left = [both.model_copy(update={"places": both.places[1:]}), *others]
    assert read_decisions(root) == left
    assert (review.dropped(), captions(review)) == ({BOB, CARL}, ["Bob listens"])
    assert not [word for word in ("secret", "anna", person, "named.mp4") if word in texts(root).lower()]
    assert verify(root) == []
    assert take([root], Request()) == {}
    (root / DECISIONS_NAME).write_bytes(backup)
    take([root], Request())
    assert read_decisions(root) == left


def test_people_go_as_the_reviewer_has_sorted_them(review):
    review.choose(ANNA)
    review.name(ANNA, "Secret")
    review.merge(ANNA, CARL)
    review.split(ANNA, BESIDE)
    review.name(ANNA, "Twin")
    before, person = who(review), review.of_face_tracks()[NAMED]
    going = review.with_(NAMED)
    assert CARL in going

    take([review.root], Request(persons=(person,)))

    assert not [word for word in ("Secret", "anna", person, "carl.mp4") if word in texts(review.root)]
    assert [each.text for each in read_decisions(review.root)] == ["Twin"]
    find_people(review.root)
    assert who(review) == {face_track: was for face_track, was in before.items() if face_track not in going}


def test_who_was_split_off_twice_does_not_get_the_id_of_the_one_who_goes(review):
    review.split(ANNA, BESIDE)
    review.split(ANNA)
    before = who(review)
    request = Request(persons=(before.pop(BESIDE)[0],))
    take([review.root], request)
    assert take([review.root], request) == {}
    assert who(review) == before


def test_a_decision_that_the_people_do_not_show_yet_counts(review):
    table = (review.root / "people.parquet").read_bytes()
    review.merge(ANNA, CARL)
    (review.root / "people.parquet").write_bytes(table)
    take([review.root], Request(persons=("anna",)))
    assert CARL not in review.rows()


def test_a_drop_from_another_cut_keeps_the_sample_that_it_only_touches(tmp_path):
    review = Reviewer(make(tmp_path / "set", {"v.mp4": [Seen(face("anna")), Seen(face("bob"), 6)]}))
    review.decide("drop", "clip", places=[review.place("v.mp4 0 0").model_copy(update={"t0_s": 2.0, "t1_s": 7.0})])
    take([review.root], Request(tracks=(review.rows()["v.mp4 0 0"]["track"],)))
    assert review.dropped() == {"v.mp4 6 0"}
    assert [each.places for each in read_decisions(review.root)] == [(review.place("v.mp4 6 0"),)]


@pytest.mark.parametrize("seed", range(6))
def test_after_any_decisions_whoever_stays_is_as_before(tmp_path, seed):
    draw = random.Random(seed)
    videos = {
        f"{name}.mp4": [Seen(face(draw.choice("abcd"), f"{name}{at}"), 6 * at) for at in range(4)] for name in "vwx"
    }
    review, made = Reviewer(make(tmp_path / "set", videos)), []
    face_tracks = sorted(review.rows())
    review.choose(face_tracks[0])
    for step in range(10):
        action, face_track = draw.choice(["name", "merge", "split", "split", "drop", "undo"]), draw.choice(face_tracks)
        own = sorted(review.with_(face_track))
        if action == "merge" and len(own) < len(face_tracks):
            made.append(review.merge(face_track, draw.choice([each for each in face_tracks if each not in own])))
        elif action == "split" and len(own) > 1:
            made.append(review.split(*draw.sample(own, draw.randrange(1, len(own)))))
        elif action == "undo" and made:
            review.undo(made.pop())
        else:
            made.append(review.drop(face_track) if action == "drop" else review.name(face_track, f"Name {step}."))
    before, dropped, places = (
        who(review),
        review.dropped(),
        {face_track: review.place(face_track) for face_track in face_tracks},
    )
    face_track = draw.choice(face_tracks)
    source = places[face_track].source
    gone = review.with_(face_track) if seed % 2 else {each for each in face_tracks if places[each].source == source}

    take([review.root], Request(persons=(before[face_track][0],)) if seed % 2 else Request(sources=(source,)))

    staying = {face_track: was for face_track, was in before.items() if face_track not in gone}
    find_people(review.root)
    after = who(review)
    assert {face_track: now[1:] for face_track, now in after.items()} == {
        face_track: was[1:] for face_track, was in staying.items()
    }
    assert all(
        review.with_(face_track) == {each for each in staying if staying[each] == staying[face_track]}
        for face_track in staying
    )
    assert after == staying or not seed % 2
    assert review.dropped() == dropped - gone
    named = {(place.source, place.t0_s) for each in read_decisions(review.root) for place in each.places + each.others}
    assert not named & {(places[face_track].source, places[face_track].t0_s) for face_track in gone}
    lost = {name for _, name, _ in before.values()} - {None, *(name for _, name, _ in staying.values())}
    assert not [name for name in lost if name in texts(review.root)]


def test_killed_at_any_moment_the_decisions_go_with_the_samples(review, tmp_path, monkeypatch):
    monkeypatch.setattr(takedown, "_now", lambda: "2026-01-02T03:04:05Z")
    caption(review, ANNA, "hers")
    caption(review, BOB, "his")
    review.name(ANNA, "Her")
    request = Request(persons=("Her",))
    take([whole := shutil.copytree(review.root, tmp_path / "whole/set")], request)
    seen = set()
    for step in range(0, 99, 11):
        root = shutil.copytree(review.root, tmp_path / str(step) / "set")
        if not _dying(step, lambda root=root: take([root], request)):
            break
        DatasetRecord.load(root)  # as every reader does first
        seen.add((ANNA in Reviewer(root).rows(), len(read_decisions(root))))
        take([root], request)
        assert read_decisions(root) == read_decisions(whole)
        assert [each.decisions for each in read_receipts(root)] == [2]
    assert seen == {(True, 3), (False, 1)}
