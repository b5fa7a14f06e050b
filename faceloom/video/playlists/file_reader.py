"""Read the files of a composite source (an HLS playlist or numbered frames) from local or remote storage, with size
limits.
"""

import os
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import google_crc32c

from faceloom.storage.archives.entries import ArchiveError
from faceloom.storage.archives.names import split_member_path
from faceloom.storage.storage_errors import TooLarge
from faceloom.storage.threads import map_ahead
from faceloom.storage.transfers import current
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import read_range

MAX_FILE_BYTES = 256 << 20
"""The size limit for one segment or frame, which is held in memory."""
_NUM_CONNECTIONS = 4
"""The number of concurrent requests to remote storage."""


class Unusable(ValueError):
    """The files do not form a usable video. The message is the rest of a sentence that begins with the source's name."""


class ContentChecksum:
    """The running size and checksum of the files of a composite source, with a limit of ``max_bytes`` on their total
    size.
    """

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._size = 0
        self._checksum = google_crc32c.Checksum()

    def add(self, data: bytes, timing: str) -> None:
        """Add the contents of a file, and raise :class:`TooLarge` if the size limit is now exceeded.

        Args:
            data: The file's bytes.
            timing: A text that says when the data is shown. It affects the checksum, but not the size.
        """
        self._size += len(data)
        if self._size > self._max_bytes:
            raise TooLarge
        self._checksum.update(timing.encode())
        self._checksum.update(data)

    @property
    def identity(self) -> str:
        """The total size and the checksum as ``size:crc32c``, the same form that identifies a single file."""
        return f"{self._size}:{self._checksum.digest().hex()}"


def is_file(path: Path) -> bool:
    """Return whether a regular file exists. A failure of remote storage is raised, so that it is not mistaken for a gap."""
    if not is_remote(path):
        return os.path.isfile(path)  # noqa: PTH113 - also accepts names that no file can have

    # A path of the form `ARCHIVE!/name` is a member of an archive.
    if split_member_path(str(path)):
        return path.is_file()
    remote_path: Any = path

    # `current().run` makes the request, and retries it after transient errors of the storage.
    try:
        return bool(current().run(f"reading {path}", lambda: remote_path.fs.info(remote_path.path))["type"] == "file")
    except FileNotFoundError:
        return False


def read_file(path: Path, start: int = 0, size: int | None = None, max_bytes: int = MAX_FILE_BYTES) -> bytes:
    """Return ``size`` bytes of a file from offset ``start`` on, or all the rest. A missing file gives no bytes.

    Args:
        max_bytes: The maximum number of bytes to return.

    Raises:
        Unusable: If the result would exceed that maximum.
    """
    if not is_remote(path) and not is_file(path):
        return b""

    # Request one byte more than the maximum, which reveals a file that is too large.
    try:
        data = read_range(path, start, max_bytes + 1 if size is None else min(size, max_bytes + 1))
    except FileNotFoundError, ArchiveError:
        return b""
    except OSError:
        if not is_remote(path) or path.stat().st_size > start:
            raise
        return b""  # S3 refuses a range that starts after the end of the file
    if len(data) > max_bytes:
        raise Unusable(f"is not read, because {path.name} is larger than {max_bytes >> 20} MiB")
    return data


def read_ahead[T, R](folder: Path, read: Callable[[T], R], items: Iterable[T]) -> Iterator[R]:
    """Yield ``read(item)`` for each item in order, running a few reads concurrently if ``folder`` is a URL."""
    if "://" in str(folder):
        yield from map_ahead(read, items, _NUM_CONNECTIONS)
    else:
        yield from map(read, items)
