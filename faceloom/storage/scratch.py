"""Temporary local files, in a folder for each process. The process removes it or, if it was killed, a later process does.

``<root>/faceloom-<user id>/`` holds one folder per process and, beside it, a file that the process keeps locked (``flock``,
which the kernel releases when the process dies). A process that creates a new folder removes all folders whose lock nobody
holds. Where there are no locks, a killed process leaves its folder behind.
"""

import os
import secrets
import shutil
import tempfile
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host import _locks
from faceloom.host.user_folders import temporary_folder

_LOCK = ".lock"


class Scratch:
    """A new folder below ``root``, by default the system's folder for temporary files (``TMPDIR``).

    Raises :class:`UserError` that names ``root`` if no folder can be created there.
    """

    def __init__(self, root: str | None) -> None:
        base = Path(root or tempfile.gettempdir()).absolute()
        try:
            self._of_user = temporary_folder(str(base))
            self._remove_leftovers()
            self._lock, self.folder = self._make()
        except OSError as error:
            raise UserError(
                f"cannot create a scratch folder in {base} ({error.strerror or error}); "
                "choose another place with storage.scratch or TMPDIR"
            ) from None

    def file(self, suffix: str = "") -> Path:
        """Return an unused path in the folder. The caller must remove the file."""
        return self.folder / f"{secrets.token_hex(8)}{suffix}"

    def close(self) -> None:
        """Remove the folder and everything in it."""
        shutil.rmtree(self.folder, ignore_errors=True)
        _lock_of(self.folder).unlink(missing_ok=True)
        os.close(self._lock)

    def __enter__(self) -> "Scratch":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _make(self) -> tuple[int, Path]:
        while True:
            folder = self._of_user / f"{os.getpid()}-{secrets.token_hex(8)}"
            lock = _lock_of(folder)
            descriptor = os.open(lock, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
            try:
                is_own = _locks.try_lock(descriptor) and lock.exists()  # else it was just removed as a leftover
            except OSError:
                is_own = True
                lock.unlink(missing_ok=True)  # or a node that can lock it would remove the folder
            if is_own:
                folder.mkdir(mode=0o700)
                return descriptor, folder
            os.close(descriptor)

    def _remove_leftovers(self) -> None:
        for lock in self._of_user.glob(f"*{_LOCK}"):
            try:
                descriptor = os.open(lock, os.O_RDWR)
            except FileNotFoundError:
                continue
            try:
                if _locks.try_lock(descriptor):
                    shutil.rmtree(lock.with_suffix(""), ignore_errors=True)
                    lock.unlink(missing_ok=True)
            except OSError:
                continue
            finally:
                os.close(descriptor)


def _lock_of(folder: Path) -> Path:
    return folder.with_name(folder.name + _LOCK)
