"""The zip format (PKWARE's APPNOTE.TXT).

``zipfile`` would hold the whole directory in each process, and unpacks bzip2 and LZMA without a bound on memory.
"""

import bz2
import lzma
import stat
import struct
import zipfile
import zlib
from collections.abc import Iterator
from typing import Any, NamedTuple

from faceloom.storage._archives.code_pages import DEFAULT_CODE_PAGE
from faceloom.storage._archives.entries import (
    CHUNK_BYTES,
    DAMAGED_MESSAGE,
    EXPANSION_ALLOWANCE_BYTES,
    EXPANSION_MESSAGE,
    LINK_MESSAGE,
    MAX_EXPANSION_RATIO,
    ArchiveEntry,
    FormatError,
)
from faceloom.storage._archives.names import decode_name
from faceloom.storage._archives.parts import ArchiveCursor, ArchiveFiles

SPANNED_ZIP_MESSAGE = (
    "is a zip that spans several files (.z01, .z02, …); join them with: zip -s 0 NAME.zip --out whole.zip"
)
ZIP_LOCAL_HEADER = struct.Struct("<4s22xHH")
_END = struct.Struct("<4xH6xLL2x")
_END_64 = struct.Struct("<16xL20xQQ20x")
_RECORD = struct.Struct("<4s4xHH4xLLLHHH4xLL")
_WRAP = 1 << 32
_UTF8_FLAG = 1 << 11
_ZIP64_FIELD = 0x0001
_UNICODE_FIELD = 0x7075
_METHODS = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED, zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA)
_OTHER_METHODS = {9: "Deflate64", 93: "Zstandard", 95: "XZ", 98: "PPMd"}
_FREE_MEMBER_BYTES = 32 << 20
_LZMA_WINDOW_BYTES = 256 << 20
_STEP_BYTES = 8 << 10


class UndecodedZipEntry(NamedTuple):
    """A member whose ``raw`` name is in an unknown code page. ``entry`` has the name that the specification gives it."""

    raw: bytes
    entry: ArchiveEntry


def scan_zip(parts: ArchiveFiles) -> Iterator[ArchiveEntry | UndecodedZipEntry]:
    """The files in the directory at the archive's end. Raises :class:`FormatError`."""
    first, stop, wraps = _find_directory(parts)
    cursor = ArchiveCursor(parts, first, stop, CHUNK_BYTES)
    free = EXPANSION_ALLOWANCE_BYTES
    before = 0
    while cursor.position < stop:
        try:
            raw, entry = _read_record(cursor)
        except struct.error:
            raise FormatError(DAMAGED_MESSAGE) from None
        if wraps:
            before += (entry.start - before) % _WRAP
            entry = entry._replace(start=before)
        if entry.start + entry.packed > first:
            entry = ArchiveEntry(entry.name, problem=DAMAGED_MESSAGE)
        elif entry.size > MAX_EXPANSION_RATIO * entry.packed:
            if entry.size > min(free, _FREE_MEMBER_BYTES):
                entry = ArchiveEntry(entry.name, problem=EXPANSION_MESSAGE)
            free -= entry.size
        yield entry if raw.isascii() else UndecodedZipEntry(raw, entry)


def skip_header(cursor: ArchiveCursor) -> None:
    """Go from a member's header to its data. Raises :class:`FormatError`."""
    magic, *lengths = ZIP_LOCAL_HEADER.unpack(cursor.read(ZIP_LOCAL_HEADER.size).ljust(ZIP_LOCAL_HEADER.size))
    if magic != b"PK\3\4":
        raise FormatError(DAMAGED_MESSAGE)
    cursor.skip(sum(lengths))


def decompress_member(cursor: ArchiveCursor, entry: ArchiveEntry) -> Iterator[bytes]:
    """The content of the compressed member whose data is at ``cursor``, in chunks. Raises :class:`FormatError`."""
    stop = cursor.position + entry.packed
    decoder = _make_decoder(cursor, entry)
    while not decoder.eof and (data := cursor.read(max(0, min(_STEP_BYTES, stop - cursor.position)))):
        try:
            while not decoder.eof and (chunk := decoder.decompress(data, CHUNK_BYTES)):
                yield chunk
                data = getattr(decoder, "unconsumed_tail", b"")  # only zlib hands its input back
        except (zlib.error, lzma.LZMAError, OSError):
            raise FormatError(DAMAGED_MESSAGE) from None


