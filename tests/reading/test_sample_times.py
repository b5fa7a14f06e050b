"""Each sample's ``t0_s`` and ``t1_s`` are its own, even in the row that also stands for the whole video."""

from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import webdataset

import faceloom
from faceloom.arrow.changed_columns import with_columns
from faceloom.duplicates.equal_files import mask_shared_places, read_places
from faceloom.managing.repack import repack
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.layers import filled_tars
from tests.archives import unpack
from tests.shards.casts import Role, cast, scene

ARCHIVES = sorted((Path(__file__).parents[1] / "stored_data").glob("*.tar.xz"))
SPANS = [(3.0, 7.0), (22.5, 26.5), (26.5, 30.5)]


@pytest.fixture
def talks(tmp_path):
    late = scene("late.mp4", Role("anna", t0_s=22.5, samples=2))
    return cast(
        tmp_path / "talks", late, scene("none.mp4", t1_s=9.0), scene("part.mp4", Role("bo", t0_s=3.0), t1_s=60.0)
    )


def spans(rows):
    return sorted((row["t0_s"], row["t1_s"]) for row in rows.to_pylist())


def test_the_table_its_conditions_and_sql_agree_on_the_first_sample(talks):
    opened = faceloom.open(talks)
    assert spans(opened.samples()) == SPANS
    assert spans(opened.samples(where="t0_s > 20 AND t1_s < 27")) == [(22.5, 26.5)]
    assert spans(opened.sql("SELECT * FROM ledger WHERE outcome = 'kept'")) == SPANS
    assert spans(opened.sql("SELECT t0_s, t1_s FROM ledger WHERE outcome != 'kept'")) == [(0.0, 9.0)]


def test_repacks_keep_the_times_without_reading_a_tar(talks, tmp_path):
    repack(talks, tmp_path / "once", 2)
    repack(tmp_path / "once", tmp_path / "twice", 1)
    for tar in tmp_path.glob("*/shards/*.tar"):
        tar.write_bytes(b"")
    for name in ("once", "twice"):
        rows = faceloom.open(tmp_path / name).samples()
        assert spans(rows) == SPANS
        assert set(rows.column_names) == set(faceloom.open(talks).samples().column_names)


@pytest.mark.parametrize("missing", [["stretches"], ["stretches", "t0_s", "t1_s"]])
def test_a_ledger_without_the_times_of_samples_still_shares_its_footage_with_a_newer_one(tmp_path, missing):
    new, old = (cast(tmp_path / name, scene("late.mp4", Role("anna", t0_s=22.5))) for name in ("new", "old"))
    for path in old.glob("ledger/*.parquet"):
        pq.write_table(pq.read_table(path).drop_columns(missing), path)
    assert len(faceloom.open(old).samples(["t0_s", "t1_s"])) == 1
    new_places, old_places = (
        with_columns(read_places(SampleTable(root)), file=pa.array(["checksum"])) for root in (new, old)
    )
    is_shared = mask_shared_places(old_places, new_places, or_possibly="t0_s" in missing)
    assert is_shared.tolist() == [True]


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name.removesuffix(".tar.xz"))
def test_the_times_of_every_release_are_those_of_the_stored_frames(tmp_path, archive):
    unpack(archive, tmp_path)
    roots = [path for name in ("dataset", "*/dataset", "repack", "split*") for path in tmp_path.glob(name)]
    roots = [root for root in roots if root.parent.name in (tmp_path.name, "finished", "reviewed", "paper", "extended")]
    assert roots
    for root in roots:
        rows = faceloom.open(root).samples(["t0_s", "t1_s"], scope="stored").to_pylist()
        samples = webdataset.WebDataset(list(map(str, filled_tars(root))), shardshuffle=False).decode()
        for row, sample in zip(rows, samples, strict=True):
            pts_s = sample["meta.json"]["pts_s"]
            assert row["t0_s"] == pytest.approx(pts_s[0], abs=1e-5)
            assert 0 < row["t1_s"] - pts_s[-1] < 0.11  # The last frame is shown for about 1/12 s.


def test_a_time_that_only_a_damaged_tar_has_is_null(tmp_path, caplog):
    unpack(ARCHIVES[0].with_name("0.1.0.tar.xz"), tmp_path)
    for tar in filled_tars(tmp_path / "dataset"):
        tar.write_bytes(b"")
    assert faceloom.open(tmp_path / "dataset").samples(["t0_s", "t1_s"]).to_pydict() == {
        "t0_s": [None, None],
        "t1_s": [None, None],
    }
    assert "meta.json" in caplog.text
