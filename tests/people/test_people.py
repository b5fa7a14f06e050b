"""``people.parquet``: who is one person, and which ids and names they have."""

import json

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.curation.ledger import read_ledger
from faceloom.errors import UserError
from faceloom.people.face_tracks import read_face_tracks
from faceloom.people.step import find_people
from faceloom.shards.format.leases import lease_for_takedown
from faceloom.shards.side_tables.analysis import remove_analysis, table_path
from faceloom.shards.side_tables.people import PEOPLE_NAME, join_people_columns, read_people, write_people
from faceloom.shards.verify import verify
from tests.curation import ledgers
from tests.people.embeddings import at, found, people, rows_of, singles
from tests.shards.embedded import Seen, embedded_dataset, face, video

TALK = video("talk", Seen(face("anna")), Seen(face("ben"), lane=1), Seen(face("anna", 1), 6))
VLOG = video("vlog", Seen(face("ben", 1)), Seen(face("cleo"), 6, rule="yaw"), Seen(None, 12))


def test_face_tracks_become_people_across_shots_and_videos(tmp_path):
    rows = found(tmp_path, TALK, VLOG)
    assert people(rows) == [["talk 0 0", "talk 6 0"], ["talk 0 1", "vlog 0 0"], ["vlog 6 0"]]
    assert all(row["sure"] and row["chosen"] and not row["may_be"] for row in rows.values())
    assert rows["vlog 6 0"]["track"] is None
    anna, ben = rows["talk 0 0"]["person"], rows["talk 0 1"]["person"]
    ledger = join_people_columns(read_ledger(tmp_path), read_people(tmp_path))
    assert ledger["person"].to_pylist() == [anna, ben, anna, ben, None]


def test_a_dataset_without_faces_has_no_people(tmp_path):
    assert found(tmp_path, video("empty", Seen(None))) == {}


def test_the_order_of_blocks_does_not_matter(tmp_path):
    one, other = found(tmp_path / "a", TALK, VLOG), found(tmp_path / "b", VLOG, TALK)
    assert [row | {"part": 0} for row in one.values()] == [row | {"part": 0} for row in other.values()]


@pytest.mark.parametrize(("settings", "count"), [({}, 2), ({"max_distance": 0.6}, 1), ({"model": "sface"}, 1)])
def test_the_limit_is_the_networks_or_the_users(tmp_path, settings, count):
    assert len(people(found(tmp_path, *singles("v", 0, 0.55), **settings))) == count


@pytest.mark.parametrize(("t0_s", "count"), [(0, 2), (4, 2), (5.5, 1), (6, 1)])
def test_faces_that_are_seen_at_once_are_two_people(tmp_path, t0_s, count):
    assert len(people(found(tmp_path, video("talk", Seen(at(0)), Seen(at(0.4), t0_s, 1))))) == count


def test_one_wide_shot_keeps_the_close_shots_of_lookalikes_apart(tmp_path):
    wide = video("wide", Seen(at(0)), Seen(at(0.4), lane=1))
    rows = found(tmp_path, wide, *singles("a", 0.02, 0.04), *singles("b", 0.36, 0.38))
    assert people(rows) == [["a0 0 0", "a1 0 0", "wide 0 0"], ["b0 0 0", "b1 0 0", "wide 0 1"]]


@pytest.mark.parametrize("rule", ["poster", "mirror"])
def test_a_poster_or_mirror_image_belongs_to_its_person(tmp_path, rule):
    rows = found(tmp_path, video("room", Seen(at(0)), Seen(at(0.25), lane=1, rule=rule)))
    assert len(people(rows)) == 1
    assert (rows["room 0 0"]["sure"], rows["room 0 1"]["sure"]) == (True, False)


def test_a_picture_on_a_screen_does_not_split_its_person(tmp_path):
    stage = video("stage", Seen(at(0)), Seen(at(0.2), lane=1, face_height_px=100))
    rows = found(tmp_path, stage, *singles("v", 0.01, 0.19, 0.21))
    assert people(rows) == [["stage 0 0", "v0 0 0", "v1 0 0", "v2 0 0"], ["stage 0 1"]]
    assert rows["stage 0 1"]["may_be"] == [rows["stage 0 0"]["person"]]
    assert rows["v1 0 0"]["sure"]


@pytest.mark.parametrize("poor", [{"frames": 1}, {"face_height_px": 20}, {"turn_deg": 70}])
def test_poor_faces_may_be_a_person_but_do_not_bridge_two(tmp_path, poor):
    both = [*singles("a", 0), *singles("b", 0.5)]
    assert len(people(found(tmp_path / "good", *both, *singles("v", 0.24, 0.25, 0.26)))) == 1
    rows = found(tmp_path / "poor", *both, *singles("v", 0.25, -0.1, **poor))
    assert people(rows) == [["a0 0 0"], ["b0 0 0"], ["v0 0 0"], ["v1 0 0"]]
    assert rows["a0 0 0"]["person"] in rows["v1 0 0"]["may_be"]
    assert set(rows["v0 0 0"]["may_be"]) >= {rows["a0 0 0"]["person"], rows["b0 0 0"]["person"]}
    assert not rows["v1 0 0"]["sure"]


