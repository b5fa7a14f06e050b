"""Finds out what kind an archive is, and writes its index as an SQLite file."""

import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from tarfile import BLOCKSIZE

from faceloom.storage._archives.code_pages import decode_zip_name, guess_code_page
from faceloom.storage._archives.entries import EXPANSION_MESSAGE, MAX_MEMBERS, ArchiveEntry, FormatError
from faceloom.storage._archives.gzips import GzipAccessPoint, Inflater
from faceloom.storage._archives.names import clean_name, get_part_name, is_archive, is_parquet
from faceloom.storage._archives.parts import ArchiveCursor, ArchiveFiles
from faceloom.storage._archives.scouting import ParallelMap, PrefetchingCursor
from faceloom.storage._archives.tars import parse_header, scan_tar
from faceloom.storage._archives.zips import SPANNED_ZIP_MESSAGE, ZIP_LOCAL_HEADER, UndecodedZipEntry, scan_zip
from faceloom.storage._file_kinds import explain_placeholder_file

INDEX_FORMAT_VERSION = 4
"""Raise it whenever an archive would get another index."""
NESTED_ARCHIVE_MESSAGE = "is an archive inside an archive; unpack the outer one first"
_UNCHECKED = "is damaged, and gzip cannot tell in which member; download it again, or unpack it and check the files"
_NAME_LENGTH = 4096
_TEXT_BYTES = 512 << 20
_SCHEMA = f"""
    PRAGMA journal_mode = OFF;
    PRAGMA synchronous = OFF;
    CREATE TABLE archive (kind, problem);
    CREATE TABLE entries ({", ".join(ArchiveEntry._fields)}, PRIMARY KEY (name));
    CREATE TABLE formers (name PRIMARY KEY, former UNIQUE);
    CREATE TEMP TABLE unnamed (raw, {", ".join(ArchiveEntry._fields)});
    CREATE TABLE points (position INTEGER PRIMARY KEY, packed, bits, history);
"""
_VALUES = ", ".join("?" * len(ArchiveEntry._fields))
_OVERLAP = """
    SELECT 1 FROM (
        SELECT start + packed + ? AS stop, lead(start) OVER (ORDER BY start) AS next FROM entries WHERE problem IS NULL
    ) WHERE stop > next
"""
_COMPRESSED = "is compressed with {0}, which cannot be read in place; make a plain .tar of it with: {0} -d"
_REFUSED = {
    b"Rar!": "is a RAR archive, which is not supported; unpack it first",
    b"7z\xbc\xaf": "is a 7z archive, which is not supported; unpack it first",
    b"BZh": _COMPRESSED.format("bzip2"),
    b"\xfd7zXZ": _COMPRESSED.format("xz"),
    b"\x5d\0\0": _COMPRESSED.format("lzma"),
    b"\x28\xb5\x2f\xfd": _COMPRESSED.format("zstd"),
    b"\x04\x22\x4d\x18": _COMPRESSED.format("lz4"),
}


def write_index(parts: ArchiveFiles, file: Path, spread: ParallelMap) -> None:
    """Write a new index. It records the faults of the archive; errors of the storage are raised."""
    parts.require_range_requests()
    with closing(sqlite3.connect(file)) as index, index:
        index.executescript(_SCHEMA)
        kind = problem = None
        try:
            kind = _find_kind(parts)
            _scan(parts, kind, index, spread)
        except FormatError as error:
            problem = str(error)
        _name_members(index)
        if kind == "zip" and index.execute(_OVERLAP, [ZIP_LOCAL_HEADER.size]).fetchone():
            index.execute("DELETE FROM entries")
            problem = "has members that overlap, so it is damaged or made to expand without end; download it again"
        index.execute("INSERT INTO archive VALUES (?, ?)", (kind, problem))


