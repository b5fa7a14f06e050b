"""Scan and decompress the members of a zip with ``zipfile``.

Only the process that writes the index holds the zip's directory in memory. The others read a member from its entry.
"""

import io
import re
import stat
import struct
import zipfile
import zlib
from collections.abc import Iterator
from itertools import chain, pairwise
from typing import NamedTuple

from faceloom.host.messages.plural import pluralize
from faceloom.storage.archives.byte_ranges import ArchiveCursor, ArchiveFiles
from faceloom.storage.archives.code_pages import DEFAULT_CODE_PAGE
from faceloom.storage.archives.entries import (
    DAMAGED_MESSAGE,
    EXPANSION_ALLOWANCE_BYTES,
    EXPANSION_MESSAGE,
    LINK_MESSAGE,
    MAX_EXPANSION_RATIO,
    MAX_INDEX_DATA_BYTES,
    TOO_MANY_MEMBERS_MESSAGE,
    ArchiveEntry,
    FormatError,
)
from faceloom.storage.archives.names import clean_name
from faceloom.storage.archives.streams import ArchiveStream

SPANNED_ZIP_MESSAGE = (
    "is a zip that spans several files (.z01, .z02, …); join them with: zip -s 0 NAME.zip --out whole.zip"
)
_BAD_DIRECTORY_MESSAGE = "has a truncated or damaged directory; download it again, or unpack it and check the files"
ZIP_LOCAL_HEADER = struct.Struct("<4s22xHH")
"""The header before a member's data. It unpacks to the signature, and the lengths of the name and the extra field."""
_END_RECORD = struct.Struct("<4xH6xLL2x")
"""The end record. It unpacks to the disk number, and the size and the offset of the central directory."""
_ZIP64_END_RECORD = struct.Struct("<16xL20xQQ20x")
"""The zip64 end record and its locator, which unpack to the same values."""
_MAX_DAMAGED_RECORDS = 1000
"""After this many, the rest of a directory is given up."""
_UINT32_RANGE = 1 << 32
_UTF8_FLAG = 1 << 11
_FLAGS_SLICE = slice(8, 10)
"""Where a record of the directory has its flags."""
_EMPTY_UNICODE_FIELD_HEADER = struct.pack("<HH", 0x7075, 5)
"""The id and the length of an extra field for the name in UTF-8 that has no name in it."""
_SUPPORTED_METHODS = (
    zipfile.ZIP_STORED,
    zipfile.ZIP_DEFLATED,
    zipfile.ZIP_BZIP2,
    zipfile.ZIP_LZMA,
    zipfile.ZIP_ZSTANDARD,
)
_UNSUPPORTED_METHOD_NAMES = {9: "Deflate64", 95: "XZ", 98: "PPMd"}
_MEMBER_ALLOWANCE_BYTES = 32 << 20
"""The largest uncompressed size of a single member that may exceed :data:`MAX_EXPANSION_RATIO`."""
_MAX_LZMA_WINDOW_BYTES = 256 << 20


class UndecodedZipEntry(NamedTuple):
    """A member whose name is in an unknown code page.

    Attributes:
        raw: The name as it is stored.
        entry: The member's entry, which has no name yet.
    """

    raw: bytes
    entry: ArchiveEntry


