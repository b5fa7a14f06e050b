"""Reads fragments of the ledger, many of them from the catalogue."""

import hashlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.host._counting import iter_with_progress
from faceloom.shards._format.catalogue import Catalogue, CatalogueTable, may_have_catalogue
from faceloom.shards.dataset import ledger_path
from faceloom.storage._whole_files import parquet_sources, read_bytes


def read_ledger_parts(root: Path, parts: Sequence[int], columns: list[str] | None, remedy: str) -> Iterator[pa.Table]:
    """The fragments of ``parts``, like :func:`read_ledger_files`. Tables that come from the catalogue have no metadata."""

    def read_each(some: Sequence[int]) -> Iterator[pa.Table]:
        return read_ledger_files([ledger_path(root, part) for part in some], columns, remedy)

    tables = None
    if len(parts) > 1 and may_have_catalogue(root):
        with suppress(UserError):  # a ledger can be read without its record
            tables = Catalogue(root).read_blocks(LEDGER_CATALOGUE_TABLE, parts, columns, read_each)
    return iter_with_progress(tables or read_each(parts), len(parts), "block")


def read_ledger_files(paths: Sequence[Path], columns: list[str] | None, remedy: str) -> Iterator[pa.Table]:
    """The fragments at ``paths``, with the ``columns`` that they have. Raises :class:`UserError` with ``remedy``."""
    sources = parquet_sources(paths)
    for path in paths:
        try:
            # Takes half the time of pq.read_table, which matters with thousands of fragments. Threads only cost.
            with pq.ParquetFile(next(sources)[1], pre_buffer=False) as file:
                table = file.read(columns=columns, use_threads=False)
        except (pa.ArrowException, OSError) as error:
            raise UserError(f"{path} cannot be read ({error}); {remedy}") from None
        yield table


def read_verified_fragment(root: Path, part: int, sha256: str, columns: Sequence[str] | None = None) -> pa.Table:
    """The fragment of ``part``. Raises :class:`UserError` unless it has the checksum ``sha256``."""
    path = ledger_path(root, part)
    remedy = f"see what is damaged: faceloom verify {quote_path(root)}"
    try:
        data = read_bytes(path)
        table = pq.ParquetFile(pa.BufferReader(data), pre_buffer=False).read(columns=columns, use_threads=False)
    except (pa.ArrowException, OSError) as error:
        raise UserError(f"{path} cannot be read ({error}); {remedy}") from None
    if hashlib.sha256(data).hexdigest() != sha256:
        raise UserError(f"{path} was changed after it was written; {remedy}")
    return table


LEDGER_CATALOGUE_TABLE = CatalogueTable("ledger", 1, read_verified_fragment, keys=("clip_id", "of_clip", "source_key"))
