"""Look up the members of an archive in an index that all processes of a node share.

The first process that needs the index writes it to an SQLite file, so a look-up needs almost no memory. The file is
named after the archive's version, so a replaced archive gets a new index. A takedown deletes the indexes too.

:mod:`faceloom.storage.archives.scanner` describes the tables. The code page of a zip's names may be a guess, so a
member is also found by its *spellings*, the names that it has under the other code pages.
"""

import errno
import hashlib
import os
import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import cache, cached_property
from pathlib import Path
from typing import Any, NamedTuple

from faceloom.host import locks
from faceloom.host.user_folders import temporary_folder
from faceloom.storage.archives.byte_ranges import ArchiveFiles
from faceloom.storage.archives.code_pages import CODE_PAGES, make_spelling_key, spell_name
from faceloom.storage.archives.entries import ArchiveEntry, ArchiveError
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.archives.scanner import INDEX_FORMAT_VERSION, NESTED_ARCHIVE_MESSAGE, write_index
from faceloom.storage.archives.sharing import announce_index, copy_index
from faceloom.storage.download_progress import wait_for_download_lock
from faceloom.storage.node_cache import NodeCache

_TRUSTED_S_PER_PART = 5.0
"""How long a remote archive counts as unchanged, for each of its parts, unless it is listed or a read fails."""
_MAX_UNUSED_S = 3 * 24 * 3600
"""Indexes and unpacked Parquet videos that have not been used for this long are deleted."""
_MAX_RECENT_INDEXES = 4096
_recent_indexes: dict[str, tuple[float, "ArchiveIndex"]] = {}
"""Maps an archive to the monotonic time until which it counts as unchanged, and its index."""


class ArchiveMember(NamedTuple):
    """A file in an archive, as a listing describes it. ``size`` is its uncompressed size in bytes."""

    name: str
    size: int
    version: str
    """Changes with the content. A plain tar has no checksums, so there it follows the archive's time or ETag."""
    problem: str | None
    """Why the file cannot be read, as the rest of a sentence that begins with its path. None if it can be read."""


class NameSpelling(NamedTuple):
    """A zip's member that was found by a spelling: its present name, its stored name, and the spelling's code page."""

    name: str
    raw: bytes
    code_page: str


class ArchiveIndex:
    """The index of one version of an archive. Creating it scans the archive, unless an index file is available.

    Args:
        archive: The archive's path or URL.
        parts: The files that make up the archive.

    Attributes:
        key: Identifies this version of the archive, and names the index file.
        kind: "zip", "tar", "tgz" or "parquet", or None if no supported format was recognised.
        problem: Why some or all members are missing from the index, or None.
        code_page: The code page that was guessed for the names in a zip, or None if no guess was needed.
    """

    def __init__(self, archive: str, parts: ArchiveFiles) -> None:
        self.archive = archive
        self.parts = parts
        self.key = _hash_repr([INDEX_FORMAT_VERSION, *((str(path), *rest) for path, *rest in parts.files)])
        self._file = ensure_index_folder() / self.key
        self.kind: str | None
        self.problem: str | None
        self.code_page: str | None
        self.kind, self.problem, self.code_page = next(self._query("SELECT * FROM archive"))

    def list_members(self, folder: str = "") -> Iterator[ArchiveMember]:
        """Iterate over the files at any depth below ``folder``, in the order of their names."""
        # In ASCII, "0" follows "/", so these bounds enclose the names that begin with "folder/". For the whole archive,
        # the upper bound is a blob, which SQLite sorts after all text.
        bounds = (f"{folder}/", f"{folder}0") if folder else ("", b"")
        rows = self._query("SELECT * FROM entries WHERE name >= ? AND name < ? ORDER BY name", *bounds)
        return (self.describe(ArchiveEntry(*row)) for row in rows)

    def describe(self, entry: ArchiveEntry) -> ArchiveMember:
        """Convert a row of the index to the description that a listing gives."""
        # In a plain tar, ``crc`` covers only the header, so it would not change with the content.
        version = f"{self._version}+{entry.start}" if self.kind == "tar" else f"{entry.crc:08x}"
        return ArchiveMember(entry.name, entry.size, version, entry.problem)

    def find(self, name: str) -> ArchiveEntry | None:
        """Return the entry of the file ``name``, or None. If no member has this name, other spellings are tried."""
        query = "SELECT * FROM entries WHERE name = ?"
        row = next(self._query(query, name), None)
        if row is None and (spelling := self.find_spelling(name)):
            row = next(self._query(query, spelling.name), None)
        return ArchiveEntry(*row) if row else None

    def find_spelling(self, spelling: str) -> NameSpelling | None:
        """Return the member that has the name ``spelling`` under some code page, or None.

        If there are several under one code page, the last one counts, as it does for equal names.
        """
        if self.code_page is None or spelling.isascii():
            return None
        for code_page in dict.fromkeys((self.code_page, *CODE_PAGES)):
            if key := make_spelling_key(spelling, code_page):
                for raw, name in self._query("SELECT raw, name FROM spellings WHERE key = ? ORDER BY rowid DESC", key):
                    if spell_name(raw, code_page) == spelling:
                        return NameSpelling(name, raw, code_page)
        return None

    def read_spellings(self, code_page: str) -> dict[str, str]:
        """Return a mapping from the names that a zip's members have under another code page to their present names."""
        rows = self._query("SELECT raw, name FROM spellings ORDER BY rowid")
        return {spelling: name for raw, name in rows if (spelling := spell_name(raw, code_page))}

    def require(self, name: str) -> ArchiveEntry:
        """Return the entry of a file that can be read.

        Raises:
            ArchiveError: If the member is unreadable or lies in a nested archive, or is missing from a faulty archive.
            FileNotFoundError: If an intact archive has no such file.
        """
        if entry := self.find(name):
            if entry.problem:
                raise ArchiveError(f"{self.archive}!/{name}", entry.problem)
            return entry
        if nested_path := split_member_path(name):
            raise ArchiveError(f"{self.archive}!/{nested_path[0]}", NESTED_ARCHIVE_MESSAGE)
        if self.problem:
            raise ArchiveError(self.archive, self.problem)
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), f"{self.archive}!/{name}")

    def read_seek_points(self) -> tuple[int, bytes]:
        """Return the spacing and the export of the seek points of a .tgz, from which it can be decompressed."""
        spacing, exported = next(self._query("SELECT * FROM points"))
        return spacing, exported

    @cached_property
    def _version(self) -> str:
        """A hash of the sizes and versions of the archive's files. Unlike ``key``, it does not depend on their paths."""
        return _hash_repr([(file.size, file.version) for file in self.parts.files])

    def _query(self, query: str, *values: object) -> Iterator[Any]:
        """Yield the rows of an SQL query, writing the index file first if it is missing.

        Raises:
            OSError: If SQLite fails. The index file is then deleted.
        """
        try:
            try:
                # Mark the file as used, so that it is not deleted as old.
                os.utime(self._file)
                connection = self._connect()
            except FileNotFoundError, sqlite3.OperationalError:  # A takedown may remove the file at any moment.
                self._write_file()
                connection = self._connect()
            with closing(connection):
                yield from connection.execute(query, values)
        except sqlite3.DatabaseError as error:
            self._file.unlink(missing_ok=True)
            code = errno.ENOSPC if error.sqlite_errorcode == sqlite3.SQLITE_FULL else errno.EIO
            raise OSError(code, f"cannot write an index to {self._file.parent} ({error}); set TMPDIR") from None

    def _connect(self) -> sqlite3.Connection:
        """Open the index file read-only. A new connection for each query is quick, and safe with threads and forks."""
        return sqlite3.connect(f"{self._file.as_uri()}?mode=ro&immutable=1", uri=True, check_same_thread=False)

    def _write_file(self) -> None:
        """Create the index file under a lock, by copying it from another node or else by scanning the archive."""
        # Create the folder again, in case it has been deleted meanwhile.
        self._file = ensure_index_folder() / self.key
        _remove_unused(self._file.parent)
        _remove_unused(get_chunk_folder())
        lock_path = self._file.with_suffix(".lock")
        with lock_path.open("w") as lock_file:
            # Another process may have written the index by the time that this one has the lock.
            wait_for_download_lock(lock_file.fileno())
            temporary_path = locks.claim_temporary_path(lock_file.fileno(), self._file)
            if not self._file.exists():
                temporary_path.unlink(missing_ok=True)  # A process that failed may have left it.
                if not copy_index(ensure_index_folder, self.key, temporary_path):
                    write_index(self.parts, temporary_path)
                temporary_path.replace(self._file)

                # Let the other nodes of a Ray cluster know that they can copy the index from this one.
                announce_index(self.key)
            lock_path.unlink(missing_ok=True)


