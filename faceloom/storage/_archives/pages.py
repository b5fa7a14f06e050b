"""The binary values in the pages of a Parquet column (``parquet.thrift`` and ``Encodings.md`` of apache/parquet-format).

Writers put up to 2 GiB of videos into one page. PyArrow holds such a page several times over, and cannot begin within it.
"""

import io
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice, repeat
from typing import Any

import pyarrow as pa

from faceloom.storage._archives.entries import (
    CHUNK_BYTES,
    DAMAGED_MESSAGE,
    EXPANSION_ALLOWANCE_BYTES,
    EXPANSION_MESSAGE,
    MAX_EXPANSION_RATIO,
    MAX_MEMBERS,
    ArchiveEntry,
    FormatError,
)
from faceloom.storage._archives.parts import ArchiveCursor, ArchiveFiles
from faceloom.storage._file_kinds import HEAD_BYTES

_CODECS = ("UNCOMPRESSED", "SNAPPY", "ZSTD", "GZIP", "BROTLI")
"""By ``Entry.method``. Those after Snappy can only be unpacked from the beginning of a page."""
_STORED = 0
SNAPPY_METHOD = 1
_UNSUPPORTED = "stores its videos with {}, which is not supported; write it again with the defaults of PyArrow"
SNAPPY_BLOCK_BYTES, _PACKED_BLOCK_BYTES = 64 << 10, 76 << 10
"""Snappy compresses blocks of this size each by itself, to at most that size."""
_OF_STORAGE = "while a Parquet file was read"
_DATA, _DICTIONARY, _DATA_V2 = 5, 7, 8  # fields of a page's header
_PLAIN = 0
_BY_DICTIONARY = (2, 8)


class ArrowFile(io.RawIOBase):
    """The bytes from ``cursor`` to ``stop``, for PyArrow."""

    def __init__(self, parts: ArchiveFiles, cursor: ArchiveCursor, stop: int) -> None:
        self._parts = parts
        self.cursor = cursor
        self.stop = stop

    def readable(self) -> bool:
        return True

    def read(self, size: int = -1) -> bytes:
        left = max(0, self.stop - self.cursor.position)
        try:
            return self.cursor.read(left if size < 0 else min(size, left))
        except Exception as error:
            error.add_note(_OF_STORAGE)
            raise

    def seek(self, offset: int, whence: int = 0) -> int:
        if (position := offset + (0, self.cursor.position, self.stop)[whence]) != self.cursor.position:
            self.cursor = ArchiveCursor(self._parts, position, 0)
        return position


@contextmanager
def translate_parse_errors(problem: str = DAMAGED_MESSAGE) -> Iterator[None]:
    """Make the errors of parsing a :class:`FormatError`. PyArrow's have the same class as those of the storage."""
    try:
        yield
    except (pa.ArrowException, OSError, ValueError, LookupError, TypeError, RecursionError) as error:
        if _OF_STORAGE in getattr(error, "__notes__", ()) or isinstance(error, MemoryError):
            raise
        raise FormatError(problem) from None


class ParquetPageReader:
    """Reads the unpacked bytes of ``file`` forward. It may begin at the ``start`` of any value's entry."""

    def __init__(self, file: ArrowFile, method: int) -> None:
        self._file = file
        self._method = method
        self._block = memoryview(b"")
        self._ahead = b""
        self._start = file.cursor.position
        self._skip = 0
        self._stream = (
            pa.CompressedInputStream(pa.PythonFile(file, "r"), _CODECS[method]) if method > SNAPPY_METHOD else file
        )

    def read_chunks(self, count: int) -> Iterator[bytes]:
        """The next ``count`` bytes; fewer only at the end. Raises :class:`FormatError`."""
        while count > 0 and (self._block or self._unpack()):
            data = bytes(self._block[:count])
            self._block = self._block[count:]
            count = count - len(data)
            self._skip = self._skip + len(data)
            yield data

    def read(self, count: int) -> bytes:
        """The same in one piece."""
        return b"".join(self.read_chunks(min(count, 32 * CHUNK_BYTES)))

    def read_value(self) -> tuple[ArchiveEntry, bytes]:
        """Where the next value lies, and how it begins."""
        size = int.from_bytes(length := self.read(4), "little")
        start = self._start
        skip = self._skip
        head = self.read(min(size, HEAD_BYTES))
        crc = zlib.crc32(head)
        left = size - len(head)
        for chunk in self.read_chunks(left):
            crc = zlib.crc32(chunk, crc)
            left = left - len(chunk)
        if left or len(length) < 4:
            raise FormatError(DAMAGED_MESSAGE)
        stop = self._file.stop if self._method > SNAPPY_METHOD else self._file.cursor.position - len(self._ahead)
        return ArchiveEntry("", size, start, stop - start, self._method, crc, skip=skip), head

    def _unpack(self) -> bool:
        if self._method <= SNAPPY_METHOD:
            self._start = self._file.cursor.position - len(self._ahead)
            self._skip = 0
        with translate_parse_errors():
            self._block = memoryview(
                self._unsnap() if self._method == SNAPPY_METHOD else self._stream.read(SNAPPY_BLOCK_BYTES)
            )
        return bool(self._block)

    def _unsnap(self) -> bytes:
        """Only the tags tell where a block ends. Video hardly shrinks, so it has few."""
        data = self._ahead + self._file.read(_PACKED_BLOCK_BYTES - len(self._ahead))
        at = 0
        size = 0
        while size < SNAPPY_BLOCK_BYTES and at < len(data):
            length, kind = divmod(data[at], 4)
            if kind:  # a copy
                at = at + (2, 3, 5)[kind - 1]
                size = size + (length % 8 + 4 if kind == 1 else length + 1)
                continue
            if more := max(0, length - 59):
                length = int.from_bytes(data[at + 1 : at + 1 + more], "little")
            at = at + more + length + 2
            size = size + length + 1
        if size > SNAPPY_BLOCK_BYTES:
            raise FormatError(f"is damaged, or {_UNSUPPORTED.format('a variant of Snappy')}")
        self._ahead, varint = data[at:], bytes([size & 127 | 128, size >> 7 & 127 | 128, size >> 14])
        return bytes(pa.decompress(varint + data[:at], size, "snappy")) if size else b""


