"""``explain``, ``what-if`` and a spot check read a few blocks of many."""

import shutil

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from bench.scaling.scale_audit import write
from faceloom.audit.explain import explain
from faceloom.audit.marks.spot_check import sample_spot_check
from faceloom.audit.prediction import random_subset
from faceloom.errors import UserError
from faceloom.people.step import find_people
from faceloom.shards.catalogue import tables as catalogue
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import NEXT_RECORD_NAME, DatasetRecord, ManifestSummary
from faceloom.shards.decisions.left_out import REPLACED_REASON, get_reasons_by_clip
from faceloom.shards.decisions.places import read_sample_spans
from faceloom.shards.decisions.sample_places import READER_CATALOGUE_TABLES
from faceloom.storage.location import location
from faceloom.takedown.findings import Request
from tests.curation.large_ledgers import write_fragments
from tests.duplicates.copied_videos import ids
from tests.shards.decided import decide
from tests.shards.embedded import embedded_dataset
from tests.shards.revised import BAD, NEW_TALK, OLD, OTHER, grow
from tests.takedown.datasets import take


@pytest.fixture(autouse=True)
def small_volumes(monkeypatch):
    for name, value in {
        "VOLUME_BLOCKS": 2,
        "MIN_CATALOGUE_BLOCKS": 2,
        "INDEX_BLOCKS": 8,
        "MIN_INDEXED_BLOCKS": 2,
    }.items():
        monkeypatch.setattr(catalogue, name, value)


def test_only_the_files_of_the_index_add_requests(tmp_path, s3, run):
    counts = []
    for blocks in (8, 24):
        write(tmp_path / str(blocks), blocks, 20 * blocks)
        root = (tmp_path / f"{blocks}/dataset").rename(
            tmp_path / f"set{blocks}"
        )  # no export beside it, as in the bucket
        first = read_sample_spans(root, [0]).to_pylist()
        names = first[1]["clip_id"], first[0]["source_key"]  # a dropped sample, and the copy of another
        expected = [run("explain", root, name, "--json")[:2] for name in names]
        Catalogue(root).update([LEDGER_CATALOGUE_TABLE])
        url = s3.put_folder(root, f"set{blocks}")
        for name, answer in zip(names, expected, strict=True):
            s3.lines.clear()
            assert run("explain", url, name, "--json")[:2] == (0, answer[1])
            assert s3.count("prefix=.*(ledger|shards|telemetry|catalogue)") == 0
            counts.append(len(s3.lines) - blocks // catalogue.INDEX_BLOCKS)
    assert counts[:2] == counts[2:]
    assert max(counts) <= 40


def test_further_blocks_of_a_volume_add_no_request_to_a_spot_check(tmp_path, s3, monkeypatch):
    monkeypatch.setattr(catalogue, "VOLUME_BLOCKS", 8)
    counts = []
    for blocks in (3, 8):
        write(tmp_path / str(blocks), blocks, 10 * blocks)
        Catalogue(root := tmp_path / f"{blocks}/dataset").update(READER_CATALOGUE_TABLES)
        remote = location(s3.put_folder(root, f"set{blocks}"))
        s3.lines.clear()
        assert sample_spot_check(SampleTable(remote), 20, np.random.default_rng(0))[0].check.moments == 10
        counts.append(len(s3.lines))
    assert 0 < counts[0] == counts[1] <= 40


def test_reasons_are_those_of_the_whole_table(tmp_path):
    write(tmp_path, 4, 24)
    Catalogue(root := tmp_path / "dataset").update([LEDGER_CATALOGUE_TABLE])
    told = {}
    for clip in read_sample_spans(root)["track"].unique().to_pylist():
        told |= {name: reason.partition(" (")[0] for name, reason in explain(root, clip).left_out.items()}
    assert told == get_reasons_by_clip(SampleTable(root).read_left_out())
    assert len(set(told.values())) > 1


def test_the_blocks_of_an_unfinished_run_are_found(tmp_path, s3):
    write(tmp_path, 5, 50)
    record, (clip,) = (
        DatasetRecord.load(root := tmp_path / "dataset"),
        read_sample_spans(root, [4])["clip_id"][:1].to_pylist(),
    )
    begun = record.model_copy(update={"complete": False, "ledger": (), "shards": ()})
    begun.save(root)
    assert explain(s3.put_folder(root, "new"), clip).part == 4
    begun.save(root, NEXT_RECORD_NAME)
    record.model_copy(update={"ledger": record.ledger[:4], "manifest": ManifestSummary.of("", 4, 1)}).save(root)
    Catalogue(root).update([LEDGER_CATALOGUE_TABLE])
    assert explain(s3.put_folder(root, "growing"), clip).part == 4


def test_the_index_follows_revisions_and_takedowns_and_may_be_damaged(tmp_path):
    find_people(root := embedded_dataset(tmp_path / "set", OLD, BAD, OTHER))
    decide(root, "drop", "talk.mp4", 6)
    Catalogue(root).update([LEDGER_CATALOGUE_TABLE])
    outdated = explain(grow(root), "talk.mp4")
    assert list(outdated.left_out) == ids(NEW_TALK)[1:]
    Catalogue(root).update([LEDGER_CATALOGUE_TABLE])
    assert explain(root, "talk.mp4") == outdated
    assert set(explain(root, ids(OLD)[0]).left_out.values()) == {REPLACED_REASON}
    take([root], Request(sources=("other.mp4",)))
    (index,) = root.glob("catalogue/ledger-index-*")
    assert [bool(each) for each in pq.read_table(index)["hashes"].to_pylist()] == [True, True, False, True, True]
    with pytest.raises(UserError, match="no processed video"):
        explain(root, "other.mp4")
    index.write_bytes(b"damaged")
    damaged = explain(root, "talk.mp4")
    shutil.rmtree(root / "catalogue")
    assert explain(root, "talk.mp4") == damaged


@pytest.mark.parametrize("surveyed", [100, 1024])
def test_what_if_draws_each_part_of_the_footage_in_its_share(tmp_path, monkeypatch, surveyed):
    monkeypatch.setattr(random_subset, "_MAX_SURVEYED_BLOCKS", surveyed)
    sizes = [60] * 100 + [20] * 100  # minutes; the first half of the blocks has three quarters
    blocks = (pa.table({"clip_id": list(map(str, range(n))), "duration_s": [60.0] * n}) for n in sizes)
    root = write_fragments(tmp_path, blocks, {})
    drawn, scale = random_subset.pick_random_videos(root, range(200), 7200)
    minutes = np.bincount(np.array(list(drawn)) // 50, list(map(len, drawn.values())))
    assert minutes * scale == pytest.approx([3000, 3000, 1000, 1000], rel=0.15)
    assert minutes.sum() == pytest.approx(120, rel=0.1)
    assert 24 <= len(drawn) <= 32
    assert len({clip for rows in drawn.values() for clip in rows["clip_id"].to_pylist()}) > 30
    assert random_subset.pick_random_videos(root, range(200), 7200) == (drawn, scale)
    drawn, scale = random_subset.pick_random_videos(root, range(200), 60 * sum(sizes))
    assert (list(map(len, drawn.values())), scale) == (sizes, 1)
