"""Scan and decompress the members (files) of a zip, as specified in PKWARE's APPNOTE.TXT.

``zipfile`` is not used for reading, because it would hold the whole central directory in each process, and it
decompresses bzip2 and LZMA without a bound on memory.

An *entry* locates a member: ``start`` is the offset of its header, ``packed`` is its stored size, ``size`` is its
uncompressed size, and ``problem`` says why it cannot be read. ``parts`` reads the zip's file, or the files into which
it was cut, as one range of bytes.
"""

import bz2
import lzma
import stat
import struct
import zipfile
import zlib
from collections.abc import Iterator
from typing import Any, NamedTuple

from faceloom.storage.archives.code_pages import DEFAULT_CODE_PAGE
from faceloom.storage.archives.entries import (
    CHUNK_BYTES,
    DAMAGED_MESSAGE,
    EXPANSION_ALLOWANCE_BYTES,
    EXPANSION_MESSAGE,
    LINK_MESSAGE,
    MAX_EXPANSION_RATIO,
    ArchiveEntry,
    FormatError,
)
from faceloom.storage.archives.names import decode_name
from faceloom.storage.archives.parts import ArchiveCursor, ArchiveFiles

SPANNED_ZIP_MESSAGE = (
    "is a zip that spans several files (.z01, .z02, …); join them with: zip -s 0 NAME.zip --out whole.zip"
)
ZIP_LOCAL_HEADER = struct.Struct("<4s22xHH")
"""The header before a member's data. It unpacks to the signature, and the lengths of the name and the extra field."""
_END_RECORD = struct.Struct("<4xH6xLL2x")
"""The end record. It unpacks to the disk number, and the size and offset of the central directory."""
_ZIP64_END_RECORD = struct.Struct("<16xL20xQQ20x")
"""The zip64 end record and its locator. It unpacks to the disk number, and the size and offset of the central directory."""
_DIRECTORY_RECORD = struct.Struct("<4s4xHH4xLLLHHH4xLL")
"""The fixed-size part of a member's record in the central directory."""
_UINT32_RANGE = 1 << 32
_UTF8_FLAG = 1 << 11
_ZIP64_FIELD = 0x0001
"""The id of the extra field that holds 64-bit sizes and offsets."""
_UNICODE_FIELD = 0x7075
"""The id of the extra field that holds the name in UTF-8."""
_SUPPORTED_METHODS = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED, zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA)
_UNSUPPORTED_METHOD_NAMES = {9: "Deflate64", 93: "Zstandard", 95: "XZ", 98: "PPMd"}
_MEMBER_ALLOWANCE_BYTES = 32 << 20
"""The largest uncompressed size of a single member that may exceed :data:`MAX_EXPANSION_RATIO`."""
_MAX_LZMA_WINDOW_BYTES = 256 << 20
_INPUT_CHUNK_BYTES = 8 << 10


class UndecodedZipEntry(NamedTuple):
    """A member whose name is in an unknown code page.

    Attributes:
        raw: The name as it is stored.
        entry: The member's entry, with the name read as UTF-8 if possible, and otherwise in the specification's code
            page.
    """

    raw: bytes
    entry: ArchiveEntry


