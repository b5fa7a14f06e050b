"""Locate and stream the binary values in the pages of a Parquet column.

A *page* is Parquet's unit of compression, and writers put up to 2 GiB of videos into one. PyArrow holds such a page in
memory several times over, and cannot begin within it, so this module parses pages itself. The format is specified in
``parquet.thrift`` and ``Encodings.md`` of apache/parquet-format.

An :class:`ArchiveEntry` locates a value. Decompression begins at the file offset ``start``, and needs at most
``packed`` bytes. After ``skip`` bytes of output come the ``size`` bytes of the value. An *archive* is here the Parquet
file, which :class:`ArchiveFiles` reads from local or remote storage.
"""

import io
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice, repeat
from typing import Any

import pyarrow as pa

from faceloom.storage.archives.entries import (
    CHUNK_BYTES,
    DAMAGED_MESSAGE,
    EXPANSION_ALLOWANCE_BYTES,
    EXPANSION_MESSAGE,
    MAX_EXPANSION_RATIO,
    MAX_MEMBERS,
    ArchiveEntry,
    FormatError,
)
from faceloom.storage.archives.parts import ArchiveCursor, ArchiveFiles
from faceloom.storage.file_kinds import HEAD_BYTES

_CODECS = ("UNCOMPRESSED", "SNAPPY", "ZSTD", "GZIP", "BROTLI")
"""The codecs, indexed by ``ArchiveEntry.method``. Those after Snappy can be decompressed only from the start of a page."""
_UNCOMPRESSED_METHOD = 0
SNAPPY_METHOD = 1
"""The value of ``ArchiveEntry.method`` for Snappy."""
_UNSUPPORTED_MESSAGE = "stores its videos with {}, which is not supported; write it again with the defaults of PyArrow"
SNAPPY_BLOCK_BYTES = 64 << 10
"""Snappy compresses blocks of this size independently, so decompression can begin at any block."""
_MAX_COMPRESSED_BLOCK_BYTES = 76 << 10
"""An upper bound on the size of a Snappy block after compression."""
_STORAGE_ERROR_NOTE = "while a Parquet file was read"
"""The note that marks an exception as coming from the storage rather than from parsing."""
_DATA_PAGE = 5
"""The number of the field in a page's header that describes a data page of version 1."""
_DICTIONARY_PAGE = 7
"""The number of the field in a page's header that describes a dictionary page."""
_DATA_PAGE_V2 = 8
"""The number of the field in a page's header that describes a data page of version 2."""
_PLAIN_ENCODING = 0
_DICTIONARY_ENCODINGS = (2, 8)
"""The encodings ``PLAIN_DICTIONARY`` and ``RLE_DICTIONARY``, in which a page holds indices into the dictionary page."""


class ArrowFile(io.RawIOBase):
    """A file object through which PyArrow reads an archive, from the cursor's position to the offset ``stop``."""

    def __init__(self, parts: ArchiveFiles, cursor: ArchiveCursor, stop: int) -> None:
        self._parts = parts
        self.cursor = cursor
        self.stop = stop

    def readable(self) -> bool:
        """Return True."""
        return True

    def read(self, size: int = -1) -> bytes:
        """Read up to ``size`` bytes, or all up to ``stop``. Errors are marked as coming from the storage."""
        remaining_bytes = max(0, self.stop - self.cursor.position)
        try:
            return self.cursor.read(remaining_bytes if size < 0 else min(size, remaining_bytes))
        except Exception as error:
            error.add_note(_STORAGE_ERROR_NOTE)
            raise

    def seek(self, offset: int, whence: int = 0) -> int:
        """Move to a position and return it. After a move, reads fetch only the requested bytes, without reading ahead."""
        # The tuple holds the origins of ``SEEK_SET``, ``SEEK_CUR`` and ``SEEK_END``.
        if (position := offset + (0, self.cursor.position, self.stop)[whence]) != self.cursor.position:
            # The last argument is the offset beyond which not to read ahead.
            self.cursor = ArchiveCursor(self._parts, position, 0)
        return position


