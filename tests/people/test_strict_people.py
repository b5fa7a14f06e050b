"""Only sure matches join two sources. The others remain doubts."""

import numpy as np
import pytest

from bench.filtering.lookalikes import find_shared, make_people
from bench.filtering.people import make_face_tracks, scores
from faceloom.people import update
from faceloom.people.clustering import strict_split
from faceloom.people.update import cluster_face_tracks
from faceloom.takedown.findings import Request
from faceloom.takedown.plan import find
from tests.people.embeddings import at, found, people, singles
from tests.shards.embedded import Seen, video

AXES = np.eye(128)


@pytest.mark.parametrize(
    ("other", "is_joined"),
    [
        (Seen(at(0.4)), True),
        (Seen(at(0.44)), False),
        (Seen(at(0.384), face_height_px=56), False),
        (Seen(at(0.3), face_height_px=56), True),
        (Seen(at(0.3), turn_deg=60), False),
    ],
)
def test_an_unsure_match_joins_face_tracks_of_one_source_only(tmp_path, other, is_joined):
    later = Seen(**vars(other) | {"embedding": other.embedding + 3, "t0_s": 6})
    rows = found(tmp_path, *singles("a", 0), video("b", other), video("c", Seen(at(0) + 3), later))
    assert ["c 0 0", "c 6 0"] in people(rows)
    assert (["a0 0 0", "b 0 0"] in people(rows)) == is_joined
    assert rows["b 0 0"]["may_be"] == [rows["a0 0 0"]["person"]] * (not is_joined)


def test_a_name_joins_but_a_face_between_twins_joins_neither(tmp_path):
    named = [video(f"n{x}", Seen(at(x)), person_id="anna") for x in (3, 4)]
    twins = video("twins", Seen(at(0)), Seen(at(0.4), lane=1))
    rows = found(tmp_path, *named, twins, *singles("v", 0.19))
    assert [each for each in people(rows) if each[1:]] == [["n3 0 0", "n4 0 0"]]


@pytest.mark.parametrize(("lookalikes", "others", "is_joined"), [(0, 60, True), (4, 0, True), (4, 56, False)])
def test_the_limit_falls_with_a_crowd_among_many_people(lookalikes, others, is_joined):
    faces = np.vstack([at(-0.195), at(0.195), 0.47 * AXES[1 : 1 + lookalikes], AXES[9 : 9 + others]])
    person = cluster_face_tracks(make_face_tracks(faces), 0.45)[0]
    assert (person[0] == person[1]) == is_joined


def test_of_many_people_hardly_any_share_an_id():
    truth, face_tracks = np.arange(500).repeat(2), make_face_tracks(make_people(500, 2e-4)[0])
    person = cluster_face_tracks(face_tracks, 0.45)[0]
    assert find_shared(truth, person).mean() < 0.005
    assert scores(truth, person)[1] > 0.95


@pytest.mark.parametrize("least_known", [1, 1000])
def test_growth_keeps_ids_and_doubts(tmp_path, monkeypatch, least_known):
    monkeypatch.setattr(update, "_MIN_KNOWN_FACE_TRACKS", least_known)
    monkeypatch.setattr(update, "_MAX_NEW_FRACTION", 2)
    first = [*singles("v", -0.21, 0.21, 5), *singles("turned", 5.3, turn_deg=60)]
    before = found(tmp_path, *first)
    crowd = video("crowd", *(Seen(0.5 * AXES[number], 6 * number) for number in range(1, 8)))
    after = found(tmp_path, *first, crowd)
    assert ["v0 0 0", "v1 0 0"] in people(after)
    assert {face_track: after[face_track] for face_track in before} == before


def test_a_takedown_of_any_part_of_a_person_doubts_the_main_part(tmp_path, monkeypatch):
    monkeypatch.setattr(strict_split, "_MAX_NAMED_PARTS", 1)
    monkeypatch.setattr(strict_split, "CELL", 1)
    rows = found(tmp_path, *singles("v", 0, 0.1), *singles("turned", 0.3, turn_deg=60))
    for face_track, doubted in (("v0 0 0", ["turned0"]), ("turned0 0 0", ["v0", "v1"])):
        (plan,) = find([tmp_path], Request(persons=(rows[face_track]["person"],))).found
        assert [doubt.face_track.source_key for doubt in plan.doubts] == doubted
