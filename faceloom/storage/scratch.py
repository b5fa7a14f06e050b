"""Keep temporary files in a *scratch* folder. Its process removes it or, after a kill, a later process does.

``<root>/faceloom-<user id>/`` holds the scratch folders. Beside each is a file that its process keeps locked with
``flock``, which the kernel releases when the process dies. A process that creates a new folder removes all folders
whose lock nobody holds. On a file system without locks, a killed process leaves its folder behind.
"""

import os
import secrets
import shutil
import tempfile
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host import locks
from faceloom.host.user_folders import temporary_folder

_LOCK_SUFFIX = ".lock"


class Scratch:
    """A new temporary folder, whose path is the attribute ``folder``. Use it as a context manager, or call :meth:`close`.

    Args:
        root: The place below which to create it. None means the system's folder for temporary files (``TMPDIR``).

    Raises:
        UserError: If no folder can be created there. The message names the place.
    """

    def __init__(self, root: str | None) -> None:
        base = Path(root or tempfile.gettempdir()).absolute()
        try:
            self._user_folder = temporary_folder(str(base))
            self._remove_leftovers()
            self._lock, self.folder = self._create_locked_folder()
        except OSError as error:
            raise UserError(
                f"cannot create a scratch folder in {base} ({error.strerror or error}); "
                "choose another location with storage.scratch or TMPDIR"
            ) from None

    def file(self, suffix: str = "") -> Path:
        """Return an unused path in the folder. The caller must remove the file."""
        return self.folder / f"{secrets.token_hex(8)}{suffix}"

    def close(self) -> None:
        """Remove the folder and everything in it."""
        shutil.rmtree(self.folder, ignore_errors=True)
        _get_lock_path(self.folder).unlink(missing_ok=True)
        os.close(self._lock)

    def __enter__(self) -> "Scratch":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _create_locked_folder(self) -> tuple[int, Path]:
        """Create a new folder and its lock file, and return the lock's open file descriptor and the folder."""
        while True:
            folder = self._user_folder / f"{os.getpid()}-{secrets.token_hex(8)}"
            lock_path = _get_lock_path(folder)
            descriptor = os.open(lock_path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
            try:
                # This is False if another process has just taken the new lock file for a leftover.
                is_claimed = locks.try_lock(descriptor) and lock_path.exists()
            except OSError:
                is_claimed = True
                # Locks are unsupported here. Remove the file, or a node that can lock it would remove the folder.
                lock_path.unlink(missing_ok=True)
            if is_claimed:
                folder.mkdir(mode=0o700)
                return descriptor, folder
            os.close(descriptor)

    def _remove_leftovers(self) -> None:
        """Remove the scratch folders of dead processes, which are those whose lock can be acquired."""
        for lock_path in self._user_folder.glob(f"*{_LOCK_SUFFIX}"):
            try:
                descriptor = os.open(lock_path, os.O_RDWR)
            except FileNotFoundError:
                continue
            try:
                if locks.try_lock(descriptor):
                    shutil.rmtree(lock_path.with_suffix(""), ignore_errors=True)
                    lock_path.unlink(missing_ok=True)
            except OSError:
                continue
            finally:
                os.close(descriptor)


def _get_lock_path(folder: Path) -> Path:
    """Return the path of the lock file that lies beside a scratch folder."""
    return folder.with_name(folder.name + _LOCK_SUFFIX)
