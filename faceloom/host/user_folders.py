"""Find folders that belong to the current user. In containers, the home folder is often missing or read-only."""

import os
import tempfile
from pathlib import Path

from faceloom.host.system import refuse_windows


def in_home(name: str) -> Path | None:
    """Return the path ``~/name`` if it exists or could be created, else None. This does not create it."""
    try:
        path = Path.home() / name
    except RuntimeError:  # There is neither HOME nor an entry in /etc/passwd.
        return None
    nearest_existing = next(folder for folder in (path, *path.parents) if os.access(folder, os.F_OK))
    return (
        path
        if nearest_existing == path or (nearest_existing.is_dir() and os.access(nearest_existing, os.W_OK))
        else None
    )


def temporary_folder(root: str | None = None) -> Path:
    """Return this user's private folder in ``root``, by default ``TMPDIR``, and create it if necessary.

    Raises:
        OSError: If the folder cannot be created, or belongs to another user.
        UserError: On Windows.
    """
    refuse_windows("keeping copies of archives or remote files")
    folder = Path(root or tempfile.gettempdir()).absolute() / f"faceloom-{os.getuid()}"
    folder.mkdir(mode=0o700, exist_ok=True)
    if folder.stat().st_uid != os.getuid():
        raise PermissionError(f"{folder} belongs to another user")
    return folder