def scan_zip(parts: ArchiveFiles) -> Iterator[ArchiveEntry | UndecodedZipEntry]:
    """Yield an entry for each record in the central directory at the archive's end. Folders get entries without a name.

    Raises:
        FormatError: If the directory is missing or damaged, or the zip spans several files. If only some records are
            damaged, the others are yielded first.
    """
    stated_start, directory_start, directory_stop = _locate_directory(parts)
    stream = _DirectoryStream(ArchiveCursor(parts, stop=0))
    try:
        with stream.translate_errors(_BAD_DIRECTORY_MESSAGE):
            archive = zipfile.ZipFile(stream)
        directory_start = archive.start_dir
        records = iter(archive.infolist())
    except FormatError:
        if directory_start < 0 or directory_stop - directory_start > MAX_INDEX_DATA_BYTES:
            raise
        records = _salvage_records(parts.read(directory_start, directory_stop), directory_start - stated_start)

    # If the directory is not where the end record says, zipfile shifts all offsets by the difference. That is harmless
    # in two cases. `zip -fz` into a pipe states no offset, and macOS writes large zips without the zip64 extension, so
    # that their offsets wrap around at 4 GiB.
    shift = directory_start - stated_start
    has_offset = stated_start != _UINT32_RANGE - 1
    if has_offset and (shift < 0 or shift % _UINT32_RANGE):
        raise FormatError("does not have the size that it declares, so it is truncated or damaged; download it again")

    allowance_bytes = EXPANSION_ALLOWANCE_BYTES
    start = 0
    for info in records:
        # For offsets that wrap, assume that the members are in order, and take the next offset with these low 32 bits.
        offset = info.header_offset - shift
        start = start + (offset - start) % _UINT32_RANGE if has_offset and shift else offset
        raw_name = _get_undeclared_name(info)
        is_named = raw_name is None and not info.filename.endswith(("/", "\\"))
        entry = ArchiveEntry(
            clean_name(info.filename) if is_named else "",
            info.file_size,
            start,
            info.compress_size,
            info.compress_type,
            info.CRC,
            _find_problem(info),
        )

        # Refuse a member that reaches into the directory. One that expands suspiciously much is accepted only if it is
        # small, and while the archive's total allowance for such members lasts.
        if entry.start + entry.packed > directory_start:
            entry = ArchiveEntry(entry.name, problem=DAMAGED_MESSAGE)
        elif entry.size > MAX_EXPANSION_RATIO * entry.packed:
            if entry.size > min(allowance_bytes, _MEMBER_ALLOWANCE_BYTES):
                entry = ArchiveEntry(entry.name, problem=EXPANSION_MESSAGE)
            allowance_bytes -= entry.size

        yield entry if raw_name is None else UndecodedZipEntry(raw_name, entry)


def skip_header(cursor: ArchiveCursor) -> None:
    """Advance the cursor from a member's header to its data, or raise :class:`FormatError` if there is no header."""
    magic, *lengths = ZIP_LOCAL_HEADER.unpack(cursor.read(ZIP_LOCAL_HEADER.size).ljust(ZIP_LOCAL_HEADER.size))
    if magic != b"PK\3\4":
        raise FormatError(DAMAGED_MESSAGE)
    cursor.skip(sum(lengths))


def decompress_member(cursor: ArchiveCursor, entry: ArchiveEntry, chunk_bytes: int) -> Iterator[bytes]:
    """Yield the content of the compressed member whose data begins at the cursor, in chunks.

    Its size and checksum are not verified.

    Raises:
        FormatError: If the data is damaged, or would need too much memory.
    """
    # LZMA needs memory for its window, up to the member's size. The window's size ends the 9-byte header of the data.
    if entry.method == zipfile.ZIP_LZMA and entry.size > _MAX_LZMA_WINDOW_BYTES:
        window_bytes = int.from_bytes(cursor.parts.read(cursor.position + 5, cursor.position + 9), "little")
        if window_bytes > _MAX_LZMA_WINDOW_BYTES:
            raise FormatError(f"needs {window_bytes >> 20} MiB of memory to be unpacked; unpack the archive first")

    # `ZipFile.open` returns this class, but would need the whole directory.
    info = zipfile.ZipInfo(entry.name)
    info.file_size = entry.size
    info.compress_size = entry.packed
    info.compress_type = entry.method
    stream = ArchiveStream(cursor)
    with stream.translate_errors(), zipfile.ZipExtFile(stream, "r", info) as member:
        while chunk := member.read1(chunk_bytes):
            yield chunk


class _DirectoryStream(ArchiveStream):
    """A stream that refuses a huge directory, which ``zipfile`` would read in one call and hold in memory."""

    def _read(self, size: int) -> bytes:
        if size > MAX_INDEX_DATA_BYTES:
            raise FormatError(TOO_MANY_MEMBERS_MESSAGE)
        return super()._read(size)


class _DirectoryPiece(zipfile.ZipFile):
    """A zip made of a piece of a directory, which lists the records before the first one that ``zipfile`` rejects.

    Attributes:
        error: Why that record was rejected, or None if none was.
    """

    def __init__(self, piece: bytes) -> None:
        self.error: Exception | None = None
        try:
            super().__init__(io.BytesIO(piece + b"PK\5\6" + _END_RECORD.pack(0, len(piece), 0)[4:]))
        except Exception as error:
            self.error = error


