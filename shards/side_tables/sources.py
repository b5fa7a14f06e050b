"""Define and read ``sources.parquet``, which holds what a build last saw of each source.

With it, the next build can tell which files have changed or moved. Without it, that build reads all sources once. The
ledger keeps the paths that the files had when they were processed. It names a source by two columns: ``dataset``, the
collection that the footage comes from, and ``source_key``, the name within it.
"""

import hashlib
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom.arrow.changed_columns import with_columns
from faceloom.errors import UserError
from faceloom.shards.format.inventory import open_if_exists
from faceloom.shards.migrations import OPTIONAL_SOURCE_COLUMNS

SOURCES_NAME = "sources.parquet"
_HASH_BATCH_ROWS = 16_384
PATH_COLUMNS = ("path", "audio_path")
SCHEMA = pa.schema(
    [
        ("source", pa.uint64()),
        ("revision", pa.int32()),
        ("size", pa.int64()),
        ("stamp", pa.uint64()),
        *((name, pa.string()) for name in PATH_COLUMNS),
        ("taken_down", pa.string()),
        ("missing", pa.bool_()),
        ("list", pa.int64()),
        ("unread_photos", pa.string()),
    ]
)
"""The columns of the table.

- ``source`` is the result of :func:`hash_sources`.
- ``size`` and ``stamp``, by which a changed file is noticed without reading it, are valid only while the source has
  this ``revision``. A source gets a new revision number when its manifest entries are processed again.
- ``path`` and ``audio_path`` are null unless the source has moved.
- ``taken_down`` is null unless a takedown has removed footage of the source. It then holds the known checksums of the
  source's files, separated by spaces.
- ``missing`` marks a source whose file is gone, or whose path now has other footage. Another file may take its name.
- ``list`` is a hash of the path of the user's list of videos that had all the source's entries. Only that list can take
  them out of the dataset, by omitting them. It is 0 if there is no such list, and null if none was recorded.
- A row with ``unread_photos`` is not a source. It names footage with photos that were not read because the build had no
  ``--stills``, and its ``size`` is their number.
"""


def hash_texts(*columns: pa.Array | pa.ChunkedArray) -> NDArray[np.uint64]:
    """Return a 64-bit hash of the strings in each row of ``columns``. A null counts as an empty string."""
    hashes = np.empty(len(columns[0]), np.uint64)
    for start in range(0, len(hashes), _HASH_BATCH_ROWS):
        texts = (column.slice(start, _HASH_BATCH_ROWS).cast(pa.large_string()).fill_null("") for column in columns)
        joined_texts = pc.binary_join_element_wise(*texts, pa.scalar("\0", pa.large_string())).cast(pa.large_binary())
        digests = (hashlib.blake2b(text, digest_size=8).digest() for text in joined_texts.to_pylist())
        hashes[start : start + _HASH_BATCH_ROWS] = np.frombuffer(b"".join(digests), ">u8")
    return hashes


def hash_sources(rows: pa.Table | pa.RecordBatch) -> NDArray[np.uint64]:
    """Return the hash that identifies the source of each row of a ledger or manifest, as stored in the column ``source``."""
    return hash_texts(rows["dataset"], rows["source_key"])


def look_up_sorted(table: pa.Table, sources: NDArray[np.uint64]) -> pa.Table:
    """Return the row of ``table`` for each source hash in ``sources``, or a row of nulls if it has none.

    The table must not be empty, and must be a single chunk that is sorted by ``source``.
    """
    sorted_sources = np.asarray(table["source"])
    positions = np.minimum(np.searchsorted(sorted_sources, sources), len(sorted_sources) - 1)
    return table.take(pa.array(positions, mask=sorted_sources[positions] != sources))


def read_sources(root: Path) -> pa.Table:
    """Read the table, or return an empty one if the dataset has none. Raise :class:`UserError` if it cannot be read."""
    try:
        if (source := open_if_exists(root, SOURCES_NAME)) is None:
            return SCHEMA.empty_table()
        with pq.ParquetFile(source, page_checksum_verification=True) as file:
            stored_table = file.read(use_threads=False)

        missing_columns = {
            name: pa.nulls(len(stored_table))
            for name in OPTIONAL_SOURCE_COLUMNS
            if name not in stored_table.column_names
        }
        return with_columns(stored_table, **missing_columns).cast(SCHEMA)
    except (pa.ArrowException, OSError, ValueError) as error:
        raise UserError(
            f"{root / SOURCES_NAME} cannot be read ({error}); delete it, and run the same `faceloom build` again"
        ) from None


class MovedSources:
    """The present paths of the source files that have moved since they were processed.

    The table is read once, so create a new object for each command.
    """

    def __init__(self, root: Path) -> None:
        sources = read_sources(root).select(["source", *PATH_COLUMNS])
        self._moved = sources.filter(sources["path"].is_valid()).sort_by("source").combine_chunks()

    def update_paths(self, rows: pa.Table) -> pa.Table:
        """Return the ledger ``rows`` with the present ``path`` and ``audio_path``. The rows need ``dataset`` and
        ``source_key``.
        """
        if not len(self._moved) or not len(rows):
            return rows
        moved_rows = look_up_sorted(self._moved, hash_sources(rows))

        # A null path stays null, so a row that had no separate audio file gets none.
        for name in set(PATH_COLUMNS).intersection(rows.column_names):
            old_paths = rows[name].cast(pa.string())
            new_paths = pc.if_else(old_paths.is_valid(), pc.coalesce(moved_rows[name], old_paths), old_paths)
            rows = rows.set_column(rows.column_names.index(name), rows.field(name).with_type(pa.string()), new_paths)
        return rows