@contextmanager
def translate_parse_errors(problem: str = DAMAGED_MESSAGE) -> Iterator[None]:
    """Convert the parsing errors in the block to a :class:`FormatError` with the message ``problem``.

    PyArrow's errors can have the same class as those of the storage. The latter are recognised by the note that
    :meth:`ArrowFile.read` adds, and pass unchanged, as does ``MemoryError``.
    """
    try:
        yield
    except (pa.ArrowException, OSError, ValueError, LookupError, TypeError, RecursionError) as error:
        if _STORAGE_ERROR_NOTE in getattr(error, "__notes__", ()) or isinstance(error, MemoryError):
            raise
        raise FormatError(problem) from None


class ParquetPageReader:
    """Reads the uncompressed bytes of a page sequentially.

    Args:
        file: The page's data. It may also be positioned at the ``start`` of any value's entry.
        method: The codec, as an index into :data:`_CODECS`.
    """

    def __init__(self, file: ArrowFile, method: int) -> None:
        self._file = file
        self._method = method
        self._block = memoryview(b"")
        """The decompressed bytes that have not been returned yet."""
        self._read_ahead = b""
        """The compressed bytes that were read beyond the current Snappy block."""
        self._start = file.cursor.position
        """The last offset in the file from which decompression can begin."""
        self._skip = 0
        """How many uncompressed bytes have been returned since ``_start``."""
        self._stream = (
            pa.CompressedInputStream(pa.PythonFile(file, "r"), _CODECS[method]) if method > SNAPPY_METHOD else file
        )

    def read_chunks(self, count: int) -> Iterator[bytes]:
        """Yield the next ``count`` bytes in chunks, or fewer at the end. Raises :class:`FormatError` if they are damaged."""
        while count > 0 and (self._block or self._decompress_next_block()):
            data = bytes(self._block[:count])
            self._block = self._block[count:]
            count = count - len(data)
            self._skip = self._skip + len(data)
            yield data

    def read(self, count: int) -> bytes:
        """Return the next ``count`` bytes, or fewer at the end. The result is capped at 32 MiB."""
        return b"".join(self.read_chunks(min(count, 32 * CHUNK_BYTES)))

    def read_value(self) -> tuple[ArchiveEntry, bytes]:
        """Read past the next length-prefixed value, and return an unnamed entry that locates it, and its first bytes."""
        size = int.from_bytes(length_prefix := self.read(4), "little")
        start = self._start
        skip = self._skip
        head = self.read(min(size, HEAD_BYTES))
        crc = zlib.crc32(head)
        remaining_bytes = size - len(head)
        for chunk in self.read_chunks(remaining_bytes):
            crc = zlib.crc32(chunk, crc)
            remaining_bytes = remaining_bytes - len(chunk)
        if remaining_bytes or len(length_prefix) < 4:
            raise FormatError(DAMAGED_MESSAGE)

        # A streaming codec does not reveal how much input it has used, so the value may need all the rest of the page.
        stop = self._file.stop if self._method > SNAPPY_METHOD else self._file.cursor.position - len(self._read_ahead)
        return ArchiveEntry("", size, start, stop - start, self._method, crc, skip=skip), head

    def _decompress_next_block(self) -> bool:
        """Refill the buffer of decompressed bytes, and return False if the page has ended."""
        # Uncompressed data and Snappy can be entered at each block. With other codecs, ``_start`` stays at the page's
        # start.
        if self._method <= SNAPPY_METHOD:
            self._start = self._file.cursor.position - len(self._read_ahead)
            self._skip = 0
        with translate_parse_errors():
            self._block = memoryview(
                self._read_snappy_block() if self._method == SNAPPY_METHOD else self._stream.read(SNAPPY_BLOCK_BYTES)
            )
        return bool(self._block)

    def _read_snappy_block(self) -> bytes:
        """Decompress and return the next Snappy block, or ``b""`` at the end of the page.

        Blocks have no header, so the end is found by adding up the lengths in Snappy's tags. This is quick, because
        video hardly compresses and so has few tags.
        """
        data = self._read_ahead + self._file.read(_MAX_COMPRESSED_BLOCK_BYTES - len(self._read_ahead))
        offset = 0
        size = 0

        # ``offset`` counts compressed bytes, and ``size`` the output. A tag's low two bits are its type, and the other
        # six encode the length (in type 1, only three do). A copy takes 2, 3 or 5 bytes with its tag, depending on
        # the type.
        while size < SNAPPY_BLOCK_BYTES and offset < len(data):
            length, tag_type = divmod(data[offset], 4)
            if tag_type:  # A copy of earlier output. Type 0 is a literal.
                offset = offset + (2, 3, 5)[tag_type - 1]
                size = size + (length % 8 + 4 if tag_type == 1 else length + 1)
                continue

            # A literal stores its length minus 1. The values 60 to 63 mean that this number is in the next 1 to 4
            # bytes.
            if num_length_bytes := max(0, length - 59):
                length = int.from_bytes(data[offset + 1 : offset + 1 + num_length_bytes], "little")
            offset = offset + num_length_bytes + length + 2
            size = size + length + 1
        if size > SNAPPY_BLOCK_BYTES:
            raise FormatError(f"is damaged, or {_UNSUPPORTED_MESSAGE.format('a variant of Snappy')}")

        self._read_ahead = data[offset:]
        # A Snappy stream begins with its uncompressed size as a varint.
        size_prefix = bytes([size & 127 | 128, size >> 7 & 127 | 128, size >> 14])
        return bytes(pa.decompress(size_prefix + data[:offset], size, "snappy")) if size else b""


