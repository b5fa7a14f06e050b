"""A table that was applied before some of its videos arrived never gives a wrong answer in silence."""

import shlex
import shutil
from dataclasses import replace

import pyarrow.parquet as pq
import pytest

import faceloom
from faceloom.audit.sql import ask
from faceloom.builder.steps.tables import check_tables
from faceloom.curation.ledger import Decision
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.rules.outcome import Kept, Rejected
from faceloom.errors import UserError
from faceloom.exports.options import ExportOptions
from faceloom.exports.plan import prepare
from faceloom.features.columns.table import join_table
from faceloom.managing.repack import repack
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.shards.repair.block_swap import swap_blocks
from faceloom.shards.verify import verify
from tests.curation.ledgers import write_whole_dataset
from tests.ingest.user_tables import column, table

ONE, TWO, THREE = (Decision(Clip("set", f"{name}.mp4", f"/{name}.mp4"), Kept()) for name in ("one", "two", "three"))
TOO_SHORT = Rejected("too_short", 1, 2)
WHERE = "NOT with_copies(exam)"


def grow(root, *blocks):
    """Rewrite the dataset with these blocks, as the continuation of what it was."""
    before = DatasetRecord.load(root)
    record = write_whole_dataset(root, blocks)
    manifest = record.manifest.of(record.manifest.sha256, len(blocks[-1]), 9, tuple(map(len, blocks[:-1])))
    record.model_copy(update={"manifest": manifest, "continues": (*before.continues, before.checksum)}).save(root)


def get_advice(message):
    return shlex.split(str(message).rpartition("run: faceloom ")[2])


@pytest.fixture
def dataset(tmp_path):
    write_whole_dataset(tmp_path / "my set", [[ONE, TWO]])
    return tmp_path / "my set"


@pytest.fixture
def grown(dataset):
    join_table(dataset, table(dataset, "two\nthree", "exam.txt"), skip_unknown=True)
    grow(dataset, [ONE, TWO], [THREE])
    return dataset


@pytest.mark.parametrize(
    "read",
    [
        lambda root: repack(root, root.with_name("out"), 9, where=WHERE),
        lambda root: faceloom.open(root).samples(where="Exam IS NULL"),
        lambda root: faceloom.open(root).samples(["exam"]),
        lambda root: faceloom.open([root]).samples(where=WHERE),
        lambda root: ask(root, 'SELECT clip_id FROM ledger WHERE "exam" IS NULL'),
        lambda root: prepare(root, root.with_name("out"), "folder", ExportOptions(5, caption="a person", where=WHERE)),
    ],
    ids=["repack", "where", "column", "mix", "sql", "export"],
)
def test_every_reader_refuses_with_the_command_that_joins_again(grown, run, read):
    with pytest.raises(UserError, match="measures/exam was joined before") as refusal:
        read(grown)
    assert run(*get_advice(refusal.value))[0] == 0
    read(grown)
    assert column(grown, "source_key", where=WHERE) == ["one.mp4"]


def test_a_mix_does_not_fill_an_outdated_column_with_nulls(grown, tmp_path):
    write_whole_dataset(other := tmp_path / "other", [[Decision(Clip("more", "four.mp4", "/four.mp4"), Kept())]])
    join_table(other, table(other, "four", "exam.txt"))
    with pytest.raises(UserError, match="measures/exam was joined before"):
        faceloom.open([grown, other]).samples()


def test_the_same_command_adds_new_values_but_changes_no_old_ones(grown):
    with pytest.raises(UserError, match="add --replace"):
        join_table(grown, table(grown, "one\nthree", "exam.txt"))
    assert join_table(grown, table(grown, "two\nthree", "exam.txt")).has_changed
    assert column(grown, "exam") == [None, True, True]


def test_a_table_of_an_earlier_version_is_refused_too(grown):
    shutil.rmtree(grown / "tables")
    with pytest.raises(UserError, match="--table FILE --name exam --skip-unknown --replace"):
        column(grown, "source_key", where=WHERE)