def scan_column(parts: ArchiveFiles, chunk: Any, depth: int) -> Iterator[tuple[ArchiveEntry | None, bytes | None]]:
    """For each row of a column chunk, its entry (without a size for null) and None. Raises :class:`FormatError`.

    Between them comes ``(None, first bytes)`` for each stored value, as soon as it is read. ``depth`` is the column's
    highest definition level.
    """
    if chunk.compression not in _CODECS:
        raise FormatError(_UNSUPPORTED.format(chunk.compression))
    start = chunk.dictionary_page_offset or chunk.data_page_offset
    stop = start + chunk.total_compressed_size
    known = list[ArchiveEntry]()
    cursor = ArchiveCursor(parts, start, stop, CHUNK_BYTES)
    while cursor.position < stop:
        with translate_parse_errors():
            file = ArrowFile(parts, cursor, stop)
            header, method = _read_struct(file), _CODECS.index(chunk.compression)
            kind = min(header.keys() & {_DATA, _DICTIONARY, _DATA_V2})
            own, file.stop = header[kind], cursor.position + header[3]
            if (
                header[2] > max(EXPANSION_ALLOWANCE_BYTES, MAX_EXPANSION_RATIO * header[3])
                or len(known) + own[1] > MAX_MEMBERS
            ):
                raise FormatError(EXPANSION_MESSAGE)
            encoding = _PLAIN if kind == _DICTIONARY else own[2]
            levels = b""
            if kind == _DATA_V2:
                encoding, levels, method = own[4], file.read(own[5]), method if own.get(7, True) else _STORED
            if encoding not in (_PLAIN, *_BY_DICTIONARY):
                raise FormatError(_UNSUPPORTED.format("delta encoding"))
            if method == SNAPPY_METHOD and cursor.position < file.stop:
                _read_varint(file)
            page = ParquetPageReader(file, method)
            if kind == _DATA and depth:
                levels = page.read(int.from_bytes(page.read(4), "little"))
            found = _read_runs(io.BytesIO(levels), depth.bit_length()) if levels else repeat(depth)
            numbers = None if encoding == _PLAIN else _read_runs(page, int.from_bytes(page.read(1)))
            for level in islice(found, own[1]):
                if level < depth:
                    entry = ArchiveEntry("")
                elif numbers:
                    entry = known[next(numbers)]
                else:
                    entry, head = page.read_value()
                    yield None, head
                if kind == _DICTIONARY:
                    known.append(entry)
                else:
                    yield entry, None
            cursor.skip(file.stop - cursor.position)


def _read_runs(stream: ParquetPageReader | io.BytesIO, width: int) -> Iterator[int]:
    """Numbers of ``width`` bits, in runs or packed in eights."""
    while True:
        count, is_packed = divmod(_read_varint(stream), 2)
        if not is_packed:
            yield from repeat(int.from_bytes(stream.read(-(-width // 8)), "little"), count)
        for _ in range(count * is_packed):
            bits = int.from_bytes(stream.read(width), "little")
            yield from ((bits >> at * width) % (1 << width) for at in range(8))


def _read_varint(stream: ParquetPageReader | io.BytesIO | ArrowFile) -> int:
    number = 0
    for shift in range(0, 63, 7):
        number |= ((byte := stream.read(1)[0]) & 127) << shift
        if byte < 128:
            return number
    raise FormatError(DAMAGED_MESSAGE)


def _read_struct(file: ArrowFile) -> dict[int, Any]:
    """The fields by their numbers, in Thrift's compact protocol. Signs and binary fields are dropped."""
    fields = dict[int, Any]()
    number = 0
    while byte := file.read(1)[0]:
        number = number + (byte >> 4) if byte >> 4 else _read_varint(file) >> 1
        match byte & 15:
            case 1 | 2 as truth:
                fields[number] = truth == 1
            case 4 | 5 | 6:
                fields[number] = _read_varint(file) >> 1
            case 8:
                file.cursor.skip(_read_varint(file))
            case 12:
                fields[number] = _read_struct(file)
            case _:
                raise FormatError(DAMAGED_MESSAGE)
    return fields
