"""Detect the format of an archive, scan its members, and write its index as an SQLite file.

The index has these tables:

- ``archive``: one row with the format, the problem that ended the scan early, and the code page that was guessed.
- ``entries``: one :class:`ArchiveEntry` per member.
- ``spellings``: the stored bytes of each name whose code page was guessed, see :mod:`.code_pages`.
- ``points``: one row with the seek points of a .tgz, from which decompression can begin, and their spacing.
- ``unnamed`` (temporary): a zip's members whose names wait for the code page (legacy text encoding) to be guessed.
"""

import sqlite3
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from tarfile import BLOCKSIZE

from faceloom.storage.archives.byte_ranges import ArchiveCursor, ArchiveFiles
from faceloom.storage.archives.code_pages import decode_zip_name, guess_code_page, list_spelling_keys
from faceloom.storage.archives.entries import (
    MAX_INDEX_DATA_BYTES,
    MAX_MEMBERS,
    TOO_MANY_MEMBERS_MESSAGE,
    ArchiveEntry,
    CutOffError,
    FormatError,
)
from faceloom.storage.archives.gzips import Inflater, find_seek_points
from faceloom.storage.archives.names import clean_name, get_part_name, is_archive, is_parquet
from faceloom.storage.archives.tars import parse_header, scan_tar
from faceloom.storage.archives.zips import SPANNED_ZIP_MESSAGE, ZIP_LOCAL_HEADER, UndecodedZipEntry, scan_zip
from faceloom.storage.file_kinds import explain_placeholder_file

INDEX_FORMAT_VERSION = 8
"""Part of each index's key. Increase it whenever the same archive would get a different index."""
NESTED_ARCHIVE_MESSAGE = "is an archive inside an archive; unpack the outer one first"
_UNVERIFIED_GZIP_MESSAGE = (
    "is damaged, and gzip cannot identify the affected file; download it again, or unpack it and check the files"
)
_MAX_NAME_LENGTH = 4096
_SCHEMA = f"""
    PRAGMA journal_mode = OFF;
    PRAGMA synchronous = OFF;
    CREATE TABLE archive (kind, problem, code_page);
    CREATE TABLE entries ({", ".join(ArchiveEntry._fields)}, PRIMARY KEY (name));
    CREATE TABLE spellings (key, raw, name);
    CREATE INDEX spellings_by_key ON spellings (key);
    CREATE TEMP TABLE unnamed (raw, {", ".join(ArchiveEntry._fields)});
    CREATE TABLE points (spacing, exported);
"""
_ENTRY_PLACEHOLDERS = ", ".join("?" * len(ArchiveEntry._fields))
_OVERLAP_QUERY = """
    SELECT 1 FROM (
        SELECT start + packed + ? AS stop, lead(start) OVER (ORDER BY start) AS next FROM entries WHERE problem IS NULL
    ) WHERE stop > next
"""
"""Returns a row if a zip's member reaches into the next one. Its parameter is the smallest size of a header."""
_COMPRESSED_MESSAGE = "is compressed with {0}, which cannot be read in place; convert it to a plain .tar with: {0} -d"
_UNSUPPORTED_FORMATS = {
    b"Rar!": "is a RAR archive, which is not supported; unpack it first",
    b"7z\xbc\xaf": "is a 7z archive, which is not supported; unpack it first",
    b"BZh": _COMPRESSED_MESSAGE.format("bzip2"),
    b"\xfd7zXZ": _COMPRESSED_MESSAGE.format("xz"),
    b"\x5d\0\0": _COMPRESSED_MESSAGE.format("lzma"),
    b"\x28\xb5\x2f\xfd": _COMPRESSED_MESSAGE.format("zstd"),
    b"\x04\x22\x4d\x18": _COMPRESSED_MESSAGE.format("lz4"),
}
"""Maps the magic bytes of each unsupported format to the error message."""


