"""File operations that differ between Linux, macOS and Windows."""

import errno
import io
import os
import threading
from pathlib import Path

from faceloom.host.system import MACOS, WINDOWS

REMOTE_ERRNO: int = getattr(errno, "EREMOTEIO", errno.EREMOTE)
"""The error number for a failure of remote storage.

Only Linux has ``EREMOTEIO``, and ``EIO`` would blame the local disk.
"""
MAX_SOCKET_PATH_BYTES = 103 if MACOS else 107
"""The maximum length of the path of a Unix socket."""
FILE_BROWSER_FILES = frozenset({".DS_Store", "Thumbs.db", "desktop.ini"})
"""The files that Finder and Explorer leave in a folder that they have displayed."""

_MIN_OPEN_FILES = 1024
"""Linux's default limit on the open files of a process."""
_SEEK_LOCKS = tuple(threading.Lock() for _ in range(64))
"""Locks that guard file positions where there is no ``os.preadv``. A descriptor's number selects its lock."""


def open_to_read(path: str) -> int:
    """Open a file for binary reading and return its descriptor. By default, Windows would translate the bytes as text."""
    return os.open(path, os.O_RDONLY | getattr(os, "O_BINARY", 0))


def read_into(descriptor: int, buffers: list[memoryview], offset: int) -> int:
    """Read from ``offset`` into the buffers, and return the number of bytes read. This is a portable ``os.preadv``.

    Threads may share the descriptor. A call may read fewer bytes than are available.
    """
    if hasattr(os, "preadv"):
        return os.preadv(descriptor, buffers, offset)
    # Threads share the file's position, so lock it. No other process shares it, because Windows cannot fork.
    with _SEEK_LOCKS[descriptor % len(_SEEK_LOCKS)], io.FileIO(descriptor, closefd=False) as file:
        file.seek(offset)
        return next((file.readinto(buffer) for buffer in buffers if buffer.nbytes), 0)


def allocate(descriptor: int, nbytes: int) -> None:
    """Set the size of a file.

    On Linux, this reserves the space, so a full disk raises ``OSError`` now, and an empty file grows to one byte. On
    macOS, nothing is reserved, so a full disk is noticed only when the file is written.
    """
    os.ftruncate(descriptor, nbytes)
    if not MACOS:
        os.posix_fallocate(descriptor, 0, max(nbytes, 1))


def sync_folder(folder: Path) -> None:
    """Flush a folder's entries to disk, if the operating system and the file system support that."""
    if WINDOWS:  # Windows cannot open a folder.
        return
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        # Some network file systems cannot flush a folder; the rename itself has happened by now.
        if error.errno not in (errno.EINVAL, errno.ENOTSUP):
            raise
    finally:
        os.close(descriptor)


def raise_open_file_limit() -> None:
    """Raise macOS's limit on open files from its default of 256 to that of Linux, for this process and its children."""
    if MACOS:
        import resource  # Windows lacks it

        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if 0 <= soft < _MIN_OPEN_FILES:
            new_limit = _MIN_OPEN_FILES if hard == resource.RLIM_INFINITY else min(_MIN_OPEN_FILES, hard)
            resource.setrlimit(resource.RLIMIT_NOFILE, (new_limit, hard))