def scan_zip(parts: ArchiveFiles) -> Iterator[ArchiveEntry | UndecodedZipEntry]:
    """Yield an entry for each record in the central directory at the archive's end. Folders get entries without a name.

    Raises:
        FormatError: If the directory is missing or damaged, or the zip spans several files.
    """
    directory_start, directory_stop, do_offsets_wrap = _find_directory(parts)
    cursor = ArchiveCursor(parts, directory_start, directory_stop, CHUNK_BYTES)
    allowance_bytes = EXPANSION_ALLOWANCE_BYTES
    unwrapped_start = 0
    while cursor.position < directory_stop:
        try:
            raw_name, entry = _read_record(cursor)
        except struct.error:
            raise FormatError(DAMAGED_MESSAGE) from None

        # Assume that members are listed in the order of their offsets, and take the next offset with these low 32 bits.
        if do_offsets_wrap:
            unwrapped_start += (entry.start - unwrapped_start) % _UINT32_RANGE
            entry = entry._replace(start=unwrapped_start)

        # Refuse a member that reaches into the directory. One that expands suspiciously much is accepted only if it is
        # small, and while the archive's total allowance for such members lasts.
        if entry.start + entry.packed > directory_start:
            entry = ArchiveEntry(entry.name, problem=DAMAGED_MESSAGE)
        elif entry.size > MAX_EXPANSION_RATIO * entry.packed:
            if entry.size > min(allowance_bytes, _MEMBER_ALLOWANCE_BYTES):
                entry = ArchiveEntry(entry.name, problem=EXPANSION_MESSAGE)
            allowance_bytes -= entry.size

        # A name that is marked as UTF-8 arrives as ``b""``, and so counts as ASCII here.
        yield entry if raw_name.isascii() else UndecodedZipEntry(raw_name, entry)


def skip_header(cursor: ArchiveCursor) -> None:
    """Advance the cursor from a member's header to its data, or raise :class:`FormatError` if there is no header."""
    magic, *lengths = ZIP_LOCAL_HEADER.unpack(cursor.read(ZIP_LOCAL_HEADER.size).ljust(ZIP_LOCAL_HEADER.size))
    if magic != b"PK\3\4":
        raise FormatError(DAMAGED_MESSAGE)
    cursor.skip(sum(lengths))


def decompress_member(cursor: ArchiveCursor, entry: ArchiveEntry) -> Iterator[bytes]:
    """Yield the content of the compressed member whose data begins at the cursor, in chunks.

    Its size and checksum are not verified, so truncated data just ends early.

    Raises:
        FormatError: If the decoder rejects the data, or would need too much memory.
    """
    stop = cursor.position + entry.packed
    decoder = _make_decoder(cursor, entry)
    while not decoder.eof and (data := cursor.read(max(0, min(_INPUT_CHUNK_BYTES, stop - cursor.position)))):
        try:
            while not decoder.eof and (chunk := decoder.decompress(data, CHUNK_BYTES)):
                yield chunk
                data = getattr(decoder, "unconsumed_tail", b"")  # Only zlib hands its unused input back.
        except zlib.error, lzma.LZMAError, OSError:
            raise FormatError(DAMAGED_MESSAGE) from None


def _make_decoder(cursor: ArchiveCursor, entry: ArchiveEntry) -> Any:
    """Create the decompressor for a member's method. For LZMA, this first reads the parameters that precede the data."""
    if entry.method == zipfile.ZIP_DEFLATED:
        return zlib.decompressobj(-zlib.MAX_WBITS)
    if entry.method == zipfile.ZIP_BZIP2:
        return bz2.BZ2Decompressor()
    try:
        # Skip the version and the length of the parameters. One byte then packs ``(pb * 5 + lp) * 9 + lc``.
        properties, window_bytes = struct.unpack("<4xBL", cursor.read(9))
        if (window_bytes := min(window_bytes, entry.size)) > _MAX_LZMA_WINDOW_BYTES:
            raise FormatError(f"needs {window_bytes >> 20} MiB of memory to be unpacked; unpack the archive first")
        options = {
            "id": lzma.FILTER_LZMA1,
            "dict_size": window_bytes,
            "lc": properties % 9,
            "lp": properties // 9 % 5,
            "pb": properties // 45,
        }
        return lzma.LZMADecompressor(lzma.FORMAT_RAW, filters=[options])
    except struct.error, lzma.LZMAError:
        raise FormatError(DAMAGED_MESSAGE) from None


