"""Locks on open files and folders (``flock``). The kernel releases them when the process dies, however it dies.

The plain functions raise ``OSError`` where there are no such locks: on some network file systems, and on Windows.
"""

import errno
import secrets
from pathlib import Path

from faceloom.host._system import WINDOWS


def lock(descriptor: int, *, shared: bool = False) -> None:
    """Wait for the lock. Several may hold a ``shared`` one."""
    _flock(descriptor, "LOCK_SH" if shared else "LOCK_EX")


def claim_temporary_path(descriptor: int, file: Path) -> Path:
    """Wait for the lock, and return the name under which to write ``file``. Without locks, each caller gets its own."""
    try:
        lock(descriptor)
    except OSError:
        return file.with_suffix(f".{secrets.token_hex(8)}.draft")
    return file.with_suffix(".draft")


def try_lock(descriptor: int) -> bool:
    """Take the exclusive lock. Returns False at once if another holds a lock."""
    try:
        _flock(descriptor, "LOCK_EX", "LOCK_NB")
    except BlockingIOError:
        return False
    return True


def unlock(descriptor: int) -> None:
    """Release the lock, also for forked children. Closing the descriptor would not."""
    _flock(descriptor, "LOCK_UN")


def _flock(descriptor: int, *flags: str) -> None:
    if WINDOWS:
        raise OSError(errno.ENOLCK, "Windows has no flock")
    import fcntl

    fcntl.flock(descriptor, sum(getattr(fcntl, flag) for flag in flags))