def _make_decoder(cursor: ArchiveCursor, entry: ArchiveEntry) -> Any:
    if entry.method == zipfile.ZIP_DEFLATED:
        return zlib.decompressobj(-zlib.MAX_WBITS)
    if entry.method == zipfile.ZIP_BZIP2:
        return bz2.BZ2Decompressor()
    try:
        bits, window = struct.unpack("<4xBL", cursor.read(9))
        if (window := min(window, entry.size)) > _LZMA_WINDOW_BYTES:
            raise FormatError(f"needs {window >> 20} MiB of memory to be unpacked; unpack the archive first")
        options = {"id": lzma.FILTER_LZMA1, "dict_size": window, "lc": bits % 9, "lp": bits // 9 % 5, "pb": bits // 45}
        return lzma.LZMADecompressor(lzma.FORMAT_RAW, filters=[options])
    except (struct.error, lzma.LZMAError):
        raise FormatError(DAMAGED_MESSAGE) from None


def _find_directory(parts: ArchiveFiles) -> tuple[int, int, bool]:
    """Its range, and whether positions wrap at 4 GiB, as they do where macOS wrote no zip64."""
    for length in (256, 66_000):  # a comment of up to 64 KiB may follow
        tail = parts.read(parts.size - length, parts.size)
        at = tail.rfind(b"PK\5\6", 0, max(0, len(tail) - _END.size + 4))
        if at >= _END_64.size:
            break
    if at < 0:
        raise parts.make_truncation_error()
    disk, size, stated = _END.unpack_from(tail, at)
    if at >= _END_64.size and tail.startswith(b"PK\6\6", at - _END_64.size):
        at -= _END_64.size
        disk, size, stated = _END_64.unpack_from(tail, at)
    if disk:
        raise FormatError(SPANNED_ZIP_MESSAGE)
    stop = parts.size - len(tail) + at
    if stated == _WRAP - 1:  # `zip -fz` into a pipe omits the record that has the position
        stated = max(0, stop - size)
    if (shift := stop - size - stated) < 0 or shift % _WRAP:
        raise FormatError("has not the size that it states, so some of it is cut off or damaged; download it again")
    return stop - size, stop, shift > 0


def _read_record(cursor: ArchiveCursor) -> tuple[bytes, ArchiveEntry]:
    """The next record of the directory, after its name unless that is marked as UTF-8. A folder gets no name."""
    magic, flags, method, crc, packed, size, *lengths, mode, start = _RECORD.unpack(cursor.read(_RECORD.size))
    if magic != b"PK\1\2":
        raise FormatError(DAMAGED_MESSAGE)
    name, extra, _ = map(cursor.read, lengths)
    at = 0
    while at + 4 <= len(extra):
        kind, length = struct.unpack_from("<HH", extra, at)
        field = extra[at + 4 : at + 4 + length]
        at = at + 4 + length
        if kind == _ZIP64_FIELD:
            wide = iter(struct.unpack_from(f"<{length // 8}Q", field))
            size, packed, start = (next(wide, each) if each == _WRAP - 1 else each for each in (size, packed, start))
        elif kind == _UNICODE_FIELD and field[1:5] == zlib.crc32(name).to_bytes(4, "little"):
            name = field[5:] or name
            flags = flags | _UTF8_FLAG * bool(field[5:])
    problem = None
    if flags & 1:
        problem = "is encrypted; unpack the archive with its password first"
    elif method not in _METHODS:
        told = _OTHER_METHODS.get(method, f"method {method}")
        problem = f"is compressed with {told}, which is not supported; unpack the archive first, such as with 7-Zip"
    elif stat.S_ISLNK(mode >> 16):
        problem = LINK_MESSAGE
    elif method == zipfile.ZIP_STORED and size != packed:
        problem = DAMAGED_MESSAGE
    text = "" if name.endswith((b"/", b"\\")) else decode_name(name, DEFAULT_CODE_PAGE)
    return b"" if flags & _UTF8_FLAG else name, ArchiveEntry(text, size, start, packed, method, crc, problem)
