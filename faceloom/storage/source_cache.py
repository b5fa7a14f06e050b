"""Share the local copies of source videos between the processes of a run on one node, and keep some for a later step.

The copies lie in a scratch folder. The last process removes it or, after a kill, a later process does. It holds:

- ``in-use/``: the copies that a process has open. Each is deleted when the last process has finished with it.
- ``kept/``: hard links to the copies that stay. If not all fit, the earliest ones stay, because the next step needs
  the files in the same order.
- ``budget``: how many more bytes may be kept, and how many must stay free on the disk. Without it, nothing is kept.
- ``journal``: the name and the URL of each kept copy, in order.
"""

import json
import os
import shutil
import struct
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from faceloom.host import locks
from faceloom.host.user_folders import temporary_folder
from faceloom.storage.node_cache import NodeCache, try_evict
from faceloom.storage.scratch import Scratch
from faceloom.storage.transfers import StorageConfig

_MIN_FREE_FRACTION = 0.1
"""The fraction of the disk that a :class:`SourceKeeper` leaves free."""
_MIN_FREE_BYTES = 20 << 30
"""The space that it leaves free however small the disk is."""
_DISK_CHECK_INTERVAL_S = 1.0
_BUDGET = struct.Struct("<qq")


class SourceCache:
    """One user's handle on the copies of a run. The copies that it has fetched stay until :meth:`close`.

    Args:
        root: The place below which the scratch folder lies. None means ``TMPDIR``.
        run: The name under which the processes share the folder, or None for a private one.

    Raises:
        UserError: If no folder can be created there.
    """

    def __init__(self, root: str | None, run: str | None) -> None:
        self._scratch = Scratch(root, run)
        self.folder = self._scratch.folder
        self._in_use = NodeCache(self.folder / "in-use")
        self._kept = NodeCache(self.folder / "kept")
        self._descriptors: list[int] = []
        for cache in (self._in_use, self._kept):
            cache.folder.mkdir(exist_ok=True)

    def fetch(self, name: str, write: Callable[[Path], object], keep_as: str | None = None) -> Path:
        """Return the path of a complete copy. If another process is still writing it, this waits.

        Args:
            name: The file's name, which identifies it across processes.
            write: Writes the file if no other process has it. It must write into the existing file at the given path.
            keep_as: The URL under which to keep a new copy if the budget allows, or None not to keep it.
        """

        def write_and_keep(path: Path, _: int) -> None:
            self._in_use.evict_unused()  # A killed process may have left copies.
            write(path)
            if keep_as is not None:
                self._keep(path, name, keep_as)

        cache = self._kept
        if (descriptor := cache.open_existing(name)) is None:
            cache = self._in_use
            descriptor = cache.open_or_write(name, write_and_keep)
        self._descriptors.append(descriptor)
        return cache.folder / name

    def set_budget(self, max_bytes: int, min_free_bytes: int) -> None:
        """Let the run's processes keep copies of ``max_bytes`` in total, while ``min_free_bytes`` stay free on the disk."""
        (draft := self._scratch.file()).write_bytes(_BUDGET.pack(max_bytes, min_free_bytes))
        draft.replace(self.folder / "budget")

    def has_room(self, nbytes: int) -> bool:
        """Return whether a copy of this size would be kept if it were written now."""
        with suppress(FileNotFoundError):
            room_bytes, min_free_bytes = _BUDGET.unpack((self.folder / "budget").read_bytes())
            return bool(nbytes <= min(room_bytes, shutil.disk_usage(self.folder).free - min_free_bytes))
        return False

    def list_kept(self) -> dict[str, Path]:
        """Return the path of each kept copy by URL, earliest first."""
        with suppress(FileNotFoundError), (self.folder / "journal").open() as journal:
            records = (json.loads(line) for line in journal if line.endswith("\n"))
            return {url: path for name, url in records if (path := self._kept.folder / name).exists()}
        return {}

    def stop_keeping(self) -> None:
        """Keep no more copies, and delete the kept ones that are not in use."""
        (self.folder / "budget").unlink(missing_ok=True)
        self._kept.evict_unused()

    def close(self) -> None:
        """Release the copies. They are deleted unless they are kept, or another process is using them."""
        for descriptor in self._descriptors:
            os.close(descriptor)
        with suppress(OSError):  # A cleaner of temporary files may have removed the folder.
            self._in_use.evict_unused()
        self._scratch.close()

    def _keep(self, copy: Path, name: str, url: str) -> None:
        """Keep a finished copy if the budget allows."""
        # An error means that there is no budget, or that the disk is full or has no hard links.
        with suppress(OSError), (self.folder / "budget").open("r+b") as budget:
            locks.lock(budget.fileno())
            room_bytes, min_free_bytes = _BUDGET.unpack(budget.read())
            room_bytes -= copy.stat().st_size
            if room_bytes >= 0 and shutil.disk_usage(self.folder).free >= min_free_bytes:
                os.pwrite(budget.fileno(), _BUDGET.pack(room_bytes, min_free_bytes), 0)
                with (self.folder / "journal").open("a") as journal:
                    journal.write(json.dumps([name, url]) + "\n")
                os.link(copy, self._kept.folder / name)


class SourceKeeper:
    """Makes a node keep a run's copies until :meth:`close`, so that the export need not download them again.

    At most ``storage.kept_mib`` are kept, and nothing if the folder is in RAM. A background thread evicts copies when
    the disk gets full.
    """

    def __init__(self, config: StorageConfig, run: str) -> None:
        self._cache = SourceCache(config.scratch, run)
        folder = self._cache.folder
        self._min_free_bytes = max(int(_MIN_FREE_FRACTION * shutil.disk_usage(folder).total), _MIN_FREE_BYTES)
        if not _is_in_memory(folder):
            self._cache.set_budget(config.kept_mib << 20, self._min_free_bytes)
        self._closed = threading.Event()
        self._watcher = threading.Thread(target=self._watch, daemon=True)
        self._watcher.start()

    def list_urls(self) -> list[str]:
        """Return the URLs of the kept copies."""
        return list(self._cache.list_kept())

    def make_room(self) -> None:
        """Evict the newest copies if other data, such as the run's own output, has left too little free space."""
        missing_bytes = self._min_free_bytes - shutil.disk_usage(self._cache.folder).free
        copies = self._cache.list_kept() if missing_bytes > 0 else {}
        while copies and missing_bytes > 0:
            path = copies.popitem()[1]
            missing_bytes -= path.stat().st_size * try_evict(path)

    def close(self) -> None:
        """Stop watching the disk, and remove the kept copies."""
        self._closed.set()
        self._watcher.join()
        self._cache.stop_keeping()
        self._cache.close()

    def _watch(self) -> None:
        """Call :meth:`make_room` periodically until the keeper is closed."""
        while not self._closed.wait(_DISK_CHECK_INTERVAL_S):
            with suppress(OSError):
                self.make_room()


def take_kept_copy(root: str | None, name: str, target: Path) -> bool:
    """Move a copy that any run has kept on this node to ``target``, and return whether there was one.

    The content is written into ``target`` in place.
    """
    with suppress(FileNotFoundError):  # Another process took it first.
        for path in temporary_folder(root).glob(f"*/kept/{name}"):
            shutil.copyfile(path, target)
            path.unlink(missing_ok=True)
            return True
    return False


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
