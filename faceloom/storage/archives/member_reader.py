"""Read a member, either as a stream of chunks whose checksum is verified, or as a seekable file.

The member is located by its entry in the archive's index. The index's ``kind`` is the format, and its ``parts`` read
byte ranges of the archive. An entry has these fields:

- ``size`` is the uncompressed size, and ``method`` is the compression in a zip, or 0 for none.
- ``start`` is the offset of the member's header, which in a .tgz refers to the uncompressed tar. In a Parquet file,
  it is the number of a column chunk, in which ``skip`` bytes of other videos precede the member.
- ``packed`` is the stored size. In a .tgz, it is the compressed offset at which the member ends.
- ``crc`` is the CRC-32 of the content, or in a plain tar, of the header.
- ``content`` holds the bytes of a small member that is stored in the index itself, and is otherwise None.
"""

import io
import os
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from tarfile import BLOCKSIZE
from typing import IO, Any

from faceloom.storage.archives.byte_ranges import MAX_READ_THROUGH_BYTES, ArchiveCursor
from faceloom.storage.archives.entries import CHUNK_BYTES, DAMAGED_MESSAGE, ArchiveEntry, ArchiveError, FormatError
from faceloom.storage.archives.gzips import GzipReader
from faceloom.storage.archives.index import ArchiveIndex, get_chunk_folder
from faceloom.storage.archives.zips import decompress_member, skip_header
from faceloom.storage.download_progress import record_received
from faceloom.storage.transfers import current

_USUAL_HEADER_BYTES = 80
"""The expected size of a zip member's header, without the name. A longer header costs another request."""


def read_chunks(index: ArchiveIndex, entry: ArchiveEntry, first_request_bytes: int = 1 << 30) -> Iterator[bytes]:
    """Yield a member's content in chunks, and verify its size and checksum. A plain tar has no checksum of the content.

    Args:
        first_request_bytes: Limits how much content the first request fetches, for callers that may need only the start.

    Raises:
        ArchiveError: If the member is damaged.
    """
    remaining_bytes = entry.size
    crc = 0
    with _add_path_to_errors(index, entry):
        for chunk in _read_unchecked(index, entry, first_request_bytes):
            remaining_bytes = remaining_bytes - len(chunk)
            crc = zlib.crc32(chunk, crc)
            record_received(len(chunk))

            # Check before yielding the last chunk, because a caller that has all its bytes may not ask for more.
            if remaining_bytes < 0 or (not remaining_bytes and index.kind != "tar" and crc != entry.crc):
                raise FormatError(DAMAGED_MESSAGE)
            yield chunk
            if not remaining_bytes:
                return
        if remaining_bytes:
            raise FormatError(DAMAGED_MESSAGE)


def is_too_large(index: ArchiveIndex, entry: ArchiveEntry, max_bytes: int) -> bool:
    """Return whether a member is too large to be copied under the limit ``max_bytes``.

    Ordinary local files have no size limit, so a member of a local archive that hardly expands has none either.
    """
    return entry.size > max(max_bytes, 0 if index.parts.are_remote else 2 * entry.packed)