def _salvage_records(directory: bytes, shift: int) -> Iterator[zipfile.ZipInfo]:
    """Yield the readable records of a directory that ``zipfile`` rejects, by giving it one record at a time.

    Args:
        shift: What ``zipfile`` would have added to the offset of each member.

    Raises:
        FormatError: At the end, if any record was left out.
    """
    later_starts = (match.start() for match in re.compile(b"PK\1\2").finditer(directory, 1))
    causes = []
    for start, stop in pairwise(chain([0], later_starts, [len(directory)])):
        record = bytearray(directory[start:stop])
        piece = _DirectoryPiece(bytes(record))

        # Some programs mark a name as UTF-8 although it is in a code page. Without the mark, that page is guessed.
        if isinstance(piece.error, UnicodeDecodeError):
            record[_FLAGS_SLICE] = (int.from_bytes(record[_FLAGS_SLICE], "little") & ~_UTF8_FLAG).to_bytes(2, "little")
            piece = _DirectoryPiece(bytes(record))
        for info in piece.infolist():
            info.header_offset += shift
            yield info
        if piece.error is not None:
            causes.append(str(piece.error))
            if len(causes) >= _MAX_DAMAGED_RECORDS:
                break
    if causes:
        raise FormatError(
            f"has a damaged directory, which hides at least {pluralize(len(causes), 'file')} ({causes[0]}); "
            "download it again, or unpack it and check the files"
        )


def _locate_directory(parts: ArchiveFiles) -> tuple[int, int, int]:
    """Return the central directory's offset as the end record states it, and where it begins and ends in the archive.

    ``zipfile`` does not reveal the first, nor anything about a directory that it rejects.

    Raises:
        FormatError: If the zip is truncated, or spans several files.
    """
    # Search a short tail first. It suffices if it also has room for a zip64 record before the end record.
    for length in (256, 66_000):  # A comment of up to 64 KiB may follow the end record.
        tail = parts.read(parts.size - length, parts.size)
        record_offset = tail.rfind(b"PK\5\6", 0, max(0, len(tail) - _END_RECORD.size + 4))
        if (zip64_offset := record_offset - _ZIP64_END_RECORD.size) >= 0:
            break
    if record_offset < 0:
        raise parts.make_truncation_error()

    if zip64_offset >= 0 and tail.startswith(b"PK\6\6", zip64_offset):
        record_offset = zip64_offset
        disk_number, size, stated_start = _ZIP64_END_RECORD.unpack_from(tail, record_offset)
    else:
        disk_number, size, stated_start = _END_RECORD.unpack_from(tail, record_offset)
    if disk_number:
        raise FormatError(SPANNED_ZIP_MESSAGE)
    stop = parts.size - len(tail) + record_offset
    return stated_start, stop - size, stop


def _get_undeclared_name(info: zipfile.ZipInfo) -> bytes | None:
    """Return a member's name as it is stored if its encoding is unknown, and None if ``info.filename`` is right."""
    if info.flag_bits & _UTF8_FLAG or info.orig_filename.isascii():
        return None

    # An extra field may hold the name in UTF-8. It begins with its version and the CRC of the stored name. If that is
    # all it has, zipfile ignores it.
    raw_name = info.orig_filename.encode(DEFAULT_CODE_PAGE)
    field_start = b"\1" + zlib.crc32(raw_name).to_bytes(4, "little")
    has_unicode_name = field_start in info.extra and _EMPTY_UNICODE_FIELD_HEADER + field_start not in info.extra
    return None if has_unicode_name else raw_name.partition(b"\0")[0]


def _find_problem(info: zipfile.ZipInfo) -> str | None:
    """Return why a member cannot be read, or None if it can."""
    if info.flag_bits & 1:
        return "is encrypted; unpack the archive with its password first"
    if info.compress_type not in _SUPPORTED_METHODS:
        method = _UNSUPPORTED_METHOD_NAMES.get(info.compress_type, f"method {info.compress_type}")
        return f"is compressed with {method}, which is not supported; unpack the archive first, for example with 7-Zip"
    if stat.S_ISLNK(info.external_attr >> 16):
        return LINK_MESSAGE
    is_inconsistent = info.compress_type == zipfile.ZIP_STORED and info.file_size != info.compress_size
    return DAMAGED_MESSAGE if is_inconsistent else None
