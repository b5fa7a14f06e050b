"""Keep files in a local folder that the processes of a node share, so that only one of them fetches or unpacks each.

This is the mechanism behind the caches of remote shards, of source videos and of the videos in Parquet files. The folder
holds three kinds of file:

- ``NAME`` is a complete copy. Readers hold a shared lock on it, which keeps it from being evicted.
- ``NAME.part`` is being written, under an exclusive lock.
- ``NAME.ranges`` is a sparse file, whose full size counts towards the limit.

A lock on the folder lets one writer at a time look for room. All locks are ``flock`` locks on the files themselves,
which the kernel releases when a process ends. Nothing has to be cleaned up after a crash, and nothing is in shared
memory. On a file system without locks, each writer makes its own copy, and any file may be evicted.
"""

import contextlib
import logging
import os
import re
import secrets
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path

from faceloom.host import locks
from faceloom.host.files import allocate
from faceloom.storage.disk_space import DISK_FULL_ERRNOS, name_disk_fault
from faceloom.storage.download_progress import report_progress

logger = logging.getLogger(__name__)

PART_SUFFIX = ".part"
RANGES_SUFFIX = ".ranges"
_MIN_FREE_BYTES = 10 << 30
"""The disk space that stays free for other programs, as far as eviction can achieve that. On a small disk it is a tenth."""
_UNCOUNTED_FRACTION = 1 / 64
"""The fraction of the cache's remaining room that a process may fill before it scans the folder again. Scanning is
slow, because the folder may hold an index for each of 10⁵ tars.
"""
_MAX_UNCOUNTED_BYTES = 16 << 20
"""The upper limit on what a process may add between two scans of the folder."""
_POLL_INTERVAL_S = 0.05
"""The interval at which a waiting call checks again for a lock or for room."""
_READER_TIMEOUT_S = 10.0
"""How long a writer waits for room that only readers occupy. They keep a copy open for milliseconds."""


