"""Detect whether local or remote files and folders have changed.

A *stamp* is an opaque value that is derived from a path's metadata. Comparing it with an earlier one shows whether the
path has changed.
"""

import time
from collections.abc import Sequence
from pathlib import Path

from faceloom.fingerprint import fingerprint
from faceloom.shards.side_tables.measures import MEASURES_FOLDER, RECORD_NAME
from faceloom.storage.remote_files import get_entry_version, list_entries
from faceloom.storage.urls import is_remote

_RELIST_INTERVAL_S = 60.0
"""How many seconds the stamp of a remote folder is cached."""


def _read_local_stamp(path: Path) -> object:
    """Return the modification time and size of a local path as its stamp, or None if it does not exist.

    A dataset's files appear in their folders by renaming, which changes the folder's time. The results of measures
    (scoring plug-ins) lie one folder deeper, so the stamp of their folder also covers each measure's record.
    """
    if not path.exists():
        return None
    measure_records = sorted(path.glob(f"*/{RECORD_NAME}")) if path.name == MEASURES_FOLDER else []
    return tuple((stat.st_mtime_ns, stat.st_size) for stat in map(Path.stat, [path, *measure_records]))


class ChangeStamps:
    """Reads the stamps of files and folders.

    A remote folder has no modification time, so its stamp is a hash of its listing. Since the folder may be large, that
    stamp is cached for :data:`_RELIST_INTERVAL_S` seconds.
    """

    def __init__(self) -> None:
        self._folders: dict[Path, tuple[float, object]] = {}
        """The monotonic time at which each remote folder was listed, and its stamp."""

    def read(self, paths: Sequence[Path]) -> dict[Path, object]:
        """Return the stamp of each path, or None for a missing one. The paths must be in the same storage.

        Raises:
            OSError: If the storage cannot be read.
        """
        if not is_remote(paths[0]):
            return {path: _read_local_stamp(path) for path in paths}
        entries_by_folder = {folder: list_entries(folder) for folder in {path.parent for path in paths}}
        entries = {path: entries_by_folder[path.parent].get(path.name) for path in paths}
        return {
            path: entry
            and (get_entry_version(entry) if entry["type"] == "file" else self._read_remote_folder_stamp(path))
            for path, entry in entries.items()
        }

    def forget(self) -> None:
        """Discard the cached stamps of remote folders. Call this when a command may have written to them."""
        self._folders.clear()

    def _read_remote_folder_stamp(self, folder: Path) -> object:
        """Return a hash of the names and versions in a remote folder, listing it again if the cached hash is too old."""
        if folder not in self._folders or time.monotonic() - self._folders[folder][0] > _RELIST_INTERVAL_S:
            versions = {name: ascii(get_entry_version(entry)) for name, entry in list_entries(folder).items()}
            self._folders[folder] = time.monotonic(), fingerprint(versions=versions)
        return self._folders[folder][1]
