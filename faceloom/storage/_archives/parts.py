"""The bytes of an archive: one file, or the parts that it was cut into, local or remote."""

import errno
import os
import stat
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from faceloom.storage import transfers
from faceloom.storage._archives.entries import CHUNK_BYTES, ArchiveError, FormatError
from faceloom.storage._archives.names import get_part_name, iter_later_parts
from faceloom.storage._urls import is_remote, parse_path

MAX_READ_THROUGH_BYTES = 8 << 10
"""Reading over so many bytes is cheaper than another request."""
_FIRST_BYTES = 4 << 10
_REQUEST_BYTES = 16 << 20
_VERSIONS = ("ETag", "etag", "generation", "LastModified", "Last-Modified", "last_modified", "mtime", "created")
_NO_RANGES = "lies on a server that sends only whole files; download it first"


class _Part(NamedTuple):
    path: Any
    size: int
    version: str
    changed_ns: int = 0
    """Tells a local file from a replacement with the same size and date."""


@dataclass(frozen=True)
class ArchiveFiles:
    """The files of an archive as they were at one moment."""

    files: tuple[_Part, ...]

    @classmethod
    def find(cls, archive: str) -> "ArchiveFiles":
        """Ask the storage for ``archive`` and the parts that follow it. Raises the errors of the storage."""

        def describe_later(name: str) -> _Part | None:
            try:
                return _describe(name)
            except FileNotFoundError:
                return None

        return cls((_describe(archive), *iter_later_parts(archive, describe_later)))

    @property
    def size(self) -> int:
        """Bytes in all parts."""
        return sum(file.size for file in self.files)

    @property
    def are_remote(self) -> bool:
        """Whether each read is a request."""
        return is_remote(self.files[0].path)

    def make_truncation_error(self) -> FormatError:
        """The error for an archive that ends too early."""
        last = self.files[-1].path.name
        if following := get_part_name(last, 1):
            return FormatError(f"is cut off: its part {following} is missing, or {last} is incomplete; download that")
        return FormatError("is cut off; download it again")

    def require_range_requests(self) -> None:
        """Raise :class:`ArchiveError` if a web server would answer each read with the whole archive."""
        path, size, *_ = self.files[0]

        def read_last() -> None:
            with path.fs.open(path.path, "rb", cache_type="none", **transfers.plain(path.fs)) as file:
                file.seek(size - 1)
                file.read(1)

        if size and self.are_remote and "https" in path.fs.protocol:
            try:
                transfers.current().run(f"reading {path}", read_last)
            except ValueError:  # fsspec's answer if a range comes back as the whole file
                raise ArchiveError(str(path), _NO_RANGES) from None

    def locate(self, start: int, stop: int) -> Iterator[tuple[Any, int, int]]:
        """Each file that has some of this range, and the range in that file."""
        for path, size, *_ in self.files:
            if max(start, 0) < min(stop, size):
                yield path, max(start, 0), min(stop, size)
            start = start - size
            stop = stop - size

    def read(self, start: int, stop: int) -> bytes:
        """The bytes of a range, as far as there are any."""
        return b"".join(_read_range(*each) for each in self.locate(start, stop))


class ArchiveCursor:
    """Reads forward from ``position``. Its requests begin with ``first`` bytes, and grow while little is skipped."""

    def __init__(
        self, parts: ArchiveFiles, position: int = 0, stop: int | None = None, first: int = _FIRST_BYTES
    ) -> None:
        self.position = position
        self._parts = parts
        self._ahead = first
        self._stop = parts.size if stop is None else stop
        self._most = _REQUEST_BYTES if parts.are_remote else CHUNK_BYTES
        self._buffer = memoryview(b"")

    def read(self, count: int) -> bytes:
        """The next ``count`` bytes; fewer only at the end. It does not read ahead beyond ``stop``."""
        if count > len(self._buffer):
            start = self.position + len(self._buffer)
            ahead = min(self._ahead, self._most)
            stop = max(self.position + count, min(start + ahead, self._stop))
            self._buffer = memoryview(bytes(self._buffer) + self._parts.read(start, stop))
            self._ahead = ahead * 3 // 2
        data = bytes(self._buffer[:count])
        self._buffer = self._buffer[count:]
        self.position += len(data)
        return data

    def skip(self, count: int) -> None:
        """Pass over ``count`` bytes."""
        self.position += count
        self._buffer = self._buffer[count:]
        if count > MAX_READ_THROUGH_BYTES:
            self._ahead = _FIRST_BYTES


def _read_range(path: Any, start: int, stop: int) -> bytes:
    if is_remote(path):
        return transfers.read_bytes(path, start, stop)
    with path.open("rb", buffering=0) as file:
        return os.pread(file.fileno(), stop - start, start)


def _describe(name: str) -> _Part:
    path: Any = parse_path(name)
    if not is_remote(path):
        if stat.S_ISREG((status := path.stat()).st_mode):
            return _Part(path.absolute(), status.st_size, str(status.st_mtime_ns), status.st_ctime_ns)
    elif (said := transfers.current().run(f"reading {path}", lambda: path.fs.info(path.path)))["type"] == "file":
        if said.get("size") is None:
            raise ArchiveError(name, _NO_RANGES)
        # If the storage names no version, an index is good for the day.
        return _Part(path, said["size"], str(next(filter(None, map(said.get, _VERSIONS)), time.gmtime()[:3])))
    raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name)