@pytest.mark.parametrize("apart", [0.46, 0.48])
def test_people_near_the_limit_may_be_each_other(tmp_path, apart):
    rows = found(tmp_path, *singles("a", 0, 0.01), *singles("b", apart, apart + 0.01), *singles("c", 1.2))
    assert [rows[name]["may_be"] for name in ("a0 0 0", "b0 0 0")] == [
        [rows[name]["person"]] for name in ("b0 0 0", "a0 0 0")
    ]
    assert not rows["c0 0 0"]["may_be"]


def test_a_name_spreads_and_joins_and_two_names_stay_apart(tmp_path):
    def named(name, x, person_id, dataset="set"):
        return video(name, Seen(at(x)), person_id=person_id, dataset=dataset)

    rows = found(
        tmp_path,
        *(named("anna", 0, "anna"), named("twin", 0.3, "berta"), *singles("v", 0.05)),
        *(named("young", 2, "cleo"), named("old", 3, "cleo")),
        *(named("here", 5, "dan"), named("there", 5.1, "0042", "vox")),
        video("guests", Seen(at(7)), Seen(at(8), 6), person_id="host"),
        video("rejected", Seen(at(9), rule="yaw"), person_id="eve"),
        video("both", Seen(at(10), rule="yaw"), Seen(at(11), 6, rule="yaw"), person_id="fay"),
    )
    assert {name.split()[0]: row["person_name"] for name, row in rows.items()} == {
        **dict.fromkeys(("anna", "v0"), "set/anna"),
        **dict.fromkeys(("young", "old"), "set/cleo"),
        **dict.fromkeys(("here", "there"), "set/dan"),
        **dict.fromkeys(("guests", "both")),
        "twin": "set/berta",
        "rejected": "set/eve",
    }
    assert len(people(rows)) == 9


def test_poor_faces_with_two_names_do_not_join_one_person(tmp_path):
    named = [video(name, Seen(at(x), frames=1), person_id=name) for name, x in (("anna", 0.1), ("ben", 0.2))]
    rows = found(tmp_path, *singles("v", 0), *named)
    assert people(rows) == [["anna 0 0"], ["ben 0 0"], ["v0 0 0"]]
    assert rows["v0 0 0"]["person"] in rows["anna 0 0"]["may_be"]


def test_ids_stay_when_people_grow_merge_and_split(tmp_path):
    def ids(rows):
        return [rows[f"{name} 0 0"]["person"] for name in ("a0", "a1", "b0")]

    videos = [*singles("a", 0, 0.01), *singles("b", 0.5)]
    a, _, b = ids(found(tmp_path, *videos))
    videos += singles("more", *[0.005] * 9)
    assert ids(found(tmp_path, *videos)) == [a, a, b]
    videos += singles("between", *[0.24] * 8)
    assert ids(found(tmp_path, *videos)) == [a, a, a]
    videos.append(video("wide", Seen(at(0.1)), Seen(at(0.5), lane=1)))
    first, second, third = ids(found(tmp_path, *videos))
    assert first == second == a != third


def test_another_cut_inherits_the_ids_and_the_choice(tmp_path):
    found(tmp_path / "old", TALK, VLOG)
    table = read_people(tmp_path / "old")
    renamed = pa.array([f"old-{name}" for name in table["person"].to_pylist()])
    write_people(tmp_path / "old", replaced(table, person=renamed, chosen=[False] * len(table)))
    recut = video("talk", Seen(face("anna"), rule="yaw"), Seen(face("ben"), lane=1), Seen(face("anna", 1), 6))
    rows, before = found(tmp_path / "new", recut, reused=tmp_path / "old"), rows_of(tmp_path / "old")
    assert len(rows) == 3
    assert all(row["person"] == before[name]["person"] and not row["chosen"] for name, row in rows.items())


def replaced(table, **columns):
    return pa.table({name: columns.get(name, table[name]) for name in table.column_names}, table.schema)


def test_the_choice_stays_with_known_people(tmp_path):
    anna = found(tmp_path, TALK)["talk 0 0"]["person"]
    table = read_people(tmp_path)
    write_people(tmp_path, replaced(table, chosen=[name == anna for name in table["person"].to_pylist()]))
    rows = found(tmp_path, TALK, VLOG, video("new", Seen(face("anna", 2))))
    assert sorted(name for name, row in rows.items() if row["chosen"]) == ["new 0 0", "talk 0 0", "talk 6 0"]