def scan_column(parts: ArchiveFiles, chunk: Any, max_level: int) -> Iterator[tuple[ArchiveEntry | None, bytes | None]]:
    """Locate the value of each row in a column chunk.

    Args:
        chunk: PyArrow's metadata of the column chunk.
        max_level: The column's maximum definition level. A row with a lower level is null.

    Yields:
        ``(entry, None)`` for each row, where a null has an entry of size 0. Between them comes ``(None, first bytes)``
        for each stored value, as soon as it has been read.

    Raises:
        FormatError: If the chunk is damaged, expands too much, or uses an unsupported codec or encoding.
    """
    if chunk.compression not in _CODECS:
        raise FormatError(_UNSUPPORTED_MESSAGE.format(chunk.compression))
    start = chunk.dictionary_page_offset or chunk.data_page_offset
    stop = start + chunk.total_compressed_size
    dictionary_entries = list[ArchiveEntry]()
    cursor = ArchiveCursor(parts, start, stop, CHUNK_BYTES)
    while cursor.position < stop:
        with translate_parse_errors():
            file = ArrowFile(parts, cursor, stop)
            # Fields 2 and 3 of the header are the page's uncompressed and compressed size. Field 1 of the nested header is
            # the number of values.
            header = _read_struct(file)
            method = _CODECS.index(chunk.compression)
            page_type = min(header.keys() & {_DATA_PAGE, _DICTIONARY_PAGE, _DATA_PAGE_V2})
            page_header = header[page_type]
            file.stop = cursor.position + header[3]
            if (
                header[2] > max(EXPANSION_ALLOWANCE_BYTES, MAX_EXPANSION_RATIO * header[3])
                or len(dictionary_entries) + page_header[1] > MAX_MEMBERS
            ):
                raise FormatError(EXPANSION_MESSAGE)

            # The encoding is field 2 of the nested header in version 1, and field 4 in version 2.
            encoding = _PLAIN_ENCODING if page_type == _DICTIONARY_PAGE else page_header[2]
            encoded_levels = b""
            if page_type == _DATA_PAGE_V2:
                # In version 2, the definition levels are not compressed. Field 5 is their size, and field 7 says whether
                # the values are compressed.
                encoding = page_header[4]
                encoded_levels = file.read(page_header[5])
                method = method if page_header.get(7, True) else _UNCOMPRESSED_METHOD
            if encoding not in (_PLAIN_ENCODING, *_DICTIONARY_ENCODINGS):
                raise FormatError(_UNSUPPORTED_MESSAGE.format("delta encoding"))
            if method == SNAPPY_METHOD and cursor.position < file.stop:
                _read_varint(file)  # Skip the uncompressed size with which a Snappy stream begins.

            page = ParquetPageReader(file, method)

            # In version 1, the definition levels precede the values within the compressed data, after their 4-byte
            # length.
            if page_type == _DATA_PAGE and max_level:
                encoded_levels = page.read(int.from_bytes(page.read(4), "little"))
            definition_levels = (
                _iter_rle_values(io.BytesIO(encoded_levels), max_level.bit_length())
                if encoded_levels
                else repeat(max_level)
            )

            # Dictionary indices begin with one byte that holds their bit width.
            dictionary_indices = (
                None if encoding == _PLAIN_ENCODING else _iter_rle_values(page, int.from_bytes(page.read(1)))
            )

            # Each position is a null, a reference to a value of the dictionary page, or a value that is stored here.
            # The values of a dictionary page are not rows, so they are only remembered.
            for level in islice(definition_levels, page_header[1]):
                if level < max_level:
                    entry = ArchiveEntry("")
                elif dictionary_indices:
                    entry = dictionary_entries[next(dictionary_indices)]
                else:
                    entry, head = page.read_value()
                    yield None, head
                if page_type == _DICTIONARY_PAGE:
                    dictionary_entries.append(entry)
                else:
                    yield entry, None
            cursor.skip(file.stop - cursor.position)


