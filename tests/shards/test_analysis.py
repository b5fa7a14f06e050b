"""The stored analysis is verified, sized and taken down with its dataset."""

import json
import shutil
from dataclasses import replace
from hashlib import sha256

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.managing.repack import repack
from faceloom.shards.dataset import ledger_path
from faceloom.shards.side_tables.analysis import (
    BlockAnalysis,
    record_path,
    remove_uncommitted,
    table_path,
    write_analysis,
)
from faceloom.shards.side_tables.receipts import read_receipts
from faceloom.shards.verify import verify
from faceloom.storage.whole_files import write_table
from faceloom.takedown.findings import Request
from tests.curation.ledgers import write_whole_dataset
from tests.shards.analysed import add_analysis, analysed_clips, tables_of
from tests.shards.damaged_analysis import BLOCKS, CENSUS, DAMAGE, RECORD, TEMPORARY, TRACKS, flip, span
from tests.takedown import shared_shots
from tests.takedown.datasets import decision, files, take

OTHERS = {decision(name).clip.clip_id for name in "bcde"}


@pytest.fixture(scope="module")
def built(tmp_path_factory):
    root = tmp_path_factory.mktemp("analysed") / "set"
    write_whole_dataset(root, BLOCKS)
    return add_analysis(root)


@pytest.fixture
def root(built, tmp_path):
    return shutil.copytree(built, tmp_path / "set")


@pytest.mark.parametrize(("damage", "named", "why"), DAMAGE.values(), ids=DAMAGE)
def test_damage_is_named_by_verify_and_hides_nobody_from_a_takedown(root, damage, named, why):
    damage(root)
    problems = verify(root)
    assert [problem.file for problem in problems] == named
    assert all(why in problem.message and "delete" in problem.message for problem in problems)
    take([root])
    assert verify(root) == []
    assert OTHERS >= analysed_clips(root) >= {decision("b").clip.clip_id}
    assert not (root / TEMPORARY).exists()


def test_verify_says_what_it_checked_and_its_remedy_leaves_a_whole_dataset(root, run):
    assert "intact, including the stored analysis of 4 blocks" in run("verify", root)[1]
    flip(root / CENSUS)
    code, told, _ = run("verify", root)
    assert code == 1
    for pattern in told.partition("; delete ")[2].partition(":")[0].split(" and "):
        for path in root.glob(pattern):
            path.unlink()
    assert "intact, including the stored analysis of 3 blocks" in run("verify", root)[1]
    shutil.rmtree(root / "analysis")
    assert run("verify", root)[1].endswith("every file is intact\n")


def test_the_checksums_of_an_export_need_no_record_and_go_with_their_clips(root):
    write_analysis(root, 2, [tables_of("other")], ledger_path(root, 2).read_bytes())  # so that block 2 loses nothing
    for block in range(4):
        write_table(
            table_path(root, "export", block), pa.table({"sha256": [sha256(bytes(n)).hexdigest() for n in range(99)]})
        )
    assert verify(root) == []
    flip(table_path(root, "export", 2))
    assert [problem.file for problem in verify(root)] == ["analysis/export/part-00002.parquet"]
    take([root])
    assert [path.name for path in (root / "analysis/export").iterdir()] == ["part-00003.parquet"]


def test_a_damaged_ledger_is_not_blamed_on_the_analysis(root):
    flip(ledger_path(root, 1))
    assert {problem.file for problem in verify(root)} == {"ledger/part-00001.parquet"}


def test_files_of_others_are_named_but_not_deleted(root):
    names = ["analysis/notes", "analysis/part-1.json", "analysis/census/part-00001.json"]
    for name in names:
        (root / name).write_text("mine")
    flip(root / RECORD)
    take([root])
    assert [problem.file for problem in verify(root)] == names


def test_a_block_that_is_written_again_keeps_no_table_of_before(root):
    write_analysis(root, 1, [{"census": tables_of("c")["census"]}], ledger_path(root, 1).read_bytes())
    assert not (root / TRACKS).exists()
    assert verify(root) == []


