"""Holds on to a node's copies of remote files after their workers have let go, as far as the disk allows."""

import os
import shutil
import threading
from contextlib import suppress
from pathlib import Path

from faceloom.storage.scratch import Scratch
from faceloom.storage.transfers import StorageConfig

_MIN_FREE_FRACTION = 0.1
_MIN_FREE_BYTES = 20 << 30
_LOOK_S = 1.0


class DownloadCache:
    """Hard links in a scratch folder, where :func:`faceloom.storage._shared_copies.ensure_shared_copy` finds them.

    The first copies stay if not all fit, because the next step needs the files in the same order.
    """

    def __init__(self, config: StorageConfig) -> None:
        self._scratch = Scratch(config.scratch)
        self._room = 0 if _is_in_memory(self._scratch.folder) else config.kept_mib << 20
        self._files: dict[str, tuple[Path, int]] = {}
        self._closed = threading.Event()
        self._watcher = threading.Thread(target=self._watch, daemon=True)
        self._watcher.start()

    def keep(self, url: str, copy: str) -> None:
        """Keep the complete ``copy`` of ``url``, if there is room."""
        with suppress(OSError):  # it is kept already, or the disk has no hard links
            size = Path(copy).stat().st_size
            own = self._scratch.folder / Path(copy).name
            if size <= self._room and self._count_lacking() <= 0:
                os.link(copy, own)
                self._files[url] = own, size
                self._room -= size

    def list_urls(self) -> list[str]:
        """The files that are kept."""
        return list(self._files)

    def make_room(self) -> None:
        """Give copies up if others have filled the disk, such as the run's own output."""
        lacking = self._count_lacking()
        while self._files and lacking > 0:
            file, size = self._files.popitem()[1]
            file.unlink(missing_ok=True)
            lacking -= size

    def close(self) -> None:
        """Remove all copies."""
        self._closed.set()
        self._watcher.join()
        self._scratch.close()

    def _watch(self) -> None:
        while not self._closed.wait(_LOOK_S):
            with suppress(OSError):
                self.make_room()

    def _count_lacking(self) -> float:
        disk = shutil.disk_usage(self._scratch.folder)
        return max(_MIN_FREE_FRACTION * disk.total, _MIN_FREE_BYTES) - disk.free


def _is_in_memory(folder: Path) -> bool:
    real = folder.resolve()
    kinds = {}
    with suppress(OSError):
        mounts = (line.split() for line in os.fsdecode(Path("/proc/mounts").read_bytes()).splitlines())
        kinds = {place: kind for _, place, kind, *_ in mounts if real.is_relative_to(place)}
    return kinds.get(max(kinds, key=len, default="")) in ("tmpfs", "ramfs")
