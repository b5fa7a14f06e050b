"""An unsure match is shown before a takedown, and a doubtful track stays out of training until somebody decides."""

import json

import pyarrow as pa
import pytest

from faceloom.managing.repack import repack
from faceloom.review import cards
from faceloom.review.conflict import Conflict
from faceloom.review.listing import ListingQuery, find_matching_rows
from faceloom.review.state import ReviewState
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.people import SCHEMA, read_people, write_people
from faceloom.shards.verify import verify
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from tests.duplicates.copied_videos import built, ids, trained_on
from tests.exports.empty_exports import export
from tests.exports.export_updates import ANNA, BOB, choose
from tests.takedown.datasets import take
from tests.takedown.doubtful_people import make, press
from tests.takedown.recognised_people import set_may_be


def show_doubtful(root, view):
    state, query = ReviewState(root, None), ListingQuery(view=view, status="doubtful")
    return {card["id"] for card in cards.make_cards(state, query, find_matching_rows(state, query))}


def test_the_plan_of_an_older_build_shows_the_unsure_track(tmp_path, run):
    people, tracks = make(root := tmp_path / "set", 0, 0.01, 0.445)
    rows = read_people(root).to_pylist()
    rows = [row | {"person": people[0], "sure": row["track"] != tracks[2], "may_be": []} for row in rows]
    write_people(root, pa.Table.from_pylist(rows, SCHEMA), DatasetRecord.load(root).checksum)
    told = run("takedown", root, "--person", people[0], "--plan")[1]
    assert f"{tracks[2]}: v2, 0:00.0 to 0:06.0, left (unsure)" in told
    (answer,) = json.loads(run("takedown", root, "--person", people[0], "--plan", "--json")[1])
    assert [each["track"] for each in answer["unsure"]] == tracks[2:]


@pytest.mark.parametrize("restored", ["clip", "shot"])
def test_a_doubtful_track_is_out_until_it_is_restored_and_is_doubted_again_for_the_next_person(tmp_path, restored):
    people, tracks = make(root := tmp_path / "set", 0, 0.48, 0.96, 3)
    press(root, "keep", "clip", tracks[1])  # says nothing of a takedown to come
    repack(root, earlier := tmp_path / "earlier", 9, where="source_key != 'v0'")
    take([root, earlier], request := Request(persons=(people[0],)))
    assert trained_on(root) == trained_on(earlier) == tracks[2:]
    assert (take([root, earlier], request), verify(root), verify(earlier)) == ({}, [], [])
    with pytest.raises(Conflict, match="nothing to undo") as offer:
        press(root, "undo")
    press(root, "undo", target=offer.value.details["latest"]["id"])
    with pytest.raises(Conflict, match="nothing to undo") as offer:
        press(root, "undo")
    assert offer.value.details["latest"] is None
    assert show_doubtful(root, "clips") == {tracks[1]}

    press(root, "keep", restored, tracks[1])
    repack(root, later := tmp_path / "later", 9)
    for again in (request, Request()):
        assert not any(each.doubts or each.changes for each in find([root, earlier, later], again).found)
    assert trained_on(root) == trained_on(later) == tracks[1:]
    take([root], Request(persons=(people[2],)))
    assert trained_on(root) == tracks[3:]


def test_the_export_of_the_build_sets_a_doubtful_track_aside(tmp_path, run):
    root = choose(built(tmp_path / "dataset", ANNA, BOB), None)
    set_may_be(root, ("bob", 0, 0), "anna")
    export(root)
    told = run("takedown", root, "--person", "anna")[1]
    assert not [clip for clip in ids(BOB) if clip in (tmp_path / "export/metadata.json").read_text()]
    assert {path.stem for path in (tmp_path / "export/dropped").rglob("*.mp4")} == {*ids(BOB)}
    assert "2 doubtful clips set aside" in told


def test_review_offers_an_unsure_pair_and_a_takedown_follows_the_answer(tmp_path):
    people, tracks = make(root := tmp_path / "set", 0, 0.44, 3)
    assert len(set(people)) == 3
    assert show_doubtful(root, "people") == set(people[:2])
    assert [card["id"] for card in cards.make_faces_card(ReviewState(root, None), people[0], 0)["similar"]] == [
        people[1]
    ]
    press(root, "merge", "person", people[0], other=people[1])
    assert not show_doubtful(root, "people")
    assert set(find([root], Request(persons=(people[0],))).found[0].rows["track"].to_pylist()) == set(tracks[:2])