class NodeCache:
    """A folder of copies that several processes and threads may use at the same time.

    Making room evicts the least recently opened copies, but none that any process has open. Pickling keeps only the
    settings.

    Args:
        folder: The cache folder, which must exist. It should be on a local disk.
        max_bytes: The size limit, which :meth:`reserve_space` and :meth:`trim` apply.
    """

    _file_pattern = re.compile("[^.].*")
    """Matches the names of the cache's files. Any other file in the folder is left alone."""
    _uncounted_budget_bytes = 0
    """The number of bytes that this process may still add without scanning the folder."""

    def __init__(self, folder: Path, max_bytes: int = 0) -> None:
        self.folder = folder
        self.max_bytes = max_bytes
        self._warned = False

    @cached_property
    def has_locks(self) -> bool:
        """Whether the folder's file system supports file locks."""
        with tempfile.TemporaryFile(prefix=".", dir=self.folder) as file:
            try:
                return locks.try_lock(file.fileno())
            except OSError:
                return False

    def open_existing(self, name: str) -> int | None:
        """Open a complete copy, and return a read-only descriptor that protects it from eviction. None means no copy."""
        try:
            descriptor = os.open(self.folder / name, os.O_RDONLY)
        except FileNotFoundError:
            return None
        _lock_shared(descriptor)
        if not locks.is_same_file(descriptor, self.folder / name):  # It was evicted before the lock was taken.
            os.close(descriptor)
            return None
        return descriptor

    def open_or_write(self, name: str, write: Callable[[Path, int], None]) -> int:
        """Open a copy like :meth:`open_existing`, after writing it or waiting for its writer if it is missing.

        Args:
            write: Fills the file whose path and descriptor it gets. It must write in place, because the lock is on
                that file, and must put nothing else into the folder. If it raises, no copy remains.
        """
        descriptor = self.open_existing(name)
        while descriptor is None:
            descriptor = self._write_and_open(name, write)
            if descriptor is None:  # Another call was writing it, and may have failed.
                descriptor = self.open_existing(name)
        return descriptor

    def mark_used(self, descriptor: int) -> None:
        """Mark an open copy as recently used, so that it is evicted last. This changes its modification time."""
        os.utime(descriptor)

    def list_files(self) -> list[Path]:
        """Return the cache's files, including the unfinished ones."""
        return [path for path in self.folder.iterdir() if self._file_pattern.fullmatch(path.name)]

    def evict_unused(self) -> None:
        """Delete all files that no process is reading or writing."""
        for path in self.list_files():
            try_evict(path)

    def erase_files(self, is_chosen: Callable[[Path], bool] = lambda _: True) -> None:
        """Delete the chosen files even if they are open. One that is being written is left to its writer."""
        with contextlib.suppress(FileNotFoundError):
            for path in filter(is_chosen, self.list_files()):
                if path.suffix == PART_SUFFIX:
                    try_evict(path)
                else:
                    path.unlink(missing_ok=True)

    def trim(self) -> None:
        """Evict copies until the others fit into the size limit and leave the disk's reserve free."""
        with self._lock_folder():
            self._make_room(None, 0)

    def reserve_space(self, descriptor: int, nbytes: int) -> None:
        """Allocate ``nbytes`` for an open file, after evicting copies or waiting for room if necessary.

        If waiting cannot help, the file is allocated although it exceeds the cache's limit, and a warning is logged once.
        """
        if 0 < nbytes == os.fstat(descriptor).st_size:  # An earlier attempt has reserved it.
            return
        deadline = time.monotonic() + _READER_TIMEOUT_S

        # Under the folder's lock, evict what can be evicted. Allocate if that is enough, or if nothing is worth waiting
        # for. A full disk is an error only in the second case, and is otherwise waited out too.
        while True:
            with self._lock_folder():
                excess_bytes, busy_suffixes = self._make_room(descriptor, nbytes)
                # Another writer always ends, so wait for it without a deadline. Writers cannot wait for each other,
                # because a waiting one has size 0 and does not count as busy.
                should_wait = PART_SUFFIX in busy_suffixes or (busy_suffixes and time.monotonic() < deadline)
                if excess_bytes <= 0 or not should_wait:
                    try:
                        allocate(descriptor, nbytes)
                        break
                    except OSError as error:
                        os.ftruncate(descriptor, 0)
                        if error.errno not in DISK_FULL_ERRNOS or not should_wait:
                            raise
            time.sleep(_POLL_INTERVAL_S)
        if excess_bytes > 0 and not self._warned:
            self._warned = True
            logger.warning(
                "%s: the files in use exceed the cache's limit of %d MiB by %d MiB; raise the limit",
                self.folder,
                self.max_bytes >> 20,
                -(-excess_bytes >> 20),
            )

    def _make_room(self, descriptor: int | None, nbytes: int) -> tuple[int, set[str]]:
        """Evict copies, least recently opened first, until ``nbytes`` fit or only locked files are left.

        Args:
            descriptor: The file that needs the room, if any. It is not evicted.

        Returns:
            The number of bytes by which the cache would still exceed its limit (0 or less if it would not), and the
            suffixes of the non-empty files that were locked: ``.part`` for a file that is being written, and ``""``
            for a copy that is being read.
        """
        # A small file needs no scan while it fits into the budget that the last scan has left (see
        # `_UNCOUNTED_FRACTION`).
        if 0 < nbytes <= min(self._uncounted_budget_bytes, self._get_usable_disk_bytes()):
            self._uncounted_budget_bytes -= nbytes
            return 0, set()

        # Scan the folder. Files are keyed by inode, because one that is being renamed may be listed under both names.
        files_by_inode = {}

        # Record each file's time of last use, size, path and allocated bytes; the time comes first, for sorting. A
        # `.part` file that has vanished is looked for under its finished name.
        for path in self.list_files():
            for candidate_path in (path, path.with_name(path.name.removesuffix(PART_SUFFIX))):
                with contextlib.suppress(FileNotFoundError):  # It was renamed or removed after the listing.
                    status = candidate_path.stat()
                    files_by_inode[status.st_ino] = (
                        status.st_mtime_ns,
                        status.st_size,
                        candidate_path,
                        status.st_blocks * 512,
                    )
                    break
        own_bytes = 0
        if descriptor is not None:
            own_status = os.fstat(descriptor)
            own_bytes = own_status.st_size
            files_by_inode.pop(own_status.st_ino, None)
        files = [*files_by_inode.values()]

        # Evict the oldest files until both the size limit and the disk's reserve are respected.
        excess_bytes = sum(size for _, size, _, _ in files) + nbytes - self.max_bytes
        disk_shortfall_bytes = nbytes - own_bytes - self._get_usable_disk_bytes()
        busy_suffixes = set()

        # A sparse copy counts towards the limit in full, but deleting it frees only its allocated blocks on the disk.
        for _, size, path, allocated_bytes in sorted(files):
            if max(excess_bytes, disk_shortfall_bytes) <= 0:
                break
            if try_evict(path):
                excess_bytes -= size
                disk_shortfall_bytes -= allocated_bytes if path.suffix == RANGES_SUFFIX else size
            elif size:
                busy_suffixes.add(path.suffix)
        self._uncounted_budget_bytes = min(int(-excess_bytes * _UNCOUNTED_FRACTION), _MAX_UNCOUNTED_BYTES)
        return excess_bytes, busy_suffixes

    @contextmanager
    def _lock_folder(self) -> Iterator[None]:
        """Lock the cache folder, so that nobody else reserves room during the ``with`` block."""
        descriptor = os.open(self.folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            # Some network file systems lock no folders. The limit is then less exact.
            with contextlib.suppress(OSError):
                locks.lock(descriptor)
            yield
        finally:
            os.close(descriptor)

    def _get_usable_disk_bytes(self) -> int:
        """Return the free disk space minus the reserve for other programs. The result may be negative."""
        disk = shutil.disk_usage(self.folder)
        return disk.free - min(disk.total // 10, _MIN_FREE_BYTES)

    def _write_and_open(self, name: str, write: Callable[[Path, int], None]) -> int | None:
        """Write a copy and return a descriptor of it.

        Return None if another call was already writing it, whether that call succeeded or not.
        """
        part_path = self.folder / (name + ("" if self.has_locks else f".{secrets.token_hex(8)}") + PART_SUFFIX)
        descriptor = os.open(part_path, os.O_RDWR | os.O_CREAT, 0o644)
        try:
            # Poll instead of blocking on the lock. A finished file is renamed, so a blocking call would also wait
            # for everybody who then reads the copy.
            while not _try_lock(descriptor):
                if not locks.is_same_file(descriptor, part_path):
                    return None
                report_progress()
                time.sleep(_POLL_INTERVAL_S)
            if not locks.is_same_file(descriptor, part_path):  # The previous lock holder renamed or removed it.
                return None
            if (self.folder / name).exists():  # A writer finished just before this call began.
                part_path.unlink()
                return None
            try:
                with name_disk_fault(part_path, part_path):
                    write(part_path, descriptor)
            except BaseException:
                part_path.unlink(missing_ok=True)
                raise
            part_path.replace(self.folder / name)
            _lock_shared(descriptor)  # Prevent eviction until this call has opened the copy.
            return self.open_existing(name)
        finally:
            os.close(descriptor)

    def __getstate__(self) -> dict[str, object]:
        return {"folder": self.folder, "max_bytes": self.max_bytes, "_warned": False}


def try_evict(path: Path) -> bool:
    """Delete ``path`` and return True, or return False if it is locked.

    A ``.part`` file without a lock was left by a process that died, so it is deleted too.
    """
    try:
        descriptor = os.open(path, os.O_RDWR)  # NFS grants an exclusive lock only on a file that is open for writing.
    except FileNotFoundError:
        return True
    try:
        if not _try_lock(descriptor):
            return False
        if locks.is_same_file(descriptor, path):
            path.unlink(missing_ok=True)
        return True
    finally:
        os.close(descriptor)


def _try_lock(descriptor: int) -> bool:
    """Try to take an exclusive lock without blocking. Where there are no locks, this always succeeds."""
    try:
        return locks.try_lock(descriptor)
    except OSError:
        return True


def _lock_shared(descriptor: int) -> None:
    """Wait for a shared lock, if the file system has locks."""
    with contextlib.suppress(OSError):
        locks.lock(descriptor, shared=True)