def _iter_rle_values(stream: ParquetPageReader | io.BytesIO, bit_width: int) -> Iterator[int]:
    """Yield the numbers in Parquet's hybrid encoding, which mixes runs of one value with bit-packed groups of eight.

    The encoding has no end marker, so the caller must stop after the expected count.
    """
    while True:
        count, is_packed = divmod(_read_varint(stream), 2)
        if not is_packed:
            yield from repeat(int.from_bytes(stream.read(-(-bit_width // 8)), "little"), count)
        for _ in range(count * is_packed):
            bits = int.from_bytes(stream.read(bit_width), "little")
            yield from ((bits >> index * bit_width) % (1 << bit_width) for index in range(8))


def _read_varint(stream: ParquetPageReader | io.BytesIO | ArrowFile) -> int:
    """Read an unsigned integer that is stored in groups of 7 bits, least significant first."""
    number = 0
    for shift in range(0, 63, 7):
        number |= ((byte := stream.read(1)[0]) & 127) << shift
        if byte < 128:
            return number
    raise FormatError(DAMAGED_MESSAGE)


def _read_struct(file: ArrowFile) -> dict[int, Any]:
    """Read a struct in Thrift's compact protocol, and return its fields by number. Signs and binary fields are dropped."""
    fields = dict[int, Any]()
    field_number = 0

    # A field begins with one byte, and a zero ends the struct. The high four bits are the step from the previous field
    # number, or 0 if the number follows. Integers are zigzag-encoded, so ``>> 1`` drops their sign bit.
    while byte := file.read(1)[0]:
        field_number = field_number + (byte >> 4) if byte >> 4 else _read_varint(file) >> 1
        # The types are 1 for true, 2 for false, 4 to 6 for integers, 8 for binary and 12 for a struct.
        match byte & 15:
            case 1 | 2 as boolean_type:
                fields[field_number] = boolean_type == 1
            case 4 | 5 | 6:
                fields[field_number] = _read_varint(file) >> 1
            case 8:
                file.cursor.skip(_read_varint(file))
            case 12:
                fields[field_number] = _read_struct(file)
            case _:
                raise FormatError(DAMAGED_MESSAGE)
    return fields