def write_index(parts: ArchiveFiles, file: Path) -> None:
    """Scan an archive and write a new index to ``file``.

    Faults of the archive are recorded in the index, while errors of the storage are raised.
    """
    parts.require_range_requests()
    with closing(sqlite3.connect(file)) as connection, connection:
        connection.executescript(_SCHEMA)
        kind = problem = None
        try:
            kind = _find_kind(parts)
            _scan_members(parts, kind, connection)
        except FormatError as error:
            problem = str(error)
        code_page = _decode_zip_names(connection)
        if kind == "zip" and connection.execute(_OVERLAP_QUERY, [ZIP_LOCAL_HEADER.size]).fetchone():
            connection.execute("DELETE FROM entries")
            problem = "has members that overlap, so it is damaged or is a zip bomb; download it again"
        connection.execute("INSERT INTO archive VALUES (?, ?, ?)", (kind, problem, code_page))


def _find_kind(parts: ArchiveFiles) -> str:
    """Return "tar", "tgz", "parquet" or "zip", or raise :class:`FormatError` if the archive is none of these.

    The content decides where possible, because the parts of a split archive do not end in its suffix, and browsers
    often decompress a .tar.gz without renaming it.
    """
    head = parts.read(0, BLOCKSIZE)
    name = parts.files[0].path.name
    if parse_header(head):
        return "tar"
    if head.startswith(b"\x1f\x8b\x08"):
        return "tgz"

    # The suffixes ``.z01``, ``.z02``, … are those of a zip that spans several files.
    if name[-4:-2].lower() == ".z" and name[-2:].isdigit():
        raise FormatError(SPANNED_ZIP_MESSAGE)
    for magic, problem in _UNSUPPORTED_FORMATS.items():
        if head.startswith(magic):
            raise FormatError(problem)

    # A failed download may have left an error page or a Git LFS pointer in place of the archive.
    if placeholder_message := explain_placeholder_file(head):
        raise FormatError(placeholder_message)
    if is_parquet(name):
        return "parquet"
    if head.startswith(b"PK"):
        return "zip"

    # A zip without a comment ends in a 22-byte end record.
    tail = parts.read(parts.size - 22, parts.size)
    if name[-4:].lower() == ".zip" and tail.startswith(b"PK\5\6"):  # A spanned zip's last file can begin anywhere.
        return "zip"

    # 7-Zip numbers its parts from 001, so no part is missing before that one.
    if (previous_part := get_part_name(name, -1)) and not name.endswith(".001"):
        raise FormatError(
            f"is not the beginning of an archive; its part {previous_part} is missing, or you must pass that part instead"
        )
    raise FormatError(
        f"is {'not a zip or tar archive' if any(head) else 'empty or begins with zeros'}; download it again"
    )


def _scan_members(parts: ArchiveFiles, kind: str, connection: sqlite3.Connection) -> None:
    """Insert the members of an archive of the format ``kind`` into the index.

    Raises:
        FormatError: If the archive is faulty. The members found so far stay, except those of a damaged .tgz that no
            checksum has verified.
    """

    def find_entry(name: str) -> ArchiveEntry | None:
        row = connection.execute("SELECT * FROM entries WHERE name = ?", [name]).fetchone()
        return ArchiveEntry(*row) if row else None

    if kind == "parquet":
        from faceloom.storage.archives.parquets import scan_parquet  # This loads PyArrow.

        # While the scan reads a large column chunk, it holds a lock that the whole node shares. Closing the generator
        # releases that lock even if inserting fails.
        with closing(scan_parquet(parts)) as entries:
            _insert_records(connection, entries)
        return
    if kind != "tgz":
        _insert_records(
            connection, scan_zip(parts) if kind == "zip" else scan_tar(parts, ArchiveCursor(parts), find_entry)
        )
        return
    stream = Inflater(parts)
    fault: FormatError | None = None
    try:
        _insert_records(connection, scan_tar(parts, stream, find_entry))
    except CutOffError as error:
        fault = error
    except FormatError as error:
        fault = _drop_unverified_members(connection, stream, error)

    query = "SELECT count(*) FROM entries WHERE problem IS NULL AND content IS NULL"
    if num_members := connection.execute(query).fetchone()[0]:
        try:
            connection.execute("INSERT INTO points VALUES (?, ?)", find_seek_points(parts, stream, num_members))
        except FormatError:
            connection.execute("DELETE FROM entries")
            raise
    if fault:
        raise fault