def read_index(archive: str, *, fresh: bool = True) -> ArchiveIndex:
    """Return the index of an archive. A fault of the archive itself is reported as the index's ``problem``.

    Args:
        archive: A path or a URL. For a split archive, it is that of the first part.
        fresh: Always check whether the archive has changed. If False, remote storage is asked only every few seconds.

    Raises:
        OSError: If the storage does not deliver the archive.
    """
    until_s, index = _recent_indexes.get(archive, (0.0, None))
    if index is None or fresh or time.monotonic() >= until_s:
        parts = ArchiveFiles.find(archive)
        if index is None or index.parts != parts:
            index = ArchiveIndex(archive, parts)
        if len(_recent_indexes) >= _MAX_RECENT_INDEXES:
            _recent_indexes.clear()

        # A local archive is trusted for 0 s, so it is checked on every call.
        _recent_indexes[archive] = time.monotonic() + _TRUSTED_S_PER_PART * len(parts.files) * parts.are_remote, index
    return index


def ensure_index_folder() -> Path:
    """Create and return the folder of this node's indexes. It ignores ``storage.scratch``, which not every command knows."""
    folder = temporary_folder() / "archives"
    folder.mkdir(exist_ok=True)
    return folder


def get_chunk_folder() -> Path:
    """Return the folder of the videos that this node has unpacked from Parquet files. It may not exist."""
    return temporary_folder() / "parquet-videos"


def remove_indexes() -> None:
    """Delete this node's indexes and unpacked Parquet videos, except those being written. This may raise ``OSError``."""
    NodeCache(get_chunk_folder()).erase_files()

    # Finished files have no suffix. A ``.draft`` is an unfinished one, and is abandoned if nobody holds its lock.
    for file in ensure_index_folder().iterdir():
        if not file.suffix:
            file.unlink(missing_ok=True)
        elif file.suffix == ".draft":
            with file.with_suffix(".lock").open("w") as lock, suppress(OSError):
                if locks.try_lock(lock.fileno()):
                    file.unlink(missing_ok=True)


@cache
def _remove_unused(folder: Path) -> None:
    """Delete the files in ``folder`` that have not been used for days. This runs once per process and folder."""
    for file in folder.glob("*"):
        with suppress(OSError):
            if time.time() - file.stat().st_mtime > _MAX_UNUSED_S:
                file.unlink()


def _hash_repr(value: object) -> str:
    """Return a hexadecimal hash of the ``repr`` of a value."""
    return hashlib.blake2b(repr(value).encode(), digest_size=16).hexdigest()
