"""The searches for copies and people, divided as in a large dataset, against the same in one process."""

import os
from collections import Counter
from types import SimpleNamespace

import numpy as np
import pyarrow as pa
import pytest

from bench.filtering.copies import _copy, _make_up
from bench.filtering.people import make_face_tracks
from faceloom.duplicates import exchange, search, stripes, tracks
from faceloom.duplicates.copies import find_alignments
from faceloom.errors import UserError
from faceloom.people import face_tracks, step, update
from faceloom.people.clustering import groups, index
from faceloom.people.clustering.grouping import ClusterConstraints, cluster_by_identity
from faceloom.runtime import tasks as _tasks
from faceloom.runtime.cluster import connect
from faceloom.shards.catalogue import offload
from faceloom.shards.catalogue.files import remove_stale_volumes
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables import people
from faceloom.storage import column_ranges
from faceloom.storage.location import location
from faceloom.storage.whole_files import write_table
from tests.people.embeddings import LIMIT, scattered, singles
from tests.shards.embedded import embedded_dataset

IN_BLOCK = 20


@pytest.fixture(scope="module")
def _cluster():
    connect("local")


def search_blocks(root, blocks, monkeypatch):
    """Check a search of made-up tracks, of which a tenth are copies and a third have no samples. Returns what it took."""
    random, count, cost = np.random.default_rng(0), blocks * IN_BLOCK, Counter()
    faces, motion = np.zeros((count, 30), np.uint64), np.zeros((count, 30, 9), np.int8)
    _make_up(random, faces, motion)
    _copy(random, faces, motion, *random.permutation(count)[: count // 5].reshape(2, -1))
    rows = [
        dict.fromkeys(["dataset", "source_key", "clip_id"], str(at // 10))
        | {"part": at // IN_BLOCK, "looks": 30, "faces": faces[at].tobytes(), "motion": motion[at].tobytes()}
        | {"samples": [str(at)] if at % 3 else []}
        for at in range(count)
    ]
    table = pa.Table.from_pylist(rows, tracks.SCHEMA)

    def counted(tables):
        for each in tables:
            cost["bytes"] += each.nbytes
            yield each

    def read_blocks(_extract, block_numbers, columns):
        return counted(table.select(columns).slice(block * IN_BLOCK, IN_BLOCK) for block in block_numbers)

    (root / "catalogue").mkdir(parents=True)
    monkeypatch.setattr(search, "Catalogue", lambda *_: SimpleNamespace(update=lambda *_: 0, read_blocks=read_blocks))
    monkeypatch.setattr(search, "list_versions", lambda *_: ("",) * blocks)
    monkeypatch.setattr(stripes, "receive_parcels", lambda *given: counted(exchange.receive_parcels(*given)))
    monkeypatch.setattr(_tasks, "is_connected", lambda: False)
    monkeypatch.setattr(_tasks, "_map_here", lambda work, jobs: (cost.update(tasks=1) or work(job) for job in jobs))
    monkeypatch.setattr(DatasetRecord, "checksum", "")
    shards = [SimpleNamespace(part=block, samples=IN_BLOCK) for block in range(blocks)]
    found = search.CopySearch(root, DatasetRecord.model_construct(shards=shards, config={})).find().alignments
    expected = find_alignments(tracks.join_signatures(table), np.arange(count) // 10, pairwise=True)
    assert found.tolist() == [list(pair) for pair in expected if rows[pair[0]]["samples"] or rows[pair[1]]["samples"]]
    assert count // 15 < len(found) < len(expected)
    return cost


def test_tasks_and_bytes_of_the_search_for_copies_grow_like_the_dataset(tmp_path, monkeypatch):
    for name, value in {"_SAMPLES_PER_STRIPE": IN_BLOCK, "VOLUME_BLOCKS": 1, "MAX_TASKS": 32}.items():
        monkeypatch.setattr(search, name, value)
    monkeypatch.setattr(exchange, "_DIRECT_BYTES", 50_000)
    monkeypatch.setattr(stripes, "_MIN_GUESTS", 1)
    costs = {blocks: search_blocks(tmp_path / str(blocks), blocks, monkeypatch) for blocks in (8, 32, 96)}
    for blocks, cost in costs.items():
        assert 3 * min(blocks, 32) < cost["tasks"] <= 5 * min(blocks, 32)
        assert cost["bytes"] / blocks < 1.25 * costs[8]["bytes"] / 8


def test_a_parcel_that_was_damaged_or_taken_down_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr(exchange, "_DIRECT_BYTES", 0)
    (tmp_path / "catalogue").mkdir()
    parcels = exchange.send_parcels(tmp_path, lambda rows: [(7, pa.table({"a": rows}))], [[1, 2]], "stripe")[7]
    assert next(exchange.receive_parcels(tmp_path, parcels)).to_pydict() == {"a": [1, 2]}
    (file,) = (tmp_path / "catalogue").iterdir()
    for spoil in (lambda: file.write_bytes(file.read_bytes()[::-1]), lambda: remove_stale_volumes(tmp_path, None)):
        spoil()
        with pytest.raises(UserError, match="run the same command again"):
            next(exchange.receive_parcels(tmp_path, parcels))
    assert not file.exists()


@pytest.mark.usefixtures("_cluster")
def test_tasks_find_the_same_people_among_lookalikes(monkeypatch):
    random = np.random.default_rng(0)
    person = random.integers(0, 1700, 2600)
    embeddings = scattered(random, 1700, 0.5)[person] + scattered(random, 2600, 0.25)
    links = ClusterConstraints(
        groups.NO_PAIRS, np.argsort(person).reshape(-1, 2)[::4], random.integers(-9, 2, 2600).clip(-1)
    )

    def find():
        barred = cluster_by_identity(embeddings, np.ones(2600, bool), links, LIMIT).get_face_track_clusters()
        return [each.tolist() for each in (barred, *update.cluster_face_tracks(make_face_tracks(embeddings), LIMIT))]

    expected = find()
    monkeypatch.setattr(index, "_POINTS_PER_TASK", 600)
    monkeypatch.setattr(groups, "_MIN_CLUSTERS_FOR_TASKS", 1)
    monkeypatch.setattr(groups, "_SHARED_FROM", 1000)
    assert find() == expected


@pytest.mark.usefixtures("_cluster")
def test_the_files_are_the_same_from_slices_and_from_a_task(tmp_path, monkeypatch):
    def find(name):
        root = embedded_dataset(tmp_path / name, *singles("v", 0, 0.1, 3, 3.48, 6, 6.48))
        step.find_people(root, columns=["clip_id"])
        return [(root / file).read_bytes() for file in (people.PEOPLE_NAME, "README.md")]

    expected = find("here")
    monkeypatch.setattr(face_tracks, "_SLICE", 2)
    assert find("sliced") == expected
    monkeypatch.setattr(offload, "_MAX_DRIVER_BYTES", -1)
    monkeypatch.setattr(people, "_STREAMED_BYTES", 0)
    assert find("aside") == expected
    assert (
        offload.offload_if_large(lambda _: os.getpid(), tmp_path, DatasetRecord.load(tmp_path / "here"), 1)
        != os.getpid()
    )


def test_only_the_wanted_columns_of_many_remote_people_are_fetched(tmp_path, s3, monkeypatch):
    table = pa.table({"chosen": np.ones(400_000, bool), "t0_s": np.random.default_rng(0).random(400_000)})
    write_table(tmp_path / people.PEOPLE_NAME, table)
    root, asked, read_range = location(s3.put_folder(tmp_path, "set")), [], column_ranges.read_range
    monkeypatch.setattr(column_ranges, "_WHOLE_BYTES", 1000)
    monkeypatch.setattr(column_ranges, "read_range", lambda *given: asked.append(given[2]) or read_range(*given))
    assert people.read_people(root, ["chosen"]) == table.select(["chosen"])
    assert 0 < sum(asked) < table.nbytes / 2
    write_table(root / people.PEOPLE_NAME, table[1000:])
    assert people.read_people(root, ["t0_s"]) == table[1000:].select(["t0_s"])


@pytest.mark.parametrize("requests", [2, 3])
def test_remote_people_may_be_replaced_while_they_are_read(s3, tmp_path, monkeypatch, requests):
    table = pa.table(dict.fromkeys(("t0_s", "t1_s"), np.random.default_rng(0).random(100_000)))
    write_table(tmp_path / people.PEOPLE_NAME, table)
    root, asked, read_range = location(s3.put_folder(tmp_path, "set")), [], column_ranges.read_range

    def read_and_replace(*given):
        if len(asked) == requests:
            write_table(root / people.PEOPLE_NAME, table[:30_000])
        asked.append(given)
        return read_range(*given)

    monkeypatch.setattr(column_ranges, "_WHOLE_BYTES", 1000)
    monkeypatch.setattr(column_ranges, "read_range", read_and_replace)
    assert people.read_people(root, ["t1_s"]) == table[:30_000].select(["t1_s"])