def test_face_tracks_that_have_lost_their_embedding_keep_their_person(tmp_path):
    before = found(tmp_path, TALK, VLOG)
    embedded_dataset(tmp_path, TALK, VLOG, video("new", Seen(face("ben", 2)), person_id="ben"))
    remove_analysis(tmp_path, 0)
    find_people(tmp_path)
    rows = rows_of(tmp_path)
    assert all(rows[name]["person"] == row["person"] for name, row in before.items())
    assert rows["talk 0 1"]["person_name"] == "set/ben"


def test_nothing_is_read_again_until_the_dataset_changes(tmp_path):
    found(tmp_path, TALK)
    table_path(tmp_path, "embeddings", 0).write_bytes(b"damaged")
    assert len(find_people(tmp_path)) == 3
    (tmp_path / PEOPLE_NAME).unlink()
    with pytest.raises(UserError, match="sha256 differs"):
        find_people(tmp_path)


def test_a_takedown_keeps_the_grouping_away(tmp_path):
    embedded_dataset(tmp_path, TALK)
    with lease_for_takedown(tmp_path), pytest.raises(UserError, match="takedown"):
        find_people(tmp_path)
    assert not (tmp_path / PEOPLE_NAME).exists()


def test_verify_finds_a_damaged_table(tmp_path):
    found(tmp_path, TALK)
    assert verify(tmp_path) == []
    data = (tmp_path / PEOPLE_NAME).read_bytes()
    (tmp_path / PEOPLE_NAME).write_bytes(data[:60] + bytes([data[60] ^ 1]) + data[61:])
    assert [problem.file for problem in verify(tmp_path)] == [PEOPLE_NAME]


def test_the_command_lists_the_people_of_a_build(tmp_path, run):
    embedded_dataset(tmp_path / "dataset", TALK, VLOG, video("[b]", Seen(face("ben", 2)), person_id="ben"))
    code, told, _ = run("people", tmp_path, "--json")
    listed = json.loads(told)["people"]
    assert code == 0
    assert [(each["name"], each["kept_s"], each["seen_s"], each["sources"]) for each in listed] == [
        ("set/ben", 18, 18, ["set/[b]", "set/talk", "set/vlog"]),
        (None, 12, 12, ["set/talk"]),
        (None, 0, 6, ["set/vlog"]),
    ]
    told = " ".join(run("people", tmp_path / "dataset")[1].split())
    assert f"{listed[2]['person']} 0.00 0.10 1 vlog at 0:09.0, left 3 people, 2 with samples" in told


def test_the_command_says_how_to_get_people(tmp_path, run):
    ledgers.write_whole_dataset(tmp_path, [TALK[0]])
    code, _, error = run("people", tmp_path)
    assert code == 2
    assert "people.find=true" in error
    assert not (tmp_path / PEOPLE_NAME).exists()
    embedded_dataset(tmp_path / "empty", video("empty", Seen(None)))
    assert run("people", tmp_path / "empty")[:2] == (0, "0 people, 0 with samples\n")


def test_a_face_track_with_a_missed_cut_may_be_its_other_person(tmp_path):
    rows = found(tmp_path, video("mixed", Seen(at(0), stranger=list(at(1.1)))), *singles("v", 0.1, 1))
    assert people(rows) == [["mixed 0 0"], ["v0 0 0"], ["v1 0 0"]]
    assert not rows["mixed 0 0"]["sure"]
    assert set(rows["mixed 0 0"]["may_be"]) == {rows["v0 0 0"]["person"], rows["v1 0 0"]["person"]}


def test_a_lookalike_who_is_taken_for_a_poster_stays_another_person(tmp_path):
    assert len(people(found(tmp_path, video("room", Seen(at(0)), Seen(at(0.4), lane=1, rule="poster"))))) == 2


def test_the_catalogue_gives_the_same_table_and_loses_what_the_analysis_loses(tmp_path):
    mixed = video("mixed", Seen(face("dora"), stranger=list(face("anna", 2))))
    (catalogue := tmp_path / "with" / "catalogue").mkdir(parents=True)
    for root in (tmp_path / "without", tmp_path / "with"):
        found(root, TALK, VLOG)
        assert found(root, TALK, VLOG, mixed)["mixed 0 0"]["may_be"]
    assert (root / PEOPLE_NAME).read_bytes() == (tmp_path / "without" / PEOPLE_NAME).read_bytes()
    remove_analysis(root, 0)
    assert set(read_face_tracks(root).rows["source_key"].to_pylist()) == {"vlog", "mixed"}
    (root / PEOPLE_NAME).unlink()
    find_people(root)
    (volume,) = catalogue.glob("lanes-*")
    assert set(pq.read_table(volume)["source_key"].to_pylist()) == {"vlog", "mixed"}
    table_path(root, "embeddings", 1).write_bytes(b"damaged")
    assert read_face_tracks(root, range(4), skip_damaged=True).rows["source_key"].to_pylist() == ["mixed"]
