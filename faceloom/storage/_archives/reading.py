"""The content of a member: from beginning to end with its checksum, or as a file that can seek."""

import io
import os
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from tarfile import BLOCKSIZE
from typing import IO, Any

from faceloom.storage._archives.entries import CHUNK_BYTES, DAMAGED_MESSAGE, ArchiveEntry, ArchiveError, FormatError
from faceloom.storage._archives.gzips import Inflater
from faceloom.storage._archives.index import ArchiveIndex
from faceloom.storage._archives.parts import MAX_READ_THROUGH_BYTES, ArchiveCursor
from faceloom.storage._archives.zips import decompress_member, skip_header
from faceloom.storage.transfers import current

_USUAL_HEADER_BYTES = 80
"""Of a zip's member, without the name. A longer header costs another request."""


def read_chunks(index: ArchiveIndex, entry: ArchiveEntry, first: int = 1 << 30) -> Iterator[bytes]:
    """The content. The first request asks for ``first`` bytes at most. Raises :class:`ArchiveError` if it is damaged."""
    left = entry.size
    crc = 0
    with _naming(index, entry):
        for chunk in _read_unchecked(index, entry, first):
            left, crc = left - len(chunk), zlib.crc32(chunk, crc)
            if left < 0 or (not left and index.kind != "tar" and crc != entry.crc):
                raise FormatError(DAMAGED_MESSAGE)
            yield chunk
            if not left:
                return
        if left:
            raise FormatError(DAMAGED_MESSAGE)


def is_too_large(index: ArchiveIndex, entry: ArchiveEntry, max_bytes: int) -> bool:
    """Whether a copy is refused. A local file has no limit, so neither has a local member that hardly expands."""
    return entry.size > max(max_bytes, 0 if index.parts.are_remote else 2 * entry.packed)


class MemberFile(io.RawIOBase):
    """A member that is open for reading. A compressed one is unpacked as far as it is read, into a file without a name."""

    def __init__(self, index: ArchiveIndex, entry: ArchiveEntry) -> None:
        self.size = entry.size
        self.index = index
        self.entry = entry
        self._position = 0
        self._chunks: Iterator[bytes] | None = None
        self._start = 0
        self._head = b""  # a demuxer comes back to it
        self._unpacked: IO[bytes] | None = None
        if entry.method or entry.content or index.kind == "tgz" or entry.size <= MAX_READ_THROUGH_BYTES:
            self._unpacked = tempfile.SpooledTemporaryFile(8 * CHUNK_BYTES, dir=current().config.scratch)  # noqa: SIM115

    def count_unpacked(self) -> int:
        """The bytes that were unpacked so far; 0 for a member that is read by ranges."""
        return 0 if self._unpacked is None else self._unpacked.seek(0, os.SEEK_END)

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self._position = max(0, offset + (0, self._position, self.size)[whence])
        return self._position

    def readall(self) -> bytes:
        return self.read(max(0, self.size - self._position)) or b""

    def readinto(self, buffer: Any) -> int:
        stop = min(self._position + len(buffer), self.size)
        data = self._read(self._position, stop) if self._position < stop else b""
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)

    def close(self) -> None:
        if self._unpacked is not None:
            self._unpacked.close()
        super().close()

    def _read(self, start: int, stop: int) -> bytes:
        with _naming(self.index, self.entry):
            if self._unpacked is not None:
                self._chunks = self._chunks or read_chunks(self.index, self.entry, max(stop, MAX_READ_THROUGH_BYTES))
                while self.count_unpacked() < stop:
                    if not self._unpacked.write(next(self._chunks, b"")):
                        raise FormatError(DAMAGED_MESSAGE)
                self._unpacked.seek(start)
                return self._unpacked.read(stop - start)
            if stop - start == self.size > len(self._head):
                self._head = b"".join(read_chunks(self.index, self.entry))
            elif not self._start and stop > len(self._head):
                cursor = _enter(self.index, self.entry, first := 0 if start else stop)
                self._start, self._head = cursor.position, cursor.read(first)
            known = self._head[start:stop]
            return known + self.index.parts.read(self._start + start + len(known), self._start + stop)


def _read_unchecked(index: ArchiveIndex, entry: ArchiveEntry, first: int) -> Iterator[bytes]:
    if entry.content is not None:
        return iter([entry.content])
    if index.kind == "parquet":
        from faceloom.storage._archives.page_cache import read_parquet_video  # loads PyArrow

        return read_parquet_video(index, entry, first)
    stream: ArchiveCursor | Inflater
    if index.kind == "tgz":
        stream = Inflater(index.parts, index.find_access_point(entry.start + BLOCKSIZE), entry.packed)
        stream.skip(entry.start + BLOCKSIZE - stream.position)
    else:
        stream = _enter(index, entry, first)
        if entry.method:
            return decompress_member(stream, entry)
    step = min(first, CHUNK_BYTES)
    return (stream.read(min(step, left)) for left in range(entry.size, 0, -step))


def _enter(index: ArchiveIndex, entry: ArchiveEntry, first: int) -> ArchiveCursor:
    """A cursor behind the member's header. One request gets the header and ``first`` more bytes."""
    if index.kind == "parquet":
        return ArchiveCursor(index.parts, entry.start + entry.skip, entry.start + entry.packed, first)
    header = BLOCKSIZE if index.kind == "tar" else _USUAL_HEADER_BYTES + len(entry.name.encode())
    cursor = ArchiveCursor(index.parts, entry.start, entry.start + header + entry.packed, header + first)
    if index.kind == "zip":
        skip_header(cursor)
    elif zlib.crc32(cursor.read(BLOCKSIZE)) != entry.crc:
        raise FormatError(DAMAGED_MESSAGE)
    return cursor


@contextmanager
def _naming(index: ArchiveIndex, entry: ArchiveEntry) -> Iterator[None]:
    try:
        yield
    except FormatError as error:
        raise ArchiveError(f"{index.archive}!/{entry.name}", str(error)) from None