def _find_directory(parts: ArchiveFiles) -> tuple[int, int, bool]:
    """Return the start and stop offsets of the central directory, and whether the stored offsets wrap around at 4 GiB.

    They wrap in large zips that macOS wrote without the zip64 extension.

    Raises:
        FormatError: If the zip is truncated or damaged, or spans several files.
    """
    # Search a short tail first. It suffices if it also has room for a zip64 record before the end record.
    for length in (256, 66_000):  # A comment of up to 64 KiB may follow the end record.
        tail = parts.read(parts.size - length, parts.size)
        record_offset = tail.rfind(b"PK\5\6", 0, max(0, len(tail) - _END_RECORD.size + 4))
        if record_offset >= _ZIP64_END_RECORD.size:
            break
    if record_offset < 0:
        raise parts.make_truncation_error()

    disk_number, size, stated_start = _END_RECORD.unpack_from(tail, record_offset)
    if record_offset >= _ZIP64_END_RECORD.size and tail.startswith(b"PK\6\6", record_offset - _ZIP64_END_RECORD.size):
        record_offset -= _ZIP64_END_RECORD.size
        disk_number, size, stated_start = _ZIP64_END_RECORD.unpack_from(tail, record_offset)
    if disk_number:
        raise FormatError(SPANNED_ZIP_MESSAGE)

    stop = parts.size - len(tail) + record_offset
    if stated_start == _UINT32_RANGE - 1:  # `zip -fz` into a pipe omits the zip64 record that holds the offset.
        stated_start = max(0, stop - size)

    # The directory ends where the end record begins. Its stated offset must agree with that, up to multiples of 4 GiB.
    if (shift := stop - size - stated_start) < 0 or shift % _UINT32_RANGE:
        raise FormatError("does not have the size that it declares, so it is truncated or damaged; download it again")
    return stop - size, stop, shift > 0


def _read_record(cursor: ArchiveCursor) -> tuple[bytes, ArchiveEntry]:
    """Read the next record of the central directory.

    Returns:
        The name as it is stored, or ``b""`` if it is marked as UTF-8, and the entry. A folder's entry has no name.
    """
    magic, flags, method, crc, packed, size, *lengths, mode, start = _DIRECTORY_RECORD.unpack(
        cursor.read(_DIRECTORY_RECORD.size)
    )
    if magic != b"PK\1\2":
        raise FormatError(DAMAGED_MESSAGE)
    name, extra, _ = map(cursor.read, lengths)

    # Extra fields may override the sizes, the offset and the name.
    offset = 0
    while offset + 4 <= len(extra):
        field_id, length = struct.unpack_from("<HH", extra, offset)
        field = extra[offset + 4 : offset + 4 + length]
        offset = offset + 4 + length

        # The zip64 field holds only the values whose 32-bit fields are all ones. The Unicode field has a version byte,
        # the CRC of the ordinary name, and the UTF-8 name. It is outdated if that CRC differs.
        if field_id == _ZIP64_FIELD:
            wide_values = iter(struct.unpack_from(f"<{length // 8}Q", field))
            size, packed, start = (
                next(wide_values, value) if value == _UINT32_RANGE - 1 else value for value in (size, packed, start)
            )
        elif field_id == _UNICODE_FIELD and field[1:5] == zlib.crc32(name).to_bytes(4, "little"):
            name = field[5:] or name
            flags = flags | _UTF8_FLAG * bool(field[5:])

    problem = None
    if flags & 1:
        problem = "is encrypted; unpack the archive with its password first"
    elif method not in _SUPPORTED_METHODS:
        method_name = _UNSUPPORTED_METHOD_NAMES.get(method, f"method {method}")
        problem = (
            f"is compressed with {method_name}, which is not supported; unpack the archive first, for example with "
            "7-Zip"
        )
    elif stat.S_ISLNK(mode >> 16):
        problem = LINK_MESSAGE
    elif method == zipfile.ZIP_STORED and size != packed:
        problem = DAMAGED_MESSAGE
    decoded_name = "" if name.endswith((b"/", b"\\")) else decode_name(name, DEFAULT_CODE_PAGE)
    return b"" if flags & _UTF8_FLAG else name, ArchiveEntry(decoded_name, size, start, packed, method, crc, problem)