def _drop_unverified_members(connection: sqlite3.Connection, stream: Inflater, error: FormatError) -> FormatError:
    """Delete the members of a .tgz that the fault ``error`` may have spoiled, and return the error to report."""
    # Damage may show long after the bytes that it spoils, so keep only the members that a gzip checksum has verified.
    # Read on as far as possible to reach the next checksum.
    with suppress(FormatError):
        stream.skip(sys.maxsize)

    # ``checked`` is the uncompressed offset up to which the checksums were right. A member's content ends one header
    # block beyond ``start + size``.
    deletion = connection.execute("DELETE FROM entries WHERE start + size > ?", [stream.checked - BLOCKSIZE])
    return FormatError(_UNVERIFIED_GZIP_MESSAGE) if deletion.rowcount else error


def _insert_records(connection: sqlite3.Connection, records: Iterator[ArchiveEntry | UndecodedZipEntry]) -> None:
    """Insert each entry or undecoded zip entry into its table. Entries without a name are dropped.

    Raises:
        FormatError: If there are too many members for one index.
    """
    total_bytes = 0
    for num_members, record in enumerate(records, 1):
        total_bytes += (
            len(record.raw) if isinstance(record, UndecodedZipEntry) else len(record.name) + len(record.content or b"")
        )
        if num_members > MAX_MEMBERS or total_bytes > MAX_INDEX_DATA_BYTES:
            raise FormatError(TOO_MANY_MEMBERS_MESSAGE)
        if isinstance(record, UndecodedZipEntry):
            connection.execute(f"INSERT INTO unnamed VALUES (?, {_ENTRY_PLACEHOLDERS})", (record.raw, *record.entry))  # noqa: S608
        elif record.name:  # Of two members with one name, the later one wins, as it does when unpacking.
            connection.execute(f"REPLACE INTO entries VALUES ({_ENTRY_PLACEHOLDERS})", _check_name(record))  # noqa: S608


def _decode_zip_names(connection: sqlite3.Connection) -> str | None:
    """Guess the code page of the names in the table ``unnamed``, and insert those members under their decoded names.

    Returns:
        The code page, or None if all names are UTF-8.
    """
    code_page = guess_code_page(raw for (raw,) in connection.execute("SELECT raw FROM unnamed"))
    for raw, _, *other_fields in connection.execute("SELECT * FROM unnamed"):
        if not (decoded_name := decode_zip_name(raw, code_page)).endswith(("/", "\\")):  # It is not a folder.
            name = clean_name(decoded_name)
            _insert_records(connection, iter([ArchiveEntry(name, *other_fields)]))
            if code_page:
                rows = ((key, raw, name) for key in list_spelling_keys(raw))
                connection.executemany("INSERT INTO spellings VALUES (?, ?, ?)", rows)
    return code_page


def _check_name(entry: ArchiveEntry) -> ArchiveEntry:
    """Return the entry, with a ``problem`` if its name is too long, contains a ``..`` component or is that of an archive."""
    if len(entry.name) > _MAX_NAME_LENGTH:
        return ArchiveEntry(
            f"{entry.name[:100]}…", problem=f"has a name of more than {_MAX_NAME_LENGTH} characters; rename it"
        )
    if "/../" in f"/{entry.name}/":
        return ArchiveEntry(entry.name, problem="has a path that points outside the archive; pack it without '..'")
    return entry._replace(problem=NESTED_ARCHIVE_MESSAGE) if is_archive(entry.name) else entry