class MemberFile(io.RawIOBase):
    """A seekable, read-only file for a member of an archive.

    An uncompressed member is read by byte ranges. A compressed or small member is unpacked into an unnamed temporary
    file, as far as it has been read.
    """

    def __init__(self, index: ArchiveIndex, entry: ArchiveEntry) -> None:
        self.size = entry.size
        self.index = index
        self.entry = entry
        self._position = 0
        self._chunks: Iterator[bytes] | None = None
        self._content_offset = 0
        """The offset in the archive at which the content begins, or 0 while that is unknown."""
        self._head = b""
        """The first bytes of the content. They are kept because a demuxer comes back to them."""
        self._unpacked: IO[bytes] | None = None
        if entry.method or entry.content or index.kind in ("tgz", "parquet") or entry.size <= MAX_READ_THROUGH_BYTES:
            self._unpacked = tempfile.SpooledTemporaryFile(8 * CHUNK_BYTES, dir=current().config.scratch)  # noqa: SIM115

    def count_unpacked(self) -> int:
        """Return how many bytes have been unpacked so far, which is 0 for a member that is read by ranges."""
        return 0 if self._unpacked is None else self._unpacked.seek(0, os.SEEK_END)

    def readable(self) -> bool:
        """Return True."""
        return True

    def seekable(self) -> bool:
        """Return True."""
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        """Move to a position and return it, without reading anything."""
        self._position = max(0, offset + (0, self._position, self.size)[whence])
        return self._position

    def readall(self) -> bytes:
        """Return the content from the current position to the end."""
        return self.read(max(0, self.size - self._position)) or b""

    def readinto(self, buffer: Any) -> int:
        """Read into ``buffer`` from the current position, and return the number of bytes read."""
        stop = min(self._position + len(buffer), self.size)
        data = self._read(self._position, stop) if self._position < stop else b""
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)

    def close(self) -> None:
        """Close the file, and discard what was unpacked."""
        if self._unpacked is not None:
            self._unpacked.close()
        super().close()

    def _read(self, start: int, stop: int) -> bytes:
        """Return the content from ``start`` to ``stop``, which must lie within the member."""
        with _add_path_to_errors(self.index, self.entry):
            if self._unpacked is not None:
                self._chunks = self._chunks or read_chunks(self.index, self.entry, max(stop, MAX_READ_THROUGH_BYTES))
                while self.count_unpacked() < stop:
                    if not self._unpacked.write(next(self._chunks, b"")):
                        raise FormatError(DAMAGED_MESSAGE)
                self._unpacked.seek(start)
                return self._unpacked.read(stop - start)

            # A read of the whole member can verify the checksum. Otherwise, the first read parses the header to find
            # the content, and a read from the start fetches its bytes in the same request.
            if stop - start == self.size > len(self._head):
                self._head = b"".join(read_chunks(self.index, self.entry))
            elif not self._content_offset and stop > len(self._head):
                cursor = _open_content(self.index, self.entry, head_bytes := 0 if start else stop)
                self._content_offset = cursor.position
                self._head = cursor.read(head_bytes)
            cached_bytes = self._head[start:stop]
            return cached_bytes + self.index.parts.read(
                self._content_offset + start + len(cached_bytes), self._content_offset + stop
            )


def _read_unchecked(index: ArchiveIndex, entry: ArchiveEntry, first_request_bytes: int) -> Iterator[bytes]:
    """Iterate over a member's content in chunks, for any archive format, without verifying its size or checksum."""
    if entry.content is not None:
        return iter([entry.content])
    if index.kind == "parquet":
        from faceloom.storage.archives.column_chunks import read_parquet_video  # This loads PyArrow.

        return read_parquet_video(index.parts, entry, get_chunk_folder(), index.key)
    if index.kind == "tgz":  # The content follows the one-block tar header.
        return _open_tgz(index).read_chunks(entry.start + BLOCKSIZE, entry.size, entry.packed)
    cursor = _open_content(index, entry, first_request_bytes)
    chunk_bytes = min(first_request_bytes, CHUNK_BYTES)
    if entry.method:
        return decompress_member(cursor, entry, chunk_bytes)
    return (cursor.read(min(chunk_bytes, remaining_bytes)) for remaining_bytes in range(entry.size, 0, -chunk_bytes))


@lru_cache(1)
def _open_tgz(index: ArchiveIndex) -> GzipReader:
    """Return a reader for a .tgz. The last one is kept, because its seek points take up to 64 MiB to load."""
    return GzipReader(index.parts, *index.read_seek_points())


def _open_content(index: ArchiveIndex, entry: ArchiveEntry, first_request_bytes: int) -> ArchiveCursor:
    """Return a cursor at the stored data of a member of a zip or a plain tar.

    One request fetches the member's header and ``first_request_bytes`` more.

    Raises:
        FormatError: If the header is damaged.
    """
    header_bytes = BLOCKSIZE if index.kind == "tar" else _USUAL_HEADER_BYTES + len(entry.name.encode())
    cursor = ArchiveCursor(
        index.parts, entry.start, entry.start + header_bytes + entry.packed, header_bytes + first_request_bytes
    )
    if index.kind == "zip":
        skip_header(cursor)
    elif zlib.crc32(cursor.read(BLOCKSIZE)) != entry.crc:
        raise FormatError(DAMAGED_MESSAGE)
    return cursor


@contextmanager
def _add_path_to_errors(index: ArchiveIndex, entry: ArchiveEntry) -> Iterator[None]:
    """Convert a :class:`FormatError` in the block to an :class:`ArchiveError` that names the member."""
    try:
        yield
    except FormatError as error:
        raise ArchiveError(f"{index.archive}!/{entry.name}", str(error)) from None
