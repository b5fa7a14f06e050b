"""Reads a video of a Parquet file. A page of several that cannot be entered is unpacked once for all processes of a node."""

import os
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from faceloom.host import _locks
from faceloom.storage._archives.entries import CHUNK_BYTES, ArchiveEntry
from faceloom.storage._archives.index import ArchiveIndex, ensure_index_folder
from faceloom.storage._archives.pages import SNAPPY_BLOCK_BYTES, SNAPPY_METHOD, ArrowFile, ParquetPageReader
from faceloom.storage._archives.parts import ArchiveCursor

_KEPT_BYTES = _PAGE_BYTES = 2 << 30


def read_parquet_video(index: ArchiveIndex, entry: ArchiveEntry, first: int) -> Iterator[bytes]:
    """The content, unchecked. The first request asks for ``first`` bytes. Raises :class:`FormatError` and ``OSError``."""
    stop = entry.start + entry.packed
    page = ParquetPageReader(
        ArrowFile(index.parts, ArchiveCursor(index.parts, entry.start, stop, first), stop), entry.method
    )
    if entry.method <= SNAPPY_METHOD or max(entry.skip, entry.packed - entry.size) < SNAPPY_BLOCK_BYTES:
        deque(page.read_chunks(entry.skip), 0)
        yield from page.read_chunks(entry.size)
        return
    kept = ensure_index_folder() / f"{index.key}-{entry.start}"  # a takedown removes it with the indexes
    with kept.with_suffix(".lock").open("w") as lock:
        draft = _locks.claim_temporary_path(lock.fileno(), kept)
        try:
            os.utime(kept)
            file = kept.open("rb")
        except FileNotFoundError:
            _make_room(kept.parent)
            with draft.open("wb") as copy:
                copy.writelines(page.read_chunks(_PAGE_BYTES))
            file = draft.open("rb")
            draft.replace(kept)
    with file:
        file.seek(entry.skip)
        yield from (file.read(min(CHUNK_BYTES, left)) for left in range(entry.size, 0, -CHUNK_BYTES))


def _make_room(folder: Path) -> None:
    room = _KEPT_BYTES
    with suppress(FileNotFoundError):  # another process is at it
        for file in sorted(folder.glob("*-*[0-9]"), key=lambda file: -file.stat().st_mtime_ns):
            if (room := room - file.stat().st_size) < 0:
                file.unlink()
                file.with_suffix(".lock").unlink(missing_ok=True)
