"""Read where each sample lies in the footage, from a narrow cached table instead of the whole ledger.

The table is part of the catalogue. Readers use it to find out quickly which samples are left out.
"""

import binascii
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa

from faceloom.errors import UserError
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE, read_verified_fragment
from faceloom.shards.catalogue.tables import VOLUME_BLOCKS, Catalogue, CatalogueTable, may_have_catalogue
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.places import (
    SAMPLE_SPANS_SCHEMA,
    SPAN_LEDGER_COLUMNS,
    extract_sample_spans,
    iter_ledger_fragments,
    list_committed_blocks,
)
from faceloom.shards.schema import CLIP_ID

SAMPLE_ID_COLUMNS = ["clip_id", "part", "track"]
"""The columns of :data:`SAMPLE_SPANS_SCHEMA` that identify a sample and its track."""
_PACKED_COLUMNS = ("clip_id", "track")
"""The columns of hexadecimal ids that the catalogue stores as numbers."""


def _make_block_table(root: Path, block: int, sha256: str) -> pa.Table:
    """Return the samples of one block as the catalogue stores them, after checking the ledger fragment against ``sha256``."""
    return pack_ids(extract_sample_spans(read_verified_fragment(root, block, sha256, SPAN_LEDGER_COLUMNS), block))


def pack_ids(samples: pa.Table) -> pa.Table:
    """Convert the columns ``clip_id`` and ``track`` to uint64. As random strings, they would take half of the time to
    read the table.

    Raises:
        UserError: If an id is not 16 hexadecimal digits.
    """
    for name in _PACKED_COLUMNS:
        if not all(map(CLIP_ID.fullmatch, ids := samples[name].to_pylist())):
            raise UserError(f"the ledger has a {name} that is not 16 hexadecimal digits")
        numbers = np.frombuffer(bytes.fromhex("".join(ids)), "<u8")
        samples = samples.set_column(SAMPLE_SPANS_SCHEMA.get_field_index(name), name, [numbers])
    return samples


def _unpack_ids(samples: pa.Table) -> pa.Table:
    """Convert the id columns that :func:`pack_ids` has packed back into hexadecimal strings."""
    for column_index, field in enumerate(samples.schema):
        # A table that was read from the ledger instead of the catalogue already has strings.
        if field.name in _PACKED_COLUMNS and field.type != pa.string():
            # Build the string array directly from the digits of all ids, and the offsets at which each id of 16 digits
            # starts.
            digits = pa.py_buffer(binascii.hexlify(np.asarray(samples[column_index], "<u8").data))
            starts = pa.py_buffer(np.arange(len(samples) + 1, dtype=np.int32) * 16)
            samples = samples.set_column(
                column_index, field.name, pa.StringArray.from_buffers(len(samples), starts, digits)
            )
    return samples


SAMPLE_SPANS_TABLE = CatalogueTable("places", 1, _make_block_table)
"""Declares how the catalogue caches the table of samples."""
READER_CATALOGUE_TABLES = (LEDGER_CATALOGUE_TABLE, SAMPLE_SPANS_TABLE)
"""The tables of the catalogue that every reader needs."""


def iter_sample_spans(
    root: Path, blocks: Sequence[int] | None, columns: Sequence[str] = SAMPLE_SPANS_SCHEMA.names
) -> Iterator[pa.Table]:
    """Yield the kept samples of ``blocks``, or of all blocks, many blocks at a time. The first table is empty.

    The catalogue's narrow table is used only if all blocks of the dataset are read.

    Args:
        columns: The columns of :data:`SAMPLE_SPANS_SCHEMA` to return.

    Raises:
        UserError: If the ledger has to be read and is damaged.
    """
    # The large column `stretches` holds the times and face boxes. Skip it if only ids are wanted.
    ledger_columns = [
        name for name in SPAN_LEDGER_COLUMNS if name != "stretches" or not set(columns) <= set(SAMPLE_ID_COLUMNS)
    ]

    def read_ledger(batch_blocks: Sequence[int]) -> pa.Table:
        tables = (
            extract_sample_spans(rows, block).select(columns)
            for block, rows in iter_ledger_fragments(root, ledger_columns, batch_blocks)
        )
        return pa.concat_tables(tables).combine_chunks()

    yield SAMPLE_SPANS_SCHEMA.empty_table().select(columns)
    blocks = list_committed_blocks(root) if blocks is None else list(blocks)
    record = None
    if len(blocks) > 1 and may_have_catalogue(root):
        with suppress(UserError):  # A ledger can be read without the dataset's record.
            record = DatasetRecord.load(root)

    # `record.ledger` has the checksum of each fragment of the complete dataset, and the catalogue covers exactly these
    # blocks.
    if record is not None and blocks == list(range(len(record.ledger))):
        # For a missing volume, `SAMPLE_SPANS_TABLE.make` would check each fragment against the record's checksum. Only
        # rows that get stored in the catalogue need that check. Skip it here, because a takedown may be replacing the
        # fragments right now.
        unverified_table = replace(SAMPLE_SPANS_TABLE, make=lambda _root, block, _sha256: read_ledger([block]))
        yield from (
            _unpack_ids(table.select(columns)) for table in Catalogue(root, record).read(unverified_table, columns)
        )
    else:
        yield from (
            read_ledger(blocks[start : start + VOLUME_BLOCKS]) for start in range(0, len(blocks), VOLUME_BLOCKS)
        )
