"""The checksums of the sources as the stored analysis has them. Ledgers of older versions have none."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import pyarrow as pa

from faceloom.shards._format.catalogue import Catalogue, CatalogueTable
from faceloom.shards._side_tables.analysis import AnalysisError, list_versions, read_columns, read_record
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import map_parts

_TABLE = "parts"
_FILES = pa.schema(dict.fromkeys(("clip_id", "source"), pa.string()))


def read_stored_checksums(root: Path, parts: Sequence[int]) -> pa.Table:
    """``clip_id`` and ``source`` of the analysed clips of ``parts``. An audio file counts only if it was used."""
    record = DatasetRecord.load(root)

    def read(part: int) -> pa.Table:
        return read_block_checksums(root, part, record.ledger[part] if part < len(record.ledger) else None)

    blocks = Catalogue(root, record).read_blocks(FILES_CATALOGUE_TABLE, parts, None, partial(map_parts, root, read))
    return pa.concat_tables([_FILES.empty_table(), *blocks])


def read_block_checksums(root: Path, part: int, ledger: str | None = None) -> pa.Table:
    """The same for one block, whose fragment has the sha256 ``ledger``. No rows if its analysis is missing or damaged."""
    with suppress(AnalysisError):
        return _read_files(root, part, ledger)
    return _FILES.empty_table()


def _read_files(root: Path, part: int, ledger: str | None) -> pa.Table:
    if _TABLE not in (record := read_record(root, part, ledger)).tables:
        return _FILES.empty_table()
    rows = read_columns(root, _TABLE, part, record, _FILES.names).to_pylist()
    return pa.Table.from_pylist(list({row["clip_id"]: row for row in rows if row["source"]}.values()), _FILES)


def _extract(root: Path, part: int, version: str) -> pa.Table:
    return _read_files(root, part, version.split()[0]) if version else _FILES.empty_table()


FILES_CATALOGUE_TABLE = CatalogueTable("files", 1, _extract, partial(list_versions, _TABLE))
