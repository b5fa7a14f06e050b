"""Read the videos in a *column chunk*, the values of one column in one row group of a Parquet file.

PyArrow can read a chunk only from its start. So a chunk is unpacked once, into a file that all processes of the node
share. Chunks are numbered through the file, by row group and then by column.
"""

import os
import shutil
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager, nullcontext, suppress
from itertools import repeat
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.host import locks
from faceloom.host.user_folders import temporary_folder
from faceloom.storage.archives.byte_ranges import ArchiveCursor, ArchiveFiles
from faceloom.storage.archives.entries import (
    CHUNK_BYTES,
    EXPANSION_ALLOWANCE_BYTES,
    EXPANSION_MESSAGE,
    MAX_EXPANSION_RATIO,
    MAX_MEMBERS,
    TOO_MANY_MEMBERS_MESSAGE,
    ArchiveEntry,
    FormatError,
)
from faceloom.storage.archives.streams import ArchiveStream
from faceloom.storage.download_progress import REPORT_BYTES, record_received, wait_for_download_lock
from faceloom.storage.node_cache import NodeCache

_BUFFER_BYTES = 4 << 20
_STORED_HEAD_BYTES = 512
_MAX_CACHE_BYTES = 16 << 30
"""The size to which the cache is reduced before a chunk is added."""
_MAX_DISK_FRACTION = 0.1
"""On a small disk, the cache is reduced to this fraction of it."""
_LARGE_CHUNK_BYTES = 128 << 20
"""A node reads only one chunk above this size at a time, because PyArrow may hold it in memory several times over."""


class ParquetArchive:
    """A Parquet file in local or remote storage, opened with PyArrow.

    Attributes:
        file: PyArrow's reader. Use it within ``stream.translate_errors()``.

    Raises:
        FormatError: If the file's footer cannot be parsed.
    """

    def __init__(self, parts: ArchiveFiles) -> None:
        self.stream = _PageStream(ArchiveCursor(parts, stop=0))
        with self.stream.translate_errors("is truncated or damaged; download it again"):
            self.file = pq.ParquetFile(pa.PythonFile(self.stream, "r"), pre_buffer=False, buffer_size=_BUFFER_BYTES)

    def list_chunks(self, column_index: int) -> range:
        """Return the numbers of a column's chunks."""
        metadata = self.file.metadata
        return range(column_index, metadata.num_row_groups * metadata.num_columns, metadata.num_columns)

    def get_stored_bytes(self, chunk_number: int) -> int:
        """Return the stored size of a chunk according to the footer, but at most the file's size, as a footer may lie."""
        group_index, column_index = divmod(chunk_number, self.file.metadata.num_columns)
        stated_bytes = self.file.metadata.row_group(group_index).column(column_index).total_compressed_size
        return int(min(stated_bytes, self.stream.cursor.parts.size))

    def read_stored_head(self, column_index: int) -> bytes:
        """Return the first bytes of a column as they are stored, with the header of a page and any compression."""
        with self.stream.translate_errors():
            if not self.file.metadata.num_row_groups:
                return b""
            chunk = self.file.metadata.row_group(0).column(column_index)
            self.stream.seek(chunk.dictionary_page_offset or chunk.data_page_offset)
            return self.stream.read(min(_STORED_HEAD_BYTES, self.get_stored_bytes(column_index)))

    def iter_values(self, chunk_number: int) -> Generator[bytes]:
        """Yield the value of each row in a chunk of a binary column, with ``b""`` for a null.

        Raises:
            FormatError: If the column holds lists, or the chunk is damaged or expands too much.
        """
        group_index, column_index = divmod(chunk_number, self.file.metadata.num_columns)
        with self.stream.translate_errors():
            if (column := self.file.schema[column_index]).max_repetition_level:
                raise FormatError(f"has lists of videos in {column.path}; store one video per row")
            group = self.file.metadata.row_group(group_index)
            chunk = group.column(column_index)
            if group.num_rows > MAX_MEMBERS:
                raise FormatError(TOO_MANY_MEMBERS_MESSAGE)
            allowance_bytes = max(EXPANSION_ALLOWANCE_BYTES, MAX_EXPANSION_RATIO * self.get_stored_bytes(chunk_number))
            if chunk.total_uncompressed_size > allowance_bytes:
                raise FormatError(EXPANSION_MESSAGE)

            # Hugging Face's long lists of paths have an empty column for the bytes, which is slow to read row by row.
            if chunk.is_stats_set and chunk.statistics.null_count == group.num_rows:
                yield from repeat(b"", group.num_rows)
                return

        # Read one row at a time, because a dictionary may repeat a large value in every row.
        is_large = chunk.total_uncompressed_size > _LARGE_CHUNK_BYTES
        with _take_turn() if is_large else nullcontext(), self.stream.translate_errors():
            for batch in self.file.iter_batches(1, [group_index], [column.path], use_threads=False):
                value = batch[0][0].as_py()
                while isinstance(value, dict):  # The column is a field of a struct.
                    (value,) = value.values()
                if (allowance_bytes := allowance_bytes - len(value or b"")) < 0:
                    raise FormatError(EXPANSION_MESSAGE)
                yield value or b""


def read_parquet_video(parts: ArchiveFiles, entry: ArchiveEntry, folder: Path, key: str) -> Iterator[bytes]:
    """Yield the content of a video in pieces, without verifying its size or checksum.

    Args:
        entry: Locates the video. ``start`` is the number of its chunk, in which ``skip`` bytes of other videos come first.
        folder: The folder of the node's unpacked chunks, which is created if necessary.
        key: Identifies this version of the Parquet file.

    Raises:
        FormatError: If the file's footer is damaged.
        OSError: If the storage or the local disk fails.
    """
    folder.mkdir(exist_ok=True)
    cache = NodeCache(folder, min(_MAX_CACHE_BYTES, int(_MAX_DISK_FRACTION * shutil.disk_usage(folder).total)))

    def unpack(path: Path, _: int) -> None:
        cache.trim()
        archive = ParquetArchive(parts)

        # Keep what comes before a fault, because the index lists those videos. The others then come out too short.
        with path.open("wb") as copy, suppress(FormatError), closing(archive.iter_values(entry.start)) as values:
            copy.writelines(values)

    with os.fdopen(cache.open_or_write(f"{key}-{entry.start}", unpack), "rb") as file:
        cache.mark_used(file.fileno())
        file.seek(entry.skip)
        for remaining_bytes in range(entry.size, 0, -CHUNK_BYTES):
            yield file.read(min(CHUNK_BYTES, remaining_bytes))


class _PageStream(ArchiveStream):
    """A stream that fetches in pieces and records their arrival, because PyArrow reads a page of any size in one call."""

    def _read(self, size: int) -> bytes:
        pieces = []
        for remaining_bytes in range(size, 0, -REPORT_BYTES):
            pieces.append(self.cursor.read(min(remaining_bytes, REPORT_BYTES)))
            record_received(len(pieces[-1]))
        return b"".join(pieces)


@contextmanager
def _take_turn() -> Iterator[None]:
    """Wait until no other thread or process of this node is in such a block, if the file system has locks."""
    with (temporary_folder() / "parquet-turn").open("w") as lock:
        wait_for_download_lock(lock.fileno())
        try:
            yield
        finally:
            with suppress(OSError):
                locks.unlock(lock.fileno())