def _find_kind(parts: ArchiveFiles) -> str:
    """By content, since parts have no suffix and many a .tar.gz was unpacked by a browser."""
    head = parts.read(0, BLOCKSIZE)
    name = parts.files[0].path.name
    if parse_header(head):
        return "tar"
    if head.startswith(b"\x1f\x8b\x08"):
        return "tgz"
    if name[-4:-2].lower() == ".z" and name[-2:].isdigit():
        raise FormatError(SPANNED_ZIP_MESSAGE)
    for magic, problem in _REFUSED.items():
        if head.startswith(magic):
            raise FormatError(problem)
    if told := explain_placeholder_file(head):
        raise FormatError(told)
    if is_parquet(name):
        return "parquet"
    if head.startswith(b"PK"):
        return "zip"
    end = parts.read(parts.size - 22, parts.size)
    if name[-4:].lower() == ".zip" and end.startswith(b"PK\5\6"):  # the last file of a spanned zip begins anywhere
        return "zip"
    if (before := get_part_name(name, -1)) and not name.endswith(".001"):
        raise FormatError(f"is not the beginning of an archive; its part {before} is missing, or must be named instead")
    raise FormatError(f"is {'no zip or tar archive' if any(head) else 'empty or begins with zeros'}; download it again")


def _scan(parts: ArchiveFiles, kind: str, index: sqlite3.Connection, spread: ParallelMap) -> None:
    def find(name: str) -> ArchiveEntry | None:
        row = index.execute("SELECT * FROM entries WHERE name = ?", [name]).fetchone()
        return ArchiveEntry(*row) if row else None

    if kind == "parquet":
        from faceloom.storage._archives.parquets import scan_parquet  # loads PyArrow

        _insert(index, scan_parquet(parts))
        return
    if kind != "tgz":
        cursor = PrefetchingCursor(parts, spread) if parts.are_remote else ArchiveCursor(parts)
        _insert(index, scan_zip(parts) if kind == "zip" else scan_tar(parts, cursor, find))
        return
    stream = Inflater(parts)
    try:
        _insert(index, scan_tar(parts, stream, find))
    except FormatError as error:
        if str(error) not in (EXPANSION_MESSAGE, str(parts.make_truncation_error())):
            # Damage may show long after the bytes that it spoils, so only a checksum clears a member.
            with suppress(FormatError):
                stream.skip(sys.maxsize)
            if index.execute("DELETE FROM entries WHERE start + size > ?", [stream.checked - BLOCKSIZE]).rowcount:
                raise FormatError(_UNCHECKED) from None
        raise


def _insert(index: sqlite3.Connection, found: Iterator[ArchiveEntry | GzipAccessPoint | UndecodedZipEntry]) -> None:
    members = length = 0
    for each in found:
        if isinstance(each, GzipAccessPoint):
            index.execute("REPLACE INTO points VALUES (?, ?, ?, ?)", each)
            continue
        members += 1
        length += len(each.raw) if isinstance(each, UndecodedZipEntry) else len(each.name) + len(each.content or b"")
        if members > MAX_MEMBERS or length > _TEXT_BYTES:
            raise FormatError("has too many members for one index; pack them into several archives")
        if isinstance(each, UndecodedZipEntry):
            index.execute(f"INSERT INTO unnamed VALUES (?, {_VALUES})", (each.raw, *each.entry))  # noqa: S608
        elif each.name:  # of two members with one name the later counts, as it does after unpacking
            index.execute(f"REPLACE INTO entries VALUES ({_VALUES})", _judge_name(each))  # noqa: S608


def _name_members(index: sqlite3.Connection) -> None:
    page = guess_code_page(raw for (raw,) in index.execute("SELECT raw FROM unnamed LIMIT 10000"))
    for raw, former, *rest in index.execute("SELECT * FROM unnamed"):
        if not (text := decode_zip_name(raw, page)).endswith(("/", "\\")):
            _insert(index, iter([ArchiveEntry(name := clean_name(text), *rest)]))
            if name != former:
                index.execute("UPDATE formers SET former = NULL WHERE former = ?", [former])
                index.execute("REPLACE INTO formers VALUES (?, ?)", (name, former or None))


def _judge_name(entry: ArchiveEntry) -> ArchiveEntry:
    if len(entry.name) > _NAME_LENGTH:
        return ArchiveEntry(
            f"{entry.name[:100]}…", problem=f"has a name of more than {_NAME_LENGTH} characters; rename it"
        )
    if "/../" in f"/{entry.name}/":
        return ArchiveEntry(entry.name, problem="has a name that leads out of its folder; pack it without '..'")
    return entry._replace(problem=NESTED_ARCHIVE_MESSAGE) if is_archive(entry.name) else entry
