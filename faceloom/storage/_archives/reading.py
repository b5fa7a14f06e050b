"""The content of a member: from beginning to end with its checksum, or as a file that can seek."""

import io
import os
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from tarfile import BLOCKSIZE
from typing import IO, Any

from faceloom.storage._archives.entries import CHUNK_BYTES, DAMAGED, ArchiveError, Entry, FormatError
from faceloom.storage._archives.gzips import Inflater
from faceloom.storage._archives.index import Index
from faceloom.storage._archives.parts import Cursor
from faceloom.storage._archives.zips import skip_header, unpack
from faceloom.storage.transfers import current

_USUAL_HEADER_BYTES = 80
"""Of a zip's member, without the name. A longer header costs another request."""
_FIRST_BYTES = 128 << 10


def read_chunks(index: Index, entry: Entry, first: int = 1 << 30) -> Iterator[bytes]:
    """The content. The first request asks for ``first`` bytes at most. Raises :class:`ArchiveError` if it is damaged."""
    left, crc = entry.size, 0
    with _naming(index, entry):
        for chunk in _read_unchecked(index, entry, first):
            left, crc = left - len(chunk), zlib.crc32(chunk, crc)
            if left < 0 or (not left and index.kind != "tar" and crc != entry.crc):
                raise FormatError(DAMAGED)
            yield chunk
            if not left:
                return
        if left:
            raise FormatError(DAMAGED)


class MemberFile(io.RawIOBase):
    """A member that is open for reading. A compressed one is unpacked as far as it is read, into a file without a name."""

    def __init__(self, index: Index, entry: Entry) -> None:
        self.size, self.name = entry.size, entry.name
        self._index, self._entry, self._position = index, entry, 0
        self._chunks = read_chunks(index, entry, _FIRST_BYTES)
        self._start: int | None = None
        self._unpacked: IO[bytes] | None = None
        if entry.method or index.kind == "tgz" or entry.size <= io.DEFAULT_BUFFER_SIZE:
            self._unpacked = tempfile.SpooledTemporaryFile(8 * CHUNK_BYTES, dir=current().config.scratch)  # noqa: SIM115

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
        with _naming(self._index, self._entry):
            if self._unpacked is not None:
                while self._unpacked.seek(0, os.SEEK_END) < stop:
                    if not self._unpacked.write(next(self._chunks, b"")):
                        raise FormatError(DAMAGED)
                self._unpacked.seek(start)
                return self._unpacked.read(stop - start)
            if stop - start == self.size:
                return b"".join(read_chunks(self._index, self._entry))
            if self._start is None:
                cursor = _enter(self._index, self._entry, 0 if start else stop)
                self._start = cursor.position
                if not start:
                    return cursor.read(stop)
            return self._index.parts.read(self._start + start, self._start + stop)


def _read_unchecked(index: Index, entry: Entry, first: int) -> Iterator[bytes]:
    if entry.content is not None:
        return iter([entry.content])
    stream: Cursor | Inflater
    if index.kind == "tgz":
        stream = Inflater(index.parts, index.find_point(entry.start + BLOCKSIZE), entry.packed)
        stream.skip(entry.start + BLOCKSIZE - stream.position)
    else:
        stream = _enter(index, entry, first)
        if entry.method:
            return unpack(stream, entry)
    return (stream.read(min(CHUNK_BYTES, left)) for left in range(entry.size, 0, -CHUNK_BYTES))


def _enter(index: Index, entry: Entry, first: int) -> Cursor:
    """A cursor behind the member's header. One request gets the header and ``first`` more bytes."""
    header = BLOCKSIZE if index.kind == "tar" else _USUAL_HEADER_BYTES + len(entry.name.encode())
    cursor = Cursor(index.parts, entry.start, entry.start + header + entry.packed, header + first)
    if index.kind == "zip":
        skip_header(cursor)
    elif zlib.crc32(cursor.read(BLOCKSIZE)) != entry.crc:
        raise FormatError(DAMAGED)
    return cursor


@contextmanager
def _naming(index: Index, entry: Entry) -> Iterator[None]:
    try:
        yield
    except FormatError as error:
        raise ArchiveError(f"{index.archive}!/{entry.name}", str(error)) from None
