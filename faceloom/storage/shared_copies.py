"""Share one local copy of a remote file between all processes of a node that need it at the same time.

Each process has a hard link to the copy in its own scratch (temporary) folder. The space is therefore freed when the
last process removes its link, and what a killed process leaves is removed like any scratch folder. The process that
writes the copy keeps it locked meanwhile, and marks it as complete by making it read-only.
"""

import glob
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from faceloom.host import locks
from faceloom.storage.scratch import Scratch


def ensure_shared_copy(scratch: Scratch, name: str, make: Callable[[Path], None]) -> Path:
    """Return a complete file in this process's scratch folder, linking to another process's copy if there is one.

    If another process is still writing the file, this waits for it.

    Args:
        name: The file's name, which identifies it across processes.
        make: Writes the file if no other process has it. It must write into the existing file at the given path,
            because others may already have linked to it.
    """
    local_path = scratch.folder / name
    while True:
        # The parent holds the scratch folders of all processes. Under its lock, either link to another's copy, or
        # create the file and lock it as its writer.
        with _lock_folder(scratch.folder.parent):
            is_linked = any(
                _try_link(other_copy, local_path) for other_copy in scratch.folder.parent.glob(f"*/{glob.escape(name)}")
            )
            descriptor = os.open(local_path, os.O_RDONLY | os.O_CREAT, 0o600)
            if not is_linked:
                with suppress(OSError):  # Without locks, others link only to a complete copy.
                    locks.try_lock(descriptor)

        try:
            # The shared lock is granted only once the writer has released its exclusive one, so this waits for the
            # writer.
            if is_linked:
                with suppress(OSError):
                    locks.lock(descriptor, shared=True)
            else:
                make(local_path)
                local_path.chmod(0o400)
            if not is_linked or _is_complete(descriptor):
                return local_path
        except BaseException:
            local_path.unlink(missing_ok=True)
            raise
        finally:
            os.close(descriptor)
        local_path.unlink()  # The process that was writing the copy failed, so start again.


def _try_link(other_copy: Path, link: Path) -> bool:
    """Hard-link to another process's copy if it is complete or being written, and return whether that worked.

    The result is also False if the copy is gone, or the disk has no hard links.
    """
    with suppress(OSError), other_copy.open("rb") as file:
        # Check for completeness again, because the writer may have finished just before the lock was tried.
        if _is_complete(file.fileno()) or not locks.try_lock(file.fileno()) or _is_complete(file.fileno()):
            os.link(other_copy, link)
            return True
    return False


def _is_complete(descriptor: int) -> bool:
    """Return whether an open copy is read-only, which marks it as complete."""
    return not os.fstat(descriptor).st_mode & stat.S_IWUSR


@contextmanager
def _lock_folder(folder: Path) -> Iterator[None]:
    """Hold an exclusive lock on a folder within the block, if the file system supports that."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        with suppress(OSError):  # NFS does not lock folders. Two processes may then both make a copy.
            locks.lock(descriptor)
        yield
    finally:
        os.close(descriptor)
