"""Tells whether files and folders have changed, on a disk or behind a URL."""

import time
from collections.abc import Sequence
from pathlib import Path

from faceloom.shards._side_tables.measures import MEASURES_FOLDER, RECORD_NAME
from faceloom.storage._remote_files import get_entry_version, list_entries
from faceloom.storage.location import is_remote

_RELIST_S = 60.0


def _read_local(path: Path) -> object:
    """Files appear in their folders by renaming, which changes the folder's time. Measures lie one folder deeper."""
    if not path.exists():
        return None
    inner = sorted(path.glob(f"*/{RECORD_NAME}")) if path.name == MEASURES_FOLDER else []
    return tuple((each.st_mtime_ns, each.st_size) for each in map(Path.stat, [path, *inner]))


class ChangeStamps:
    """A remote folder has no time of its own, and may be large. So it is listed only every :data:`_RELIST_S`."""

    def __init__(self) -> None:
        self._folders: dict[Path, tuple[float, object]] = {}

    def read(self, paths: Sequence[Path]) -> dict[Path, object]:
        """What changes with each of ``paths``, which are in one storage; None for a missing one. Raises ``OSError``."""
        if not is_remote(paths[0]):
            return {path: _read_local(path) for path in paths}
        listed = {folder: list_entries(folder) for folder in {path.parent for path in paths}}
        entries = {path: listed[path.parent].get(path.name) for path in paths}
        return {
            path: each and (get_entry_version(each) if each["type"] == "file" else self._read_folder(path))
            for path, each in entries.items()
        }

    def forget(self) -> None:
        """List the folders again next time, because a command has written."""
        self._folders.clear()

    def _read_folder(self, folder: Path) -> object:
        if folder not in self._folders or time.monotonic() - self._folders[folder][0] > _RELIST_S:
            versions = frozenset((name, get_entry_version(each)) for name, each in list_entries(folder).items())
            self._folders[folder] = time.monotonic(), hash(versions)
        return self._folders[folder][1]
