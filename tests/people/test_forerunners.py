"""People keep their ids in a cut that repeats the census, and nobody gets another's."""

import shutil
from itertools import product

import numpy as np
import pyarrow as pa
import pytest

from faceloom.people import overlaps
from tests.people.recut_builds import AGAIN, TALK, build, column, film, seen

BY_PLACE = {
    "other boxes": (film(*AGAIN), "abc"),
    "other name": (film(*AGAIN, name="renamed"), "abc"),
    "more shots": (film(*(seen("anna", t0_s, t0_s + 2, 0.11) for t0_s in (0, 2, 4))), "aaa"),
    "missed cut": (film(seen("anna", 0, 10, 0.11)), "a"),
    "found cut": (film(seen("dora", 0, 1, 0.11), seen("dora", 1, 2), seen("anna", 2, 6)), "--a"),
    "small face": (film(seen("dora", x=0.17, side=0.06)), "-"),
    "other video": (film(seen("dora", x=0.11), checksum="2:b"), "-"),
}
BY_FACE = {
    "moved": (film(seen("anna", x=0.7)), "a"),
    "crossing": (film(seen("dora", x=0.101), seen("anna", x=0.12, face_track=1)), "-a"),
    "mirrored": (film(seen("ben", x=0.11), seen("anna", x=0.31, face_track=1), checksum="2:b"), "ba"),
}


@pytest.mark.parametrize("case", BY_PLACE | BY_FACE)
def test_a_second_cut_has_the_ids_of_the_first(tmp_path, case):
    again, expected = (BY_PLACE | BY_FACE)[case]
    names = dict(zip(column(old := build(tmp_path / "old", TALK)), "abc", strict=True))
    if case in BY_PLACE:
        shutil.rmtree(old / "analysis")
    assert "".join(names.get(each, "-") for each in column(build(tmp_path / "new", again, reused=[old]))) == expected


def test_a_join_keeps_the_id_with_most_shots(tmp_path):
    def vlog(x):
        return film(seen("anna", x=x), seen("anna", 6, 9, x), name="vlog", checksum="2:b")

    origins = build(tmp_path / "jan", TALK), build(tmp_path / "feb", vlog(0.1))
    (_, ben, cleo), (anna, _) = map(column, origins)
    assert column(build(tmp_path / "both", film(*AGAIN), vlog(0.11), reused=origins)) == [anna, ben, cleo, anna, anna]


def test_pairs_and_their_time_are_those_of_a_plain_search(monkeypatch):
    monkeypatch.setattr(overlaps, "_FACE_TRACKS_PER_STEP", 7)
    rows = [
        {"file": [None, "a", "b"][file], "t0_s": float(t), "t1_s": t + 1.0 + more, "face": [x, 0, x + 0.5, 1]}
        for file, t, more, x in np.random.default_rng(0).integers([3, 30, 9, 2], size=(120, 4)).tolist()
    ]
    shown = [
        {(row["file"], row["face"][0], t) for t in np.arange(row["t0_s"], row["t1_s"]) if row["file"]} for row in rows
    ]
    pairs = overlaps.pair_face_tracks(pa.Table.from_pylist(rows[:60]), pa.Table.from_pylist(rows[60:]), "file")
    expected = [(a, b) for a, b in product(range(60), repeat=2) if shown[a] & shown[60 + b]]
    assert sorted(zip(pairs.first, pairs.second, strict=True)) == expected
    assert pairs.sum_seconds(pairs.first).tolist() == [len(shown[a] & set().union(*shown[60:])) for a in pairs.first]
