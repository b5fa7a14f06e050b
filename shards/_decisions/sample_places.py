"""The catalogue's narrow table of samples, from which readers learn what is left out without reading the ledger."""

import binascii
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa

from faceloom.errors import UserError
from faceloom.shards._decisions.places import (
    SAMPLE_SPANS_SCHEMA,
    SPAN_LEDGER_COLUMNS,
    extract_sample_spans,
    iter_ledger_fragments,
    list_committed_parts,
)
from faceloom.shards._format.catalogue import VOLUME_BLOCKS, Catalogue, CatalogueTable, may_have_catalogue
from faceloom.shards._format.ledger_reading import LEDGER_CATALOGUE_TABLE, read_verified_fragment
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.schema import CLIP_ID

SAMPLE_ID_COLUMNS = ["clip_id", "part", "track"]
_PACKED = ("clip_id", "track")


def _extract(root: Path, part: int, sha256: str) -> pa.Table:
    return pack_ids(extract_sample_spans(read_verified_fragment(root, part, sha256, SPAN_LEDGER_COLUMNS), part))


def pack_ids(samples: pa.Table) -> pa.Table:
    """``samples`` with ids as numbers. As random texts, they would take half the time of reading the table."""
    for name in _PACKED:
        if not all(map(CLIP_ID.fullmatch, ids := samples[name].to_pylist())):
            raise UserError(f"the ledger has a {name} that is not 16 hexadecimal digits")
        numbers = np.frombuffer(bytes.fromhex("".join(ids)), "<u8")
        samples = samples.set_column(SAMPLE_SPANS_SCHEMA.get_field_index(name), name, [numbers])
    return samples


def _unpack_ids(samples: pa.Table) -> pa.Table:
    for at, field in enumerate(samples.schema):
        if field.name in _PACKED and field.type != pa.string():
            digits = pa.py_buffer(binascii.hexlify(np.asarray(samples[at], "<u8").data))
            starts = pa.py_buffer(np.arange(len(samples) + 1, dtype=np.int32) * 16)
            samples = samples.set_column(at, field.name, pa.StringArray.from_buffers(len(samples), starts, digits))
    return samples


SAMPLE_SPANS_TABLE = CatalogueTable("places", 1, _extract)
READER_CATALOGUE_TABLES = (LEDGER_CATALOGUE_TABLE, SAMPLE_SPANS_TABLE)
"""What every reader needs of the catalogue."""


def iter_sample_spans(
    root: Path, parts: Sequence[int] | None, columns: Sequence[str] = SAMPLE_SPANS_SCHEMA.names
) -> Iterator[pa.Table]:
    """These ``columns`` of the :data:`SAMPLE_SPANS_SCHEMA` of ``parts``, or of all, many parts at a time. The first table is empty.

    Raises :class:`UserError` if the ledger is needed and damaged.
    """
    needed = [name for name in SPAN_LEDGER_COLUMNS if name != "stretches" or not set(columns) <= set(SAMPLE_ID_COLUMNS)]

    def read_ledger(some: Sequence[int]) -> pa.Table:
        found = (
            extract_sample_spans(rows, part).select(columns) for part, rows in iter_ledger_fragments(root, needed, some)
        )
        return pa.concat_tables(found).combine_chunks()

    yield SAMPLE_SPANS_SCHEMA.empty_table().select(columns)
    parts = list_committed_parts(root) if parts is None else list(parts)
    record = None
    if len(parts) > 1 and may_have_catalogue(root):
        with suppress(UserError):  # a ledger can be read without its record
            record = DatasetRecord.load(root)
    if record is not None and parts == list(range(len(record.ledger))):
        # Only what gets stored must match the record. A takedown may be replacing fragments just now.
        unchecked = replace(SAMPLE_SPANS_TABLE, make=lambda _root, part, _sha256: read_ledger([part]))
        yield from (_unpack_ids(table.select(columns)) for table in Catalogue(root, record).read(unchecked, columns))
    else:
        yield from (read_ledger(parts[at : at + VOLUME_BLOCKS]) for at in range(0, len(parts), VOLUME_BLOCKS))
