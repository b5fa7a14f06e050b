"""Reads the files of a composite source, here or in remote storage, within limits."""

import os
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from pathlib import Path
from typing import Any, TypeVar

import google_crc32c

from faceloom.storage._archives.entries import ArchiveError
from faceloom.storage._archives.names import split_member_path
from faceloom.storage._whole_files import read_range
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import TooLarge, current

MAX_FILE_BYTES = 256 << 20
"""Of one segment or frame, which is held in memory."""
_CONNECTIONS = 4
_T = TypeVar("_T")
_R = TypeVar("_R")


class Unusable(ValueError):
    """The files make no video. The message goes on from the source's name."""


class ContentChecksum:
    """The size and the checksum of what has been read."""

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._size = 0
        self._checksum = google_crc32c.Checksum()

    def add(self, data: bytes, place: str) -> None:
        """Count ``data``, whose ``place`` says when it is shown. Raises :class:`TooLarge`."""
        self._size += len(data)
        if self._size > self._max_bytes:
            raise TooLarge
        self._checksum.update(place.encode())
        self._checksum.update(data)

    @property
    def identity(self) -> str:
        """``size:crc32c``, as for a single file."""
        return f"{self._size}:{self._checksum.digest().hex()}"


def is_file(path: Path) -> bool:
    """Whether a regular file is there. A failure of remote storage is raised, since it must not pass for a gap."""
    if not is_remote(path):
        return os.path.isfile(path)  # noqa: PTH113 - also takes names that no file can have
    if split_member_path(str(path)):
        return path.is_file()
    remote: Any = path
    try:
        return bool(current().run(f"reading {path}", lambda: remote.fs.info(remote.path))["type"] == "file")
    except FileNotFoundError:
        return False


def read_file(path: Path, start: int = 0, size: int | None = None, most: int = MAX_FILE_BYTES) -> bytes:
    """``size`` bytes from ``start`` on, or all. Empty if the file is missing. Raises :class:`Unusable` above ``most``."""
    if not is_remote(path) and not is_file(path):
        return b""
    try:
        data = read_range(path, start, most + 1 if size is None else min(size, most + 1))
    except (FileNotFoundError, ArchiveError):
        return b""
    except OSError:
        if not is_remote(path) or path.stat().st_size > start:
            raise
        return b""  # S3 refuses a range behind the end
    if len(data) > most:
        raise Unusable(f"is not read, because {path.name} has more than {most >> 20} MiB")
    return data


def read_ahead(folder: Path, read: Callable[[_T], _R], items: Iterable[_T]) -> Iterator[_R]:
    """``map(read, items)``, with a few requests under way if ``folder`` is behind a network."""
    if "://" not in str(folder):
        yield from map(read, items)
        return
    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        asked: deque[Future[_R]] = deque()
        for item in items:
            asked.append(pool.submit(copy_context().run, read, item))
            if len(asked) == _CONNECTIONS:
                yield asked.popleft().result()
        yield from (each.result() for each in asked)
