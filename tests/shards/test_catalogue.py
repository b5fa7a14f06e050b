"""The catalogue gives what the blocks give, for fewer requests."""

import hashlib
import shutil

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from faceloom.errors import UserError
from faceloom.shards.catalogue import tables as catalogue
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.tables import Catalogue, CatalogueTable, remove_volumes
from faceloom.shards.dataset import DatasetRecord, ManifestSummary, ledger_path
from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.storage.location import location
from faceloom.storage.whole_files import write_table
from tests.s3 import BUCKET


@pytest.fixture(autouse=True)
def small_volumes(monkeypatch):
    monkeypatch.setattr(catalogue, "VOLUME_BLOCKS", 4)
    monkeypatch.setattr(catalogue, "MIN_CATALOGUE_BLOCKS", 2)


def block(block):
    """Some are empty, and the first two lack a column."""
    ids = pa.array([f"{block}.{row}" for row in range((block + 1) % 3)], pa.string())
    later = {"track": ids} if block > 1 else {}
    return pa.table({"clip_id": ids, **later, "marks": pa.array([[block]] * len(ids), pa.list_(pa.int8()))})


def seal(root, tables):
    for block, table in enumerate(tables):
        write_table(ledger_path(root, block), table)
    ledger = tuple(hashlib.sha256(ledger_path(root, block).read_bytes()).hexdigest() for block in range(len(tables)))
    empty = {"config": {}, "config_fingerprint": "", "fingerprints": {}, "licences": ()}
    DatasetRecord(complete=True, manifest=ManifestSummary.of("", len(tables), 1), ledger=ledger, **empty).save(root)
    return Catalogue(root)


def stored(root):
    return {path.name: path.read_bytes() for path in sorted((root / "catalogue").iterdir())}


def read(root, columns=None, blocks=None):
    return [
        (table.column_names, len(table), table.to_pylist()) for _, table in iter_ledger_fragments(root, columns, blocks)
    ]


@pytest.mark.parametrize("columns", [None, ["marks", "track", "clip_id"], ["track"], ["unknown"]])
def test_blocks_come_back_as_they_were_written(tmp_path, columns):
    found, blocks = seal(tmp_path, [block(block_number) for block_number in range(10)]), [0, 1, 2, 3, 9, 6, 10]
    write_table(ledger_path(tmp_path, 10), block(10))  # of a run that is adding footage
    expected, whole = read(tmp_path, columns, blocks), list(found.read(LEDGER_CATALOGUE_TABLE))
    found.update([LEDGER_CATALOGUE_TABLE])
    for block_number in range(10):
        ledger_path(tmp_path, block_number).unlink()
    assert read(tmp_path, columns, blocks) == expected
    assert list(found.read(LEDGER_CATALOGUE_TABLE)) == whole
    assert whole[0]["part"].to_pylist() == [0, 1, 1, 3]


def test_only_new_and_changed_blocks_are_read_and_history_leaves_no_trace(tmp_path):
    made, tables = [], [block(block_number) for block_number in range(10)]
    extract = CatalogueTable("own", 1, lambda _root, block, _version: made.append(block) or tables[block])
    seal(tmp_path, tables[:6]).update([extract])
    tables[1] = block(13)
    seal(tmp_path, tables).update([extract])
    Catalogue(tmp_path).update([extract])
    assert made == [*range(6), 1, 6, 7, 8, 9]
    grown = stored(tmp_path)
    shutil.rmtree(tmp_path / "catalogue")
    Catalogue(tmp_path).update([extract])
    assert stored(tmp_path) == grown
    assert len(grown) == 3


def test_outdated_and_damaged_files_change_no_answer(tmp_path, caplog):
    tables = [block(block_number) for block_number in range(8)]
    seal(tmp_path, tables).update([LEDGER_CATALOGUE_TABLE])
    tables[1] = block(13)
    seal(tmp_path, tables)
    (second,) = tmp_path.glob("catalogue/ledger-00004-*")
    second.write_bytes(second.read_bytes().replace(b"4.0", b"4.9"))
    assert [rows for _, _, rows in read(tmp_path)] == [table.to_pylist() for table in tables]
    assert f"{second.name} cannot be read" in caplog.text


def test_a_damaged_block_is_not_hidden(tmp_path):
    found = seal(tmp_path, [block(block_number) for block_number in range(12)])
    ledger_path(tmp_path, 1).write_bytes(b"damaged")
    pq.write_table(block(13), ledger_path(tmp_path, 9))
    found.update([LEDGER_CATALOGUE_TABLE])
    assert found.list_stored_blocks(LEDGER_CATALOGUE_TABLE) == {4, 5, 6, 7}
    with pytest.raises(UserError, match=r"part-00001\.parquet cannot be read"):
        read(tmp_path)
    remove_volumes(tmp_path, [6])
    assert stored(tmp_path) == {}


def test_a_remote_reader_fetches_only_its_columns_and_lists_nothing(s3, monkeypatch):
    from faceloom.storage import transfers

    root, random = location(f"s3://{BUCKET}/catalogued"), np.random.default_rng(0)
    tables = [pa.table({"clip_id": [str(block)], "wide": [random.bytes(2**20)], "last": [block]}) for block in range(4)]
    seal(root, tables).update([LEDGER_CATALOGUE_TABLE])
    s3.lines.clear()
    fetched, real = [], transfers.read_bytes
    monkeypatch.setattr(transfers, "read_bytes", lambda *given: fetched.append(real(*given)) or fetched[-1])
    found = read(root, ["clip_id", "last"], range(4))
    assert [rows for _, _, rows in found] == [[{"clip_id": str(block), "last": block}] for block in range(4)]
    assert sum(map(len, fetched)) < 2**20
    assert [rows for _, _, rows in read(root, None, range(4))] == [table.to_pylist() for table in tables]
    assert [line for line in s3.lines if "/ledger/" in line or "list-type" in line] == []
