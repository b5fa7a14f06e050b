"""Lock open files and folders with ``flock``. The kernel releases such a lock when the process dies, for whatever reason.

:func:`lock`, :func:`try_lock` and :func:`unlock` raise ``OSError`` where these locks are unsupported: on Windows, and
on some network file systems.
"""

import errno
import os
import secrets
from pathlib import Path

from faceloom.host.system import WINDOWS


def lock(descriptor: int, *, shared: bool = False) -> None:
    """Block until the lock is acquired. With ``shared``, several holders can have it at once."""
    _flock(descriptor, "LOCK_SH" if shared else "LOCK_EX")


def claim_temporary_path(descriptor: int, file: Path) -> Path:
    """Acquire the lock on ``descriptor``, and return a temporary path at which to write ``file``.

    The path is the same for every caller, which is safe because only the holder of the lock writes to it. If locks are
    unsupported, each caller gets a unique path instead.
    """
    try:
        lock(descriptor)
    except OSError:
        return file.with_suffix(f".{secrets.token_hex(8)}.draft")
    return file.with_suffix(".draft")


def try_lock(descriptor: int) -> bool:
    """Try to acquire the exclusive lock without blocking, and return whether that succeeded."""
    try:
        _flock(descriptor, "LOCK_EX", "LOCK_NB")
    except BlockingIOError:
        return False
    return True


def unlock(descriptor: int) -> None:
    """Release the lock, also for forked children. Merely closing the descriptor would leave it held by them."""
    _flock(descriptor, "LOCK_UN")


def is_same_file(descriptor: int, path: Path) -> bool:
    """Return whether ``descriptor`` still refers to the file at ``path``. A lock on a removed file protects nothing."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError:
        return False


def _flock(descriptor: int, *flags: str) -> None:
    """Call ``fcntl.flock`` with flags that are passed by name, because Windows cannot import ``fcntl``."""
    if WINDOWS:
        raise OSError(errno.ENOLCK, "Windows has no flock")
    import fcntl

    fcntl.flock(descriptor, sum(getattr(fcntl, flag) for flag in flags))
