"""One copy of a remote file for all processes of a node that need it at the same time.

Each process has a hard link to the copy in its own scratch folder. So the space is free when the last one lets go, and what a
killed process leaves is removed like any scratch folder. The process that makes the copy keeps it locked meanwhile, and marks
it as complete by making it read-only.
"""

import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from faceloom.host import _locks
from faceloom.storage.scratch import Scratch


def ensure_shared_copy(scratch: Scratch, name: str, make: Callable[[Path], None]) -> Path:
    """The file ``name`` in ``scratch``: that of another process or, if none has it, the one that ``make`` writes in place."""
    own = scratch.folder / name
    while True:
        with _alone_in(scratch.folder.parent):
            is_linked = any(_link(other, own) for other in scratch.folder.parent.glob(f"*/{name}"))
            descriptor = os.open(own, os.O_RDONLY | os.O_CREAT, 0o600)
            if not is_linked:
                with suppress(OSError):  # without locks, others link only to a complete copy
                    _locks.try_lock(descriptor)
        try:
            if is_linked:
                with suppress(OSError):
                    _locks.lock(descriptor, shared=True)
            else:
                make(own)
                own.chmod(0o400)
            if not is_linked or _is_complete(descriptor):
                return own
        except BaseException:
            own.unlink(missing_ok=True)
            raise
        finally:
            os.close(descriptor)
        own.unlink()  # its maker failed


def _link(other: Path, own: Path) -> bool:
    """Link to ``other`` if it is complete or being made. False also if it is gone, or the disk has no hard links."""
    with suppress(OSError), other.open("rb") as file:
        if _is_complete(file.fileno()) or not _locks.try_lock(file.fileno()) or _is_complete(file.fileno()):
            os.link(other, own)
            return True
    return False


def _is_complete(descriptor: int) -> bool:
    return not os.fstat(descriptor).st_mode & stat.S_IWUSR


@contextmanager
def _alone_in(folder: Path) -> Iterator[None]:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        with suppress(OSError):  # NFS does not lock folders; two processes may then both make a copy
            _locks.lock(descriptor)
        yield
    finally:
        os.close(descriptor)
