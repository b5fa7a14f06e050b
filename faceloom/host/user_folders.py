"""Folders of the user. In containers, many users have no home folder, or one that they cannot write to."""

import os
import tempfile
from pathlib import Path

from faceloom.host._system import refuse_windows


def in_home(name: str) -> Path | None:
    """Return ``~/name``, which need not exist. None if it cannot even be created."""
    try:
        path = Path.home() / name
    except RuntimeError:  # neither HOME nor an entry in /etc/passwd
        return None
    there = next(folder for folder in (path, *path.parents) if os.access(folder, os.F_OK))
    return path if there == path or (there.is_dir() and os.access(there, os.W_OK)) else None


def temporary_folder(root: str | None = None) -> Path:
    """Return a folder below ``root``, by default ``TMPDIR``, that nobody but this user can read. Raises ``OSError``."""
    refuse_windows("keeping copies of archives or remote files")
    folder = Path(root or tempfile.gettempdir()).absolute() / f"faceloom-{os.getuid()}"
    folder.mkdir(mode=0o700, exist_ok=True)
    if folder.stat().st_uid != os.getuid():
        raise PermissionError(f"{folder} belongs to another user")
    return folder
