"""People and copies of a dataset that grows, with the ways of large datasets, against a search of the whole."""

import shutil

import numpy as np
import pytest

from faceloom.duplicates import best_copies, exchange, search, stripes, tracks
from faceloom.people import update
from faceloom.people.clustering import groups
from faceloom.people.clustering.grouping import ClusterConstraints, cluster_incrementally
from faceloom.people.clustering.index import CELL
from faceloom.people.face_tracks import FACE_TRACKS_CATALOGUE_TABLE, read_face_tracks
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.worse_copies import COPIES_NAME, read_copies
from faceloom.storage.location import location
from tests.duplicates.copied_videos import OTHER, built, video, worse
from tests.people.embeddings import LIMIT, at, found, pairs_in, people, scattered, singles
from tests.shards import embedded
from tests.shards.embedded import Seen

FIRST = (
    video("long.mp4", (0, 11), (0.5, 5.5)),
    video("trimmed.mp4", (1, 12), (2, 7), px=150),
    video("end.mp4", (33, 40), (34,)),
    video("small_end.mp4", (33, 40), (34,), px=150),
    OTHER,
)
LATER = video("long.mp4", (11, 19), (11,), at_s=11), video("better.mp4", (20, 32), (21,), px=600)


@pytest.mark.parametrize("event", [None, "deleted", "damaged", "killed"])
def test_copies_are_the_same_however_they_were_searched(tmp_path, monkeypatch, event):
    expected = read_copies(built(tmp_path / "whole", *FIRST, *LATER))
    monkeypatch.setattr(search, "_SAMPLES_PER_STRIPE", 1)
    monkeypatch.setattr("faceloom.duplicates.families._TRACKS_PER_TASK", 1)
    monkeypatch.setattr(exchange, "_DIRECT_BYTES", 0)
    (catalogue := tmp_path / "set" / "catalogue").mkdir(parents=True)
    before = ((root := built(tmp_path / "set", *FIRST)) / COPIES_NAME).read_bytes()
    assert worse(root).count(("trimmed.mp4", "long.mp4")) == 1
    if event == "deleted":
        shutil.rmtree(catalogue)
    elif event == "damaged":
        (catalogue / "alignments.parquet").write_bytes(b"damaged")
    compared, opened, compare, read_index = set(), set(), stripes.StripedSearch._compare, tracks.read_index
    monkeypatch.setattr(
        stripes.StripedSearch, "_compare", lambda of, job: compared.update(of.blocks[job[0]]) or compare(of, job)
    )
    monkeypatch.setattr(tracks, "read_index", lambda path: opened.add(int(path.name[5:10])) or read_index(path))
    built(root, *FIRST, *LATER)
    if event is None:
        assert (compared, opened) == ({5, 6}, {0, 1, 4, 5, 6})
    elif event == "killed":
        (root / COPIES_NAME).write_bytes(before)
        best_copies.choose_best_copies(root, "build")
    assert read_copies(root).equals(expected)
    assert worse(root).count(("trimmed.mp4", "long.mp4")) == 2
    assert not list(catalogue.glob("*exchange*"))


def test_deleted_signatures_no_longer_count(tmp_path, monkeypatch):
    monkeypatch.setattr(search, "_SAMPLES_PER_STRIPE", 1)
    (tmp_path / "set" / "catalogue").mkdir(parents=True)
    root = built(tmp_path / "set", *FIRST)
    for name in (COPIES_NAME, "signatures/part-00000.parquet"):
        (root / name).unlink()
    best_copies.choose_best_copies(root, "build")
    assert worse(root) == [("small_end.mp4", "end.mp4")]


def test_new_face_tracks_join_people_by_the_rules_of_a_whole_sorting(tmp_path, monkeypatch):
    first = [
        embedded.video("wide", Seen(at(0)), Seen(at(0.4), lane=1)),
        *singles("waiting", 3, frames=1),
        *singles("blurred", 6, 8.6, frames=1),
        *singles("clear", 9, 20, 20.48),
        embedded.video("named", Seen(at(12)), person_id="anna"),
    ]
    later = [
        *singles("new", 0.15, 0.38, 3.1, 9.4, 30, 20.23),
        *singles("poor", 6.1, -0.2, frames=1),
        embedded.video("unlike", Seen(at(12.8)), person_id="anna"),
        embedded.video("alike", Seen(at(12.4)), person_id="ben"),
    ]
    for name in ("whole", "grown"):
        found(tmp_path / name, *first)
    whole = found(tmp_path / "whole", *first, *later)
    monkeypatch.setattr(update, "_MIN_KNOWN_FACE_TRACKS", 1)
    monkeypatch.setattr(update, "_MAX_NEW_FRACTION", 2)
    grown = found(tmp_path / "grown", *first, *later)
    assert ["clear0 0 0", "new3 0 0"] in people(grown)
    assert people(grown) == people(whole)


def test_adding_face_tracks_finds_the_true_people_with_a_task_for_each_tree(monkeypatch):
    monkeypatch.setattr(groups, "_MIN_CLUSTERS_FOR_TASKS", CELL)
    random, none = np.random.default_rng(0), np.zeros((0, 2), np.int64)
    person, good = random.integers(0, 1500, 3300), random.random(3300) < 0.8
    embeddings = scattered(random, 1500, 0.9)[person] + scattered(random, 3300, 0.25)
    known = np.where(np.arange(3300) < 3000, person, -1)
    grown = cluster_incrementally(
        embeddings, good, ClusterConstraints(none, none, np.full(3300, -1)), LIMIT, known
    ).get_face_track_clusters()
    assert pairs_in(grown) == pairs_in(grown, person) == pairs_in(person)


def test_each_remote_block_is_read_once(tmp_path, s3, monkeypatch):
    monkeypatch.setattr(search, "_SAMPLES_PER_STRIPE", 1)
    monkeypatch.setattr(exchange, "_DIRECT_BYTES", 0)
    signed = location(s3.put_folder(built(tmp_path / "signed", *FIRST[:2]), "signed"))
    seen = location(s3.put_folder(embedded.embedded_dataset(tmp_path / "seen", *singles("v", 0, 1)), "seen"))
    for _ in range(2):
        assert len(search.CopySearch(signed, DatasetRecord.load(signed)).find().alignments) == 1
        Catalogue(seen).update([FACE_TRACKS_CATALOGUE_TABLE])
        assert len(read_face_tracks(seen).rows) == 2
    assert [s3.count(f"^(GET|HEAD) .*/{name}/.*part-00001") for name in ("signed", "seen")] == [2, 3]
