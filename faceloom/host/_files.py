"""The calls on files that differ between Linux, macOS and Windows."""

import errno
import io
import os
import threading
from pathlib import Path

from faceloom.host._system import MACOS, WINDOWS

# Only Linux has the first. EIO would blame this machine's disk.
REMOTE_ERRNO: int = getattr(errno, "EREMOTEIO", errno.EREMOTE)
MAX_SOCKET_PATH_BYTES = 103 if MACOS else 107
"""The most bytes in the path of a socket."""
FILE_BROWSER_FILES = frozenset({".DS_Store", "Thumbs.db", "desktop.ini"})
"""What Finder and Explorer leave in a folder that they have shown."""

_OPEN_FILES = 1024
_POSITIONS = tuple(threading.Lock() for _ in range(64))


def open_to_read(path: str) -> int:
    """Return a descriptor of the file's bytes. By default, Windows would translate them as text."""
    return os.open(path, os.O_RDONLY | getattr(os, "O_BINARY", 0))


def read_into(descriptor: int, buffers: list[memoryview], offset: int) -> int:
    """Like ``os.preadv``: threads may share the descriptor, and a read may return less than there is."""
    if hasattr(os, "preadv"):
        return os.preadv(descriptor, buffers, offset)
    # Threads share the file's position. No other process does, because Windows cannot fork.
    with _POSITIONS[descriptor % len(_POSITIONS)], io.FileIO(descriptor, closefd=False) as file:
        file.seek(offset)
        return next((file.readinto(buffer) for buffer in buffers if buffer.nbytes), 0)


def allocate(descriptor: int, nbytes: int) -> None:
    """Give a file its size. On Linux, a full disk raises ``OSError`` now; on macOS, when the file is written."""
    os.ftruncate(descriptor, nbytes)
    if not MACOS:
        os.posix_fallocate(descriptor, 0, max(nbytes, 1))


def sync_folder(folder: Path) -> None:
    """Flush the names in a folder to disk, where that is possible."""
    if WINDOWS:  # it cannot open a folder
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
    """Let this process and its children open as many files as Linux does by default. macOS starts with 256."""
    if MACOS:
        import resource  # Windows lacks it

        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        if 0 <= soft < _OPEN_FILES:
            wanted = _OPEN_FILES if hard == resource.RLIM_INFINITY else min(_OPEN_FILES, hard)
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
