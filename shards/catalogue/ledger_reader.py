"""Read the fragments of the ledger.

Where possible, many fragments are read at once from the catalogue.
"""

import hashlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.shards.catalogue.tables import Catalogue, CatalogueTable, may_have_catalogue
from faceloom.shards.dataset import ledger_path
from faceloom.storage.whole_files import parquet_sources, read_bytes


def read_ledger_blocks(root: Path, blocks: Sequence[int], columns: list[str] | None, remedy: str) -> Iterator[pa.Table]:
    """Return an iterator over the ledger fragments of ``blocks``, and show the progress.

    Fragments come from the catalogue where possible, and then have no metadata.

    Args:
        columns: The columns to read, or None for all. Those that a fragment lacks are ignored.
        remedy: The advice that ends the :class:`UserError` for an unreadable fragment.
    """

    def read_each(block_numbers: Sequence[int]) -> Iterator[pa.Table]:
        return read_ledger_files([ledger_path(root, block) for block in block_numbers], columns, remedy)

    tables = None
    if len(blocks) > 1 and may_have_catalogue(root):
        with suppress(UserError):  # The fragments can be read even if `dataset.json` cannot.
            tables = Catalogue(root).read_blocks(LEDGER_CATALOGUE_TABLE, blocks, columns, read_each)
    return iter_with_progress(tables or read_each(blocks), len(blocks), "block")


def read_ledger_files(paths: Sequence[Path], columns: list[str] | None, remedy: str) -> Iterator[pa.Table]:
    """Yield the ledger fragment at each of ``paths``.

    Args:
        columns: The columns to read, or None for all. Those that a fragment lacks are ignored.
        remedy: The advice that ends the :class:`UserError` for an unreadable fragment.
    """
    sources = parquet_sources(paths)
    for path in paths:
        try:
            # This takes half the time of `pq.read_table`, which matters with thousands of fragments. Threads would only
            # slow it down.
            with pq.ParquetFile(next(sources)[1], pre_buffer=False) as file:
                table = file.read(columns=columns, use_threads=False)
        except (pa.ArrowException, OSError) as error:
            raise UserError(f"{path} cannot be read ({error}); {remedy}") from None
        yield table


def read_verified_fragment(root: Path, block: int, sha256: str, columns: Sequence[str] | None = None) -> pa.Table:
    """Read the ledger fragment of a block. Raise :class:`UserError` if it is unreadable or its digest is not ``sha256``."""
    path = ledger_path(root, block)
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
"""Declares how the catalogue caches and indexes the ledger. The 1 is the revision of the cached form. Rows can be found
by their own id, by the id of the manifest entry of which they are an additional sample, and by the name of their video.
"""
