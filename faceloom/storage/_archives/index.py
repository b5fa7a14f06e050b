"""The index of an archive. The first process that needs it writes it to a file, and all processes of the node use that.

The file is named after the archive's version, so a replaced archive gets another. A look-up needs almost no memory.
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

from faceloom.host import _locks
from faceloom.host.user_folders import temporary_folder
from faceloom.storage._archives.entries import ArchiveEntry, ArchiveError
from faceloom.storage._archives.gzips import GzipAccessPoint
from faceloom.storage._archives.names import split_member_path
from faceloom.storage._archives.parts import ArchiveFiles
from faceloom.storage._archives.scanning import INDEX_FORMAT_VERSION, NESTED_ARCHIVE_MESSAGE, write_index
from faceloom.storage._archives.scouting import ParallelMap, map_threads
from faceloom.storage._archives.sharing import announce_index, copy_index

_TRUSTED_S = 5.0
"""For each of its parts, a remote archive counts as unchanged for so long, unless it is listed or a read fails."""
_UNUSED_S = 3 * 24 * 3600
_REMEMBERED = 4096
_recent_indexes: dict[str, tuple[float, "ArchiveIndex"]] = {}


class ArchiveMember(NamedTuple):
    """A file in an archive. ``size`` is in bytes, unpacked."""

    name: str
    size: int
    version: str
    """Changes if the content does. A plain tar has no checksums, so there it changes with the archive's time or ETag."""
    problem: str | None
    """Why it cannot be read, as the rest of a sentence that begins with its path."""


class ArchiveIndex:
    """One version of an archive. ``kind`` is zip, tar, tgz or parquet; ``problem`` says why members are not listed."""

    def __init__(self, archive: str, parts: ArchiveFiles, spread: ParallelMap = map_threads) -> None:
        self.archive = archive
        self.parts = parts
        self.key = _digest([INDEX_FORMAT_VERSION, *((str(path), *rest) for path, *rest in parts.files)])
        self._file = ensure_index_folder() / self.key
        self.kind: str | None
        self.problem: str | None
        self.kind, self.problem = next(self._query("SELECT * FROM archive", spread=spread))

    def list_members(self, folder: str = "") -> Iterator[ArchiveMember]:
        """The files at any depth below ``folder``, in the order of their names."""
        # "0" follows "/", and SQLite sorts bytes after all text.
        bounds = (f"{folder}/", f"{folder}0") if folder else ("", b"")
        rows = self._query("SELECT * FROM entries WHERE name >= ? AND name < ? ORDER BY name", *bounds)
        return (self.describe(ArchiveEntry(*row)) for row in rows)

    def describe(self, entry: ArchiveEntry) -> ArchiveMember:
        """What a listing says of ``entry``."""
        version = f"{self._version}+{entry.start}" if self.kind == "tar" else f"{entry.crc:08x}"
        return ArchiveMember(entry.name, entry.size, version, entry.problem)

    def find(self, name: str) -> ArchiveEntry | None:
        """The entry of the file ``name``, if there is one. Its former name will do."""
        query = (
            "SELECT * FROM entries WHERE name IN (?, (SELECT name FROM formers WHERE former = ?)) ORDER BY name != ?"
        )
        return next((ArchiveEntry(*row) for row in self._query(query, name, name, name)), None)

    def read_former_names(self) -> dict[str, str]:
        """Name → the garbled one that released versions gave a zip's member, and begun builds have; "" if they missed it."""
        return dict(self._query("SELECT name, coalesce(former, '') FROM formers ORDER BY name"))

    def require(self, name: str) -> ArchiveEntry:
        """The entry of a file that can be read. Raises :class:`ArchiveError` or ``FileNotFoundError``."""
        if entry := self.find(name):
            if entry.problem:
                raise ArchiveError(f"{self.archive}!/{name}", entry.problem)
            return entry
        if inner := split_member_path(name):
            raise ArchiveError(f"{self.archive}!/{inner[0]}", NESTED_ARCHIVE_MESSAGE)
        if self.problem:
            raise ArchiveError(self.archive, self.problem)
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), f"{self.archive}!/{name}")

    def find_access_point(self, position: int) -> GzipAccessPoint | None:
        """In a .tgz, the last point up to ``position``."""
        rows = self._query("SELECT * FROM points WHERE position <= ? ORDER BY position DESC LIMIT 1", position)
        return next((GzipAccessPoint(*row) for row in rows), None)

    @cached_property
    def _version(self) -> str:
        return _digest([(file.size, file.version) for file in self.parts.files])

    def _query(self, query: str, *values: object, spread: ParallelMap = map_threads) -> Iterator[Any]:
        try:
            try:
                os.utime(self._file)
                index = self._connect()
            except (FileNotFoundError, sqlite3.OperationalError):  # a takedown may remove it at any moment
                self._write(spread)
                index = self._connect()
            with closing(index):
                yield from index.execute(query, values)
        except sqlite3.DatabaseError as error:
            self._file.unlink(missing_ok=True)
            code = errno.ENOSPC if error.sqlite_errorcode == sqlite3.SQLITE_FULL else errno.EIO
            raise OSError(code, f"cannot keep an index in {self._file.parent} ({error}); set TMPDIR") from None

    def _connect(self) -> sqlite3.Connection:
        """A connection for each question is quick, and safe with threads and forks."""
        return sqlite3.connect(f"{self._file.as_uri()}?mode=ro&immutable=1", uri=True, check_same_thread=False)

    def _write(self, spread: ParallelMap) -> None:
        self._file = ensure_index_folder() / self.key
        _remove_unused(self._file.parent)
        lock = self._file.with_suffix(".lock")
        with lock.open("w") as held:
            draft = _locks.claim_temporary_path(held.fileno(), self._file)
            if not self._file.exists():
                draft.unlink(missing_ok=True)  # of a process that failed
                if not copy_index(ensure_index_folder, self.key, draft):
                    write_index(self.parts, draft, spread)
                draft.replace(self._file)
                announce_index(self.key)
            lock.unlink(missing_ok=True)


