"""Read the checksums of source files from the stored analysis.

They stand in for the column ``file_checksum`` where a ledger lacks it, or is damaged.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import pyarrow as pa

from faceloom.shards.catalogue.tables import Catalogue, CatalogueTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.analysis import AnalysisError, list_versions, read_columns, read_record
from faceloom.storage.whole_files import map_blocks

_ANALYSIS_TABLE = "parts"
"""The table of the analysis that holds the checksums. Its stored name refers to runs of frames and not to blocks, so a
manifest entry may have several rows.
"""
_CHECKSUMS_SCHEMA = pa.schema(dict.fromkeys(("clip_id", "source"), pa.string()))
"""The columns that are returned. ``source`` holds the checksum."""


def read_stored_checksums(root: Path, block_numbers: Sequence[int]) -> pa.Table:
    """Return the ``clip_id`` and the checksum, in the column ``source``, of the analysed manifest entries in some blocks.

    The checksum covers a separate audio file only if that was used.
    """
    record = DatasetRecord.load(root)

    # `record.ledger` has the sha256 of each block's ledger fragment, once the dataset is complete.
    def read(block: int) -> pa.Table:
        return read_block_checksums(root, block, record.ledger[block] if block < len(record.ledger) else None)

    # Take all columns from the catalogue. `read` supplies the blocks that are not read from there.
    blocks = Catalogue(root, record).read_blocks(
        FILES_CATALOGUE_TABLE, block_numbers, None, partial(map_blocks, root, read)
    )
    return pa.concat_tables([_CHECKSUMS_SCHEMA.empty_table(), *blocks])


def read_block_checksums(root: Path, block: int, ledger: str | None = None) -> pa.Table:
    """Return the ``clip_id`` and the checksum, in the column ``source``, of the analysed manifest entries in one block.

    The table is empty if the block's analysis is missing or damaged.

    Args:
        ledger: The sha256 of the block's ledger fragment. If None, the fragment is read to compute it.
    """
    with suppress(AnalysisError):
        return _read_checksums(root, block, ledger)
    return _CHECKSUMS_SCHEMA.empty_table()


def _read_checksums(root: Path, block: int, fragment_sha256: str | None) -> pa.Table:
    """Return one row for each manifest entry of a block that has a checksum. Raise :class:`AnalysisError` if the
    analysis is unreadable.
    """
    if _ANALYSIS_TABLE not in (record := read_record(root, block, fragment_sha256)).tables:
        return _CHECKSUMS_SCHEMA.empty_table()
    rows = read_columns(root, _ANALYSIS_TABLE, block, record, _CHECKSUMS_SCHEMA.names).to_pylist()
    return pa.Table.from_pylist(
        list({row["clip_id"]: row for row in rows if row["source"]}.values()), _CHECKSUMS_SCHEMA
    )


def _make_block_table(root: Path, block: int, version: str) -> pa.Table:
    """Return the checksums of one block for the catalogue, given its version from :func:`list_versions`."""
    # A version starts with the sha256 of the block's ledger fragment, and is empty for a block without analysis.
    return _read_checksums(root, block, version.split()[0]) if version else _CHECKSUMS_SCHEMA.empty_table()


FILES_CATALOGUE_TABLE = CatalogueTable("files", 1, _make_block_table, partial(list_versions, _ANALYSIS_TABLE))
"""Declares how the catalogue stores the checksums."""
