"""Keep temporary files in a *scratch* folder. Its process removes it or, after a kill, a later process does.

``<root>/faceloom-<user id>/`` holds the scratch folders. Beside each is a file that its users keep locked with
``flock``, which the kernel releases when a process dies. A process that opens a folder removes all folders whose lock
nobody holds. On a file system without locks, no folder is shared, and a killed process leaves its folder behind.
"""

import os
import secrets
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host import locks
from faceloom.host.user_folders import temporary_folder
from faceloom.storage.disk_space import name_disk_fault

_LOCK_SUFFIX = ".lock"


class Scratch:
    """A temporary folder, whose path is the attribute ``folder``. Use it as a context manager, or call :meth:`close`.

    Args:
        root: The place below which to create it. None means the system's folder for temporary files (``TMPDIR``).
        shared_name: If given, all who pass this name get the same folder, and the last to close it removes it.

    Raises:
        UserError: If no folder can be created there. The message names the place.
    """

    def __init__(self, root: str | None, shared_name: str | None = None) -> None:
        base = Path(root or tempfile.gettempdir()).absolute()
        try:
            self._user_folder = temporary_folder(str(base))
            for lock_path in self._user_folder.glob(f"*{_LOCK_SUFFIX}"):
                _remove_if_unused(lock_path)
            with name_disk_fault(self._user_folder):
                self._lock, self.folder = self._open_locked_folder(shared_name)
            self._is_shared = self.folder.name == shared_name
        except OSError as error:
            raise UserError(
                f"cannot create a scratch folder in {base} ({error.strerror or error}); "
                "choose another location with storage.scratch or TMPDIR"
            ) from None

    def file(self, suffix: str = "") -> Path:
        """Return an unused path in the folder. The caller must remove the file."""
        return self.folder / f"{secrets.token_hex(8)}{suffix}"

    def close(self) -> None:
        """Remove the folder and everything in it, unless others still share it."""
        if self._is_shared:
            locks.unlock(self._lock)
            os.close(self._lock)
            _remove_if_unused(_get_lock_path(self.folder))
            return
        shutil.rmtree(self.folder, ignore_errors=True)
        _get_lock_path(self.folder).unlink(missing_ok=True)
        os.close(self._lock)

    def __enter__(self) -> "Scratch":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _open_locked_folder(self, shared_name: str | None) -> tuple[int, Path]:
        """Create or join a folder and its lock file, and return the lock's open file descriptor and the folder."""
        while True:
            folder = self._user_folder / (shared_name or f"{os.getpid()}-{secrets.token_hex(8)}")
            lock_path = _get_lock_path(folder)
            descriptor = os.open(lock_path, os.O_RDWR | os.O_CREAT, 0o600)
            try:
                locks.lock(descriptor, shared=True)
                # This is False if another process has just taken the lock file for a leftover.
                is_claimed = locks.is_same_file(descriptor, lock_path)
            except OSError:
                # Locks are unsupported here. Remove the file, or a node that can lock it would remove the folder.
                lock_path.unlink(missing_ok=True)
                is_claimed = shared_name is None
                shared_name = None
            if is_claimed:
                folder.mkdir(mode=0o700, exist_ok=True)
                return descriptor, folder
            os.close(descriptor)


def _remove_if_unused(lock_path: Path) -> None:
    """Remove a scratch folder and its lock file if the lock can be acquired, which means that no process uses it."""
    with suppress(OSError), lock_path.open("r+b") as lock:
        if locks.try_lock(lock.fileno()) and locks.is_same_file(lock.fileno(), lock_path):
            shutil.rmtree(lock_path.with_suffix(""), ignore_errors=True)
            lock_path.unlink(missing_ok=True)


def _get_lock_path(folder: Path) -> Path:
    """Return the path of the lock file that lies beside a scratch folder."""
    return folder.with_name(folder.name + _LOCK_SUFFIX)