def read_index(archive: str, *, fresh: bool = True, spread: ParallelMap = map_threads) -> ArchiveIndex:
    """The index of ``archive``, which is a path or a URL; for an archive in parts, of the first part.

    Without ``fresh``, remote storage is asked for the version only every few seconds. Raises ``OSError`` if the storage does
    not deliver the archive. A fault of the archive itself is the index's ``problem``. ``spread`` runs the scouts of a tar.
    """
    until_s, index = _recent_indexes.get(archive, (0.0, None))
    if index is None or fresh or time.monotonic() >= until_s:
        parts = ArchiveFiles.find(archive)
        if index is None or index.parts != parts:
            index = ArchiveIndex(archive, parts, spread)
        if len(_recent_indexes) >= _REMEMBERED:
            _recent_indexes.clear()
        _recent_indexes[archive] = time.monotonic() + _TRUSTED_S * len(parts.files) * parts.are_remote, index
    return index


def ensure_index_folder() -> Path:
    """The folder of this node's indexes. It ignores ``storage.scratch``, which not every command knows."""
    folder = temporary_folder() / "archives"
    folder.mkdir(exist_ok=True)
    return folder


def remove_indexes() -> None:
    """Delete this node's indexes, except those that are being written. Raises ``OSError``."""
    for file in ensure_index_folder().iterdir():
        if not file.suffix:
            file.unlink(missing_ok=True)
        elif file.suffix == ".draft":
            with file.with_suffix(".lock").open("w") as lock, suppress(OSError):
                if _locks.try_lock(lock.fileno()):
                    file.unlink(missing_ok=True)


@cache
def _remove_unused(folder: Path) -> None:
    for file in folder.iterdir():
        with suppress(OSError):
            if time.time() - file.stat().st_mtime > _UNUSED_S:
                file.unlink()


def _digest(value: object) -> str:
    return hashlib.blake2b(repr(value).encode(), digest_size=16).hexdigest()