def test_the_rest_of_the_dataset_stays_usable(grown):
    assert verify(grown) == []
    assert len(column(grown, "source_key", where="dataset <> 'exam' -- not the exam")) == 3
    assert "measures/exam was joined before" in check_tables(grown, [])[0]


def test_a_repack_does_not_make_an_outdated_table_look_current(grown, tmp_path):
    assert repack(grown, tmp_path / "out", 9).left_out == ("measures/exam",)
    assert "exam" not in faceloom.open(tmp_path / "out").samples().column_names


def test_a_takedown_leaves_a_table_current(dataset, run):
    join_table(dataset, table(dataset, "two", "exam.txt"))
    assert run("takedown", dataset, "--source", "one.mp4")[0] == 0
    assert column(dataset, "exam") == [True]


@pytest.mark.parametrize("change", ["lost sample", "new sample", "lost ledger"])
def test_a_repair_keeps_the_values_of_rejected_clips_unless_it_may_have_added_samples(tmp_path, change):
    rejected = replace(THREE, outcome=TOO_SHORT)
    record = write_whole_dataset(root := tmp_path / "set", [[ONE, TWO, rejected]])
    join_table(root, table(root, "two\nthree", "exam.txt"))
    repaired = [ONE, TWO, THREE] if change == "new sample" else [ONE, replace(TWO, outcome=TOO_SHORT), rejected]
    write_whole_dataset(tmp_path / "repaired", [repaired])
    shutil.copytree(tmp_path / "repaired", root / "next")
    if change == "lost ledger":
        ledger_path(root, 0).unlink()
    swap_blocks(root, record, [0])
    assert verify(root) == []
    assert len(pq.read_table(root / "measures/exam/part-00000.parquet")) == 2
    query = "SELECT source_key FROM ledger WHERE exam ORDER BY 1"
    if change == "lost sample":
        assert ask(root, query).rows == (("three.mp4",), ("two.mp4",))
    else:
        with pytest.raises(UserError, match="was joined before"):
            ask(root, query)


def test_a_build_names_the_captions_that_wait_for_new_samples(dataset, run):
    run("captions", dataset, "--table", table(dataset, "video,caption\none,A man\nthree,A woman"))
    run("captions", dataset, "--table", table(dataset, "video,caption\ntwo,A child\nfour,A dog", "other.csv"))
    assert check_tables(dataset, []) == []
    grow(dataset, [ONE, TWO], [THREE])
    (note,) = check_tables(dataset, [])
    assert "t.csv has captions for 1 new sample" in note
    assert check_tables(dataset, []) == [note]
    assert run(*get_advice(note))[0] == 0
    assert column(dataset, "caption") == ["A man", "A child", "A woman"]
    assert check_tables(dataset, []) == []


@pytest.mark.parametrize("lost", ["t.csv", "my set/tables"])
def test_a_table_of_captions_that_cannot_be_checked_is_mentioned(dataset, tmp_path, run, lost):
    run("captions", dataset, "--table", table(dataset, "video,caption\none,A man\nthree,A woman"))
    (tmp_path / lost).rename(tmp_path / "elsewhere")
    assert check_tables(dataset, []) == []
    grow(dataset, [ONE, TWO], [THREE])
    assert "may have captions for 1 new sample" in check_tables(dataset, [])[0]


def test_a_build_checks_the_tables_of_captions_of_the_build_that_it_reuses(dataset, tmp_path, run):
    run("captions", dataset, "--table", table(dataset, "video,caption\nthree,A woman"))
    write_whole_dataset(tmp_path / "new", [[ONE, TWO, THREE]])
    (note,) = check_tables(tmp_path / "new", [dataset])
    assert run(*get_advice(note))[0] == 0
    assert column(tmp_path / "new", "caption") == [None, None, "A woman"]
