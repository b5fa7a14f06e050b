"""Keep a node's downloads of remote files after the workers have finished with them, as far as disk space allows.

A later step of the same command, such as the export, then need not download them again.
"""

import os
import shutil
import threading
from contextlib import suppress
from pathlib import Path

from faceloom.storage.scratch import Scratch
from faceloom.storage.transfers import StorageConfig

_MIN_FREE_FRACTION = 0.1
"""The fraction of the disk that must stay free."""
_MIN_FREE_BYTES = 20 << 30
"""The space that must stay free however small the disk is."""
_DISK_CHECK_INTERVAL_S = 1.0


class DownloadCache:
    """A temporary folder of hard links to downloaded files.

    :func:`faceloom.storage.shared_copies.ensure_shared_copy` finds them there like another process's copies.

    If not all files fit, the earliest ones stay, because the next step needs the files in the same order. The cache
    holds at most ``storage.kept_mib``, and nothing if the folder is in RAM. A background thread evicts files when the
    disk gets full.
    """

    def __init__(self, config: StorageConfig) -> None:
        self._scratch = Scratch(config.scratch)
        self._remaining_bytes = 0 if _is_in_memory(self._scratch.folder) else config.kept_mib << 20
        self._files: dict[str, tuple[Path, int]] = {}
        """Maps a URL to its hard link and its size in bytes, in the order of insertion."""
        self._closed = threading.Event()
        self._watcher = threading.Thread(target=self._watch, daemon=True)
        self._watcher.start()

    def keep(self, url: str, copy: str) -> None:
        """Add a finished download to the cache if there is room.

        Args:
            copy: The path of the complete local copy.
        """
        with suppress(OSError):  # The file is already cached, or the disk has no hard links.
            size = Path(copy).stat().st_size
            link = self._scratch.folder / Path(copy).name
            if size <= self._remaining_bytes and self._count_missing_bytes() <= 0:
                os.link(copy, link)
                self._files[url] = link, size
                self._remaining_bytes -= size

    def list_urls(self) -> list[str]:
        """Return the URLs of the cached files."""
        return list(self._files)

    def make_room(self) -> None:
        """Evict the newest files if other data, such as the run's own output, has left too little free space."""
        missing_bytes = self._count_missing_bytes()
        while self._files and missing_bytes > 0:
            file, size = self._files.popitem()[1]
            file.unlink(missing_ok=True)
            missing_bytes -= size

    def close(self) -> None:
        """Stop watching the disk, and remove the cache's folder."""
        self._closed.set()
        self._watcher.join()
        self._scratch.close()

    def _watch(self) -> None:
        """Call :meth:`make_room` periodically until the cache is closed."""
        while not self._closed.wait(_DISK_CHECK_INTERVAL_S):
            with suppress(OSError):
                self.make_room()

    def _count_missing_bytes(self) -> float:
        """Return how many more bytes must be free on the disk. The result is negative if there is space to spare."""
        disk = shutil.disk_usage(self._scratch.folder)
        return max(_MIN_FREE_FRACTION * disk.total, _MIN_FREE_BYTES) - disk.free


def _is_in_memory(folder: Path) -> bool:
    """Return whether a folder is on a RAM-backed file system, according to ``/proc/mounts``."""
    real_path = folder.resolve()
    types_by_mount = {}
    with suppress(OSError):
        mounts = (line.split() for line in os.fsdecode(Path("/proc/mounts").read_bytes()).splitlines())
        types_by_mount = {
            mount_point: system_type
            for _, mount_point, system_type, *_ in mounts
            if real_path.is_relative_to(mount_point)
        }

    # Of the mount points that contain the folder, the longest is the one that it lies on.
    return types_by_mount.get(max(types_by_mount, key=len, default="")) in ("tmpfs", "ramfs")
