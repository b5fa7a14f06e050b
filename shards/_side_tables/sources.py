"""``sources.parquet``: what a build has last seen of each source. Without it, the next build reads all sources once."""

import hashlib
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom._arrow.changed_columns import with_columns
from faceloom.errors import UserError
from faceloom.shards._format.inventory import open_if_exists

SOURCES_NAME = "sources.parquet"
_HASHED_ROWS = 16_384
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
"""``size`` and ``stamp`` hold only while the source has this ``revision``. The paths are null unless it has moved.
``taken_down`` is null unless the source has lost clips. It has the known checksums of its files, with spaces between.
A file that is ``missing`` has given up its name. ``list`` is a hash of the path of the list that had all its clips, or 0.
A row with ``unread_photos`` is no source: that footage has ``size`` photos, and the build had no ``--stills``."""


def hash_texts(*columns: pa.Array | pa.ChunkedArray) -> NDArray[np.uint64]:
    """A hash for each row of these columns."""
    hashes = np.empty(len(columns[0]), np.uint64)
    for at in range(0, len(hashes), _HASHED_ROWS):
        texts = (each.slice(at, _HASHED_ROWS).cast(pa.large_string()).fill_null("") for each in columns)
        joined = pc.binary_join_element_wise(*texts, pa.scalar("\0", pa.large_string())).cast(pa.large_binary())
        digests = (hashlib.blake2b(text, digest_size=8).digest() for text in joined.to_pylist())
        hashes[at : at + _HASHED_ROWS] = np.frombuffer(b"".join(digests), ">u8")
    return hashes


def hash_sources(rows: pa.Table | pa.RecordBatch) -> NDArray[np.uint64]:
    """The ``source`` of each row of a ledger or manifest."""
    return hash_texts(rows["dataset"], rows["source_key"])


def strip_audio_checksums(checksums: pa.ChunkedArray | pa.Array) -> pa.ChunkedArray:
    """The checksums of the videos alone."""
    return pc.list_element(pc.split_pattern(checksums, "+"), 0)


def look_up_sorted(table: pa.Table, sources: NDArray[np.uint64]) -> pa.Table:
    """The row for each of ``sources``, or nulls. ``table`` has rows, in one chunk that is sorted by ``source``."""
    known = np.asarray(table["source"])
    nearest = np.minimum(np.searchsorted(known, sources), len(known) - 1)
    return table.take(pa.array(nearest, mask=known[nearest] != sources))


def read_sources(root: Path) -> pa.Table:
    """The table of the dataset ``root``; empty without one. Raises :class:`UserError` if it cannot be read."""
    try:
        if (source := open_if_exists(root, SOURCES_NAME)) is None:
            return SCHEMA.empty_table()
        with pq.ParquetFile(source, page_checksum_verification=True) as file:
            stored = file.read(use_threads=False)
        later = {
            name: pa.nulls(len(stored))
            for name in ("missing", "list", "unread_photos")
            if name not in stored.column_names
        }
        return with_columns(stored, **later).cast(SCHEMA)
    except (pa.ArrowException, OSError, ValueError) as error:
        raise UserError(
            f"{root / SOURCES_NAME} cannot be read ({error}); delete it, and run the same `faceloom build` again"
        ) from None


class MovedSources:
    """Where the files of the dataset ``root`` lie that have moved since they were decided. Make one for each command."""

    def __init__(self, root: Path) -> None:
        sources = read_sources(root).select(["source", *PATH_COLUMNS])
        self._moved = sources.filter(sources["path"].is_valid()).sort_by("source").combine_chunks()

    def update_paths(self, rows: pa.Table) -> pa.Table:
        """``rows`` of the ledger with today's ``path`` and ``audio_path``. They need ``dataset`` and ``source_key``."""
        if not len(self._moved) or not len(rows):
            return rows
        moved = look_up_sorted(self._moved, hash_sources(rows))
        for name in set(PATH_COLUMNS).intersection(rows.column_names):
            was = rows[name].cast(pa.string())
            now = pc.if_else(was.is_valid(), pc.coalesce(moved[name], was), was)
            rows = rows.set_column(rows.column_names.index(name), rows.field(name).with_type(pa.string()), now)
        return rows
