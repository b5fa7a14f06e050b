"""Read byte ranges of a local or remote archive.

The offsets in a split archive refer to the concatenation of all its parts.
"""

import errno
import os
import stat
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from faceloom.storage import transfers
from faceloom.storage.archives.entries import CHUNK_BYTES, ArchiveError, CutOffError
from faceloom.storage.archives.names import get_part_name, iter_later_parts
from faceloom.storage.urls import is_remote, parse_path

MAX_READ_THROUGH_BYTES = 8 << 10
"""Reading through this many unneeded bytes is cheaper than making another request."""
_FIRST_REQUEST_BYTES = 4 << 10
_MAX_REMOTE_READ_AHEAD_BYTES = 16 << 20
_VERSION_KEYS = ("ETag", "etag", "generation", "LastModified", "Last-Modified", "last_modified", "mtime", "created")
"""The keys under which fsspec backends report the version of a file, in order of preference."""
_NO_RANGES_MESSAGE = "is on a server that does not support range requests; download it first"


class _Part(NamedTuple):
    """One file of an archive, with its size in bytes and a string that changes when the file is replaced."""

    path: Any
    size: int
    version: str
    changed_ns: int = 0
    """The ``st_ctime_ns`` of a local file, which tells it from a replacement with the same size and modification time."""


@dataclass(frozen=True)
class ArchiveFiles:
    """The files that make up an archive, in order, with the sizes and versions that they had at one moment."""

    files: tuple[_Part, ...]

    @classmethod
    def find(cls, archive: str) -> "ArchiveFiles":
        """Look up the file ``archive`` and the parts that follow it. Errors of the storage are passed on."""

        def describe_later(name: str) -> _Part | None:
            try:
                return _describe_part(name)
            except FileNotFoundError:
                return None

        return cls((_describe_part(archive), *iter_later_parts(archive, describe_later)))

    @property
    def size(self) -> int:
        """The total size of all parts in bytes."""
        return sum(file.size for file in self.files)

    @property
    def are_remote(self) -> bool:
        """Whether the files are in remote storage, so that each read is a request."""
        return is_remote(self.files[0].path)

    def make_truncation_error(self) -> CutOffError:
        """Create the error for an archive that ends too early. For a split archive, it names the next part."""
        last_name = self.files[-1].path.name
        if next_name := get_part_name(last_name, 1):
            return CutOffError(
                f"is truncated: its part {next_name} is missing, or {last_name} is incomplete; download that part"
            )
        return CutOffError("is truncated; download it again")

    def require_range_requests(self) -> None:
        """Raise :class:`ArchiveError` if a web server would answer each read with the whole archive."""
        path = self.files[0].path
        if self.size and self.are_remote and not transfers.has_ranges(*transfers.split_remote_path(path)):
            raise ArchiveError(str(path), _NO_RANGES_MESSAGE)

    def locate(self, start: int, stop: int) -> Iterator[tuple[Any, int, int]]:
        """Yield ``(path, start, stop)`` for each file that overlaps a byte range, with the offsets within that file."""
        for path, size, *_ in self.files:
            if max(start, 0) < min(stop, size):
                yield path, max(start, 0), min(stop, size)
            start = start - size
            stop = stop - size

    def read(self, start: int, stop: int) -> bytes:
        """Return the bytes from ``start`` to ``stop``. The range is clipped to the archive."""
        return b"".join(_read_range(*file_range) for file_range in self.locate(start, stop))


class ArchiveCursor:
    """A buffered, sequential reader of an archive's bytes.

    It reads further ahead with each request, and starts small again after a long skip.

    Args:
        position: The offset at which to begin. The attribute of this name is the current offset.
        stop: The offset beyond which not to read ahead, by default the archive's end. It does not limit what can be read.
        first: How many bytes the first request reads ahead.
    """

    def __init__(
        self, parts: ArchiveFiles, position: int = 0, stop: int | None = None, first: int = _FIRST_REQUEST_BYTES
    ) -> None:
        self.position = position
        self.parts = parts
        self._first_request_bytes = first
        self._read_ahead_bytes = first
        self.stop = parts.size if stop is None else stop
        self._max_read_ahead_bytes = _MAX_REMOTE_READ_AHEAD_BYTES if parts.are_remote else CHUNK_BYTES
        self._buffer = memoryview(b"")

    def read(self, count: int) -> bytes:
        """Return the next ``count`` bytes, or fewer at the end of the archive."""
        # With nothing to read ahead, skip the buffer, which would copy the data.
        if not self._buffer and self.position + count >= self.stop:
            data = self.parts.read(self.position, self.position + count)
            self.position += len(data)
            return data

        if count > len(self._buffer):
            start = self.position + len(self._buffer)
            read_ahead_bytes = min(self._read_ahead_bytes, self._max_read_ahead_bytes)
            stop = max(self.position + count, min(start + read_ahead_bytes, self.stop))
            self._buffer = memoryview(bytes(self._buffer) + self.parts.read(start, stop))
            self._read_ahead_bytes = read_ahead_bytes * 3 // 2
        data = bytes(self._buffer[:count])
        self._buffer = self._buffer[count:]
        self.position += len(data)
        return data

    def move_to(self, position: int) -> "ArchiveCursor":
        """Return a new cursor with the same settings at another offset."""
        return ArchiveCursor(self.parts, position, self.stop, self._first_request_bytes)

    def skip(self, count: int) -> None:
        """Advance by ``count`` bytes without fetching them."""
        self.position += count
        self._buffer = self._buffer[count:]
        if count > MAX_READ_THROUGH_BYTES:
            self._read_ahead_bytes = _FIRST_REQUEST_BYTES


def _read_range(path: Any, start: int, stop: int) -> bytes:
    """Return a byte range of one local or remote file."""
    if is_remote(path):
        return transfers.read_bytes(path, start, stop)
    with path.open("rb", buffering=0) as file:
        return os.pread(file.fileno(), stop - start, start)


def _describe_part(name: str) -> _Part:
    """Look up the size and the version of the file at a path or URL.

    Raises:
        FileNotFoundError: If it is missing or is not a regular file.
        ArchiveError: If the server does not report its size.
    """
    path: Any = parse_path(name)
    if not is_remote(path):
        if stat.S_ISREG((status := path.stat()).st_mode):
            return _Part(path.absolute(), status.st_size, str(status.st_mtime_ns), status.st_ctime_ns)
    elif (info := transfers.current().run(f"reading {path}", lambda: path.fs.info(path.path)))["type"] == "file":
        if info.get("size") is None:
            raise ArchiveError(name, _NO_RANGES_MESSAGE)
        # If the storage reports no version, use today's date, so that an index stays valid for the day.
        return _Part(path, info["size"], str(next(filter(None, map(info.get, _VERSION_KEYS)), time.gmtime()[:3])))
    raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name)
