"""Read a video from a cell of a Parquet file.

Parquet compresses values in *pages*, and one page may hold many videos. With most codecs, a page can be decompressed
only from its beginning. Such a page is decompressed once into a file that all processes of the node share.
"""

import os
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from faceloom.host import locks
from faceloom.storage.archives.entries import CHUNK_BYTES, ArchiveEntry
from faceloom.storage.archives.index import ArchiveIndex, ensure_index_folder
from faceloom.storage.archives.pages import SNAPPY_BLOCK_BYTES, SNAPPY_METHOD, ArrowFile, ParquetPageReader
from faceloom.storage.archives.parts import ArchiveCursor

_MAX_CACHE_BYTES = 2 << 30
"""The size to which the cache is reduced before a page is added."""
_MAX_PAGE_BYTES = 2 << 30
"""The largest uncompressed size of a page."""


def read_parquet_video(index: ArchiveIndex, entry: ArchiveEntry, first_request_bytes: int) -> Iterator[bytes]:
    """Yield the content of a video in chunks, without verifying its checksum.

    Args:
        index: The table of the Parquet file's videos. Its ``key`` identifies this version of the file.
        entry: Locates the video. Decompression begins at the file offset ``start``, and needs at most ``packed`` bytes.
            After ``skip`` bytes of output come the ``size`` bytes of the video. ``method`` is 0 for no compression, 1
            for Snappy, which can be entered at any 64 KiB block, and higher for the codecs that cannot.
        first_request_bytes: How many bytes the first request to the storage asks for.

    Raises:
        FormatError: If the page is damaged.
        OSError: If the storage or the local disk fails.
    """
    stop = entry.start + entry.packed
    page = ParquetPageReader(
        ArrowFile(index.parts, ArchiveCursor(index.parts, entry.start, stop, first_request_bytes), stop), entry.method
    )

    # Read directly if the page can be entered close to the video, or holds little else.
    if entry.method <= SNAPPY_METHOD or max(entry.skip, entry.packed - entry.size) < SNAPPY_BLOCK_BYTES:
        # Read and discard the bytes before the video.
        deque(page.read_chunks(entry.skip), 0)
        yield from page.read_chunks(entry.size)
        return

    # The page is cached beside the archive indexes, so that a takedown (a removal of footage) deletes it with them.
    cache_path = ensure_index_folder() / f"{index.key}-{entry.start}"
    with cache_path.with_suffix(".lock").open("w") as lock:
        # This waits for the lock, so only one process decompresses the page.
        temporary_path = locks.claim_temporary_path(lock.fileno(), cache_path)
        try:
            # Mark the page as recently used, so that it is evicted last.
            os.utime(cache_path)
            file = cache_path.open("rb")
        except FileNotFoundError:
            _evict_old_pages(cache_path.parent)
            with temporary_path.open("wb") as copy:
                copy.writelines(page.read_chunks(_MAX_PAGE_BYTES))
            file = temporary_path.open("rb")
            temporary_path.replace(cache_path)
    with file:
        file.seek(entry.skip)
        yield from (
            file.read(min(CHUNK_BYTES, remaining_bytes)) for remaining_bytes in range(entry.size, 0, -CHUNK_BYTES)
        )


def _evict_old_pages(folder: Path) -> None:
    """Delete the least recently used pages until the others fit into the cache's size limit."""
    remaining_bytes = _MAX_CACHE_BYTES
    with suppress(FileNotFoundError):  # Another process is evicting pages too.
        # The pattern matches the pages, ``KEY-OFFSET``, but not the indexes, locks and unfinished files beside them.
        for file in sorted(folder.glob("*-*[0-9]"), key=lambda file: -file.stat().st_mtime_ns):
            if (remaining_bytes := remaining_bytes - file.stat().st_size) < 0:
                file.unlink()
                file.with_suffix(".lock").unlink(missing_ok=True)