def test_a_run_clears_the_analysis_of_uncommitted_blocks_and_nothing_else(root):
    (root / "analysis/notes").write_text("mine")
    before = files(root)
    write_analysis(root, 7, [tables_of("c")], b"never committed", fresh=True)
    assert files(root) != before
    remove_uncommitted(root, range(len(BLOCKS)))
    assert files(root) == before


def test_a_source_that_loses_a_row_loses_its_analysis_in_every_block(root, run):
    before = files(root)
    told = run("takedown", root, "--person", "anna", "--plan")[1]
    assert "also covers the stored analysis of 4 manifest entries" in told
    assert files(root) == before

    take([root])

    assert verify(root) == []
    assert analysed_clips(root) == OTHERS
    for block, name in enumerate("bc"):
        clip_id = decision(name).clip.clip_id
        kept = BlockAnalysis(root, block).read_clip_tables(clip_id)
        assert kept == tables_of(clip_id)
        assert kept["census"].schema.metadata == {b"revision": b"1"}
    changed = {name for name, digest in files(root).items() if before.get(name) != digest}
    (receipt,) = read_receipts(root)
    assert changed >= {RECORD, CENSUS, TRACKS}
    assert {name for name in changed if name.startswith("analysis")} <= set(receipt.files)
    assert not [name for name in changed if "part-00003" in name or name == "ledger/part-00001.parquet"]
    assert take([root]) == {}


@pytest.mark.parametrize("request_", [Request(), Request(sources=("e.mp4",))])
def test_the_next_takedown_removes_what_an_older_version_has_left(root, tmp_path, request_):
    (root / "analysis").rename(tmp_path / "unseen")
    take([root])
    (tmp_path / "unseen").rename(root / "analysis")
    assert [problem.file for problem in verify(root)] == ["analysis/part-00000.json"]
    take([root], request_)
    assert verify(root) == []
    assert not record_path(root, 0).exists()
    assert analysed_clips(root) == {decision(name).clip.clip_id for name in ("cd" if request_ else "cde")}


def test_a_track_takes_the_analysis_of_its_source_from_all_datasets_that_are_named(tmp_path):
    talk, other = shared_shots.show("talk.mp4"), shared_shots.show("other.mp4")
    first = add_analysis(shared_shots.make(tmp_path / "first", talk, other))
    second = tmp_path / "second"  # with other clips of that video, which has moved
    write_whole_dataset(
        second, [[replace(moved := span("talk.mp4", 1), clip=replace(moved.clip, path="/new.mp4")), decision("b")]]
    )
    record = (add_analysis(second) / "dataset.json").read_bytes()
    request = Request(tracks=(talk[0].track,))
    take([first], request)  # as if it was killed before it came to the second
    take([first, second], request)
    assert [verify(first), verify(second)] == [[], []]
    assert [analysed_clips(first), analysed_clips(second)] == [{other[0].clip.clip_id}, {decision("b").clip.clip_id}]
    assert (second / "dataset.json").read_bytes() == record
    assert "analysis/tracks/part-00000.parquet" in read_receipts(second)[0].files


def test_stats_have_its_size_and_a_repacked_dataset_has_none(root, tmp_path, run):
    sizes = {
        name: sum(table_path(root, name, block).stat().st_size for block in range(4)) for name in ("census", "tracks")
    }
    (base,) = json.loads(run("shards", "stats", root, "--json")[1])
    assert base["analysis"] == {"blocks": 4, "tables": sizes}
    assert f"analysis: {sum(sizes.values()) / 1e6:.1f} MB for 4 of 4 blocks" in run("shards", "stats", root)[1]
    repack(root, tmp_path / "new", 4)
    assert verify(tmp_path / "new") == []
    assert "analysis" not in json.loads(run("shards", "stats", tmp_path / "new", "--json")[1])[0]


def test_the_bytes_of_the_clips_are_all_of_the_files_but_their_footers(built):
    block, paths = BlockAnalysis(built, 1), [built / CENSUS, built / TRACKS]
    bodies = sum(path.stat().st_size - pq.read_metadata(path).serialized_size - 12 for path in paths)
    assert sum(map(block.count_stored_bytes, block.clip_ids)) == bodies
