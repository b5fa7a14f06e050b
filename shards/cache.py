"""Cache remote files in a size-limited local folder that the processes of a node share.

A cached copy is named after the sha256 that it must have, so a file that has changed at its origin is never mistaken
for the wanted one. The folder holds three kinds of file:

- ``<sha256>`` is a complete copy. Readers hold a shared lock on it, which keeps it from being evicted.
- ``<sha256>.part`` is a download in progress, under an exclusive lock.
- ``<sha256>.ranges`` is a sparse file with the byte ranges that this node has fetched. Its full size counts towards the
  limit. It needs no lock and no list of its ranges, because readers check every tar member against its checksum.

A lock on the folder lets one download at a time look for room. All locks are ``flock`` locks on the files themselves,
which the kernel releases when a process ends. Nothing has to be cleaned up after a crash, and nothing is in shared
memory.
"""

import contextlib
import errno
import hashlib
import logging
import os
import re
import shutil
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host import locks
from faceloom.host.files import allocate
from faceloom.host.system import refuse_windows
from faceloom.host.user_folders import temporary_folder
from faceloom.shards.index import DamageError
from faceloom.storage import transfers
from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.urls import file_system
from faceloom.storage.whole_files import make_folder

logger = logging.getLogger(__name__)

_CHUNK_BYTES = 8 << 20
_MAX_ATTEMPTS = 2
"""How many times a file is downloaded before a wrong sha256 is reported as an error."""
_CACHE_FILE_PATTERN = re.compile(r"[0-9a-f]{64}(\.part|\.ranges)?")
_PART_SUFFIX = ".part"
_RANGES_SUFFIX = ".ranges"
_DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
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
"""How long a download waits for room that only readers occupy. They keep a copy open for milliseconds."""

CACHE_MIB = 100 * 1024
"""The default size limit of the cache, for one user on one machine."""


class FetchError(DamageError):
    """A file is missing at its origin, or differs from the one that the dataset lists."""


class ShardCache:
    """A folder of copies of remote files, from which the least recently opened are evicted.

    Copies are evicted when the size limit is reached, and also when the disk is nearly full. A copy that any process
    has open is not evicted. A download for which there is no room waits for those that are under way. The cache grows
    beyond its limit, and warns once, only if copies that stay open exceed the limit or a single file does.

    Several processes and threads may use a folder at the same time. Pickling keeps only the settings.

    Args:
        folder: The cache folder, which is created if necessary. It should be on a local disk.
        max_bytes: The size limit.
    """

    _uncounted_budget_bytes = 0
    """The number of bytes that this process may still add without scanning the folder."""

    def __init__(self, folder: Path | str, max_bytes: int) -> None:
        refuse_windows("the cache for remote datasets")
        self.folder = Path(folder).absolute()
        self.max_bytes = max_bytes
        self._warned = False
        make_folder(self.folder)

    def open(self, url: str, sha256: str, *, checked: bool = True) -> int:
        """Open the cached copy of ``url``, and download it first if it is missing.

        A download that fails is retried as described in :mod:`faceloom.storage.transfers`.

        Args:
            sha256: The digest that the file must have, which is also the name of the copy.
            checked: Whether to compare a download with ``sha256``. If False, ``sha256`` may be any 64 hexadecimal
                digits that identify this version of the file.

        Returns:
            A read-only file descriptor, which the caller must close. The copy is not evicted while it is open.

        Raises:
            FetchError: If the file is missing, or has the wrong digest in two downloads. The message names ``url``.
            OSError: If the storage cannot be reached, or refuses the credentials.
            UserError: If the disk of the cache is full, or does not support file locks.
        """
        descriptor = self._open_copy(sha256)
        while descriptor is None:
            descriptor = self._download_and_open(url, sha256, checked)
            if descriptor is None:  # Another call was downloading it, and may have failed.
                descriptor = self._open_copy(sha256)
        return descriptor

    def discard(self, sha256: str) -> None:
        """Remove a damaged copy. Processes that have it open continue to read the damaged one."""
        (self.folder / sha256).unlink(missing_ok=True)

    def erase(self, digests: Collection[str]) -> None:
        """Delete the copies and cached ranges of the files with these digests. A running download is left to its owner."""
        with contextlib.suppress(FileNotFoundError):
            for path in [path for path in self.folder.iterdir() if path.stem in digests and _is_cache_file(path)]:
                if path.suffix == _PART_SUFFIX:
                    _try_evict(path)
                else:
                    path.unlink(missing_ok=True)

    def read_cached_range(self, sha256: str, start: int, nbytes: int) -> bytes:
        """Read bytes that :meth:`cache_range` may have stored.

        A range that was never stored comes back as zeros or cut short, so the caller must check the result.
        """
        try:
            with (self.folder / (sha256 + _RANGES_SUFFIX)).open("rb", buffering=0) as copy:
                os.utime(copy.fileno())
                return os.pread(copy.fileno(), nbytes, start)
        except OSError:
            return b""

    def cache_range(self, sha256: str, size: int, start: int, data: bytes) -> None:
        """Store ``data`` at offset ``start`` in the sparse copy of a remote file, if there is room.

        The first range of a file needs room for the whole file, so other copies may be evicted.

        Args:
            size: The size of the whole remote file, in bytes.

        Raises:
            OSError: If the sparse copy cannot be written.
        """
        descriptor = os.open(self.folder / (sha256 + _RANGES_SUFFIX), os.O_RDWR | os.O_CREAT, 0o644)
        try:
            # A sparse copy gets its full size only once there is room for it. The first result of `_make_room` is the
            # number of bytes by which the cache would exceed its limit.
            if os.fstat(descriptor).st_size != size:
                with self._lock_folder():
                    if self._make_room(descriptor, size)[0] > 0:
                        return
                    os.ftruncate(descriptor, size)
            if len(data) <= self._get_usable_disk_bytes():
                os.pwrite(descriptor, data, start)
        finally:
            os.close(descriptor)

    def _get_usable_disk_bytes(self) -> int:
        """Return the free disk space minus the reserve for other programs. The result may be negative."""
        disk = shutil.disk_usage(self.folder)
        return disk.free - min(disk.total // 10, _MIN_FREE_BYTES)

    def _open_copy(self, sha256: str) -> int | None:
        """Open a complete copy under a shared lock and mark it as recently used. Return None if there is no such copy."""
        try:
            descriptor = os.open(self.folder / sha256, os.O_RDONLY)
        except FileNotFoundError:
            return None
        locks.lock(descriptor, shared=True)
        if not os.fstat(descriptor).st_nlink:  # It was evicted before the lock was taken.
            os.close(descriptor)
            return None
        os.utime(descriptor)
        return descriptor

    def _download_and_open(self, url: str, sha256: str, verify_digest: bool) -> int | None:
        """Download ``url`` into the cache and return a descriptor of the copy.

        Return None if another call was already downloading it, whether that download succeeded or not.
        """
        part_path = self.folder / (sha256 + _PART_SUFFIX)
        descriptor = os.open(part_path, os.O_RDWR | os.O_CREAT, 0o644)
        try:
            # Poll instead of blocking on the lock. A finished download is renamed, so a blocking call would also wait
            # for everybody who then reads the copy.
            while not self._try_lock(descriptor):
                if not _is_same_file(descriptor, part_path):
                    return None
                time.sleep(_POLL_INTERVAL_S)
            if not _is_same_file(descriptor, part_path):  # The previous lock holder renamed or removed it.
                return None
            if (self.folder / sha256).exists():  # A download finished just before this call began.
                part_path.unlink()
                return None
            try:
                self._download(url, sha256 if verify_digest else None, descriptor)
            except BaseException:
                part_path.unlink(missing_ok=True)
                raise
            part_path.replace(self.folder / sha256)
            locks.lock(descriptor, shared=True)  # Prevent eviction until this call has opened the copy.
            return self._open_copy(sha256)
        finally:
            os.close(descriptor)

    def _try_lock(self, descriptor: int) -> bool:
        """Try to take an exclusive lock without blocking. Raise :class:`UserError` if the file system has no locks."""
        try:
            return locks.try_lock(descriptor)
        except OSError as error:
            raise UserError(
                f"the cache {self.folder} needs file locks ({error.strerror}); put data.cache or TMPDIR on a local disk"
            ) from None

    def _download(self, url: str, sha256: str | None, descriptor: int) -> None:
        """Download ``url`` into an open file, and try once more if its digest is wrong.

        Args:
            sha256: The expected digest, or None to accept any content.

        Raises:
            FetchError: If the file is missing, or its digest is wrong both times.
            UserError: If the disk of the cache is full.
        """
        for attempt in range(1, _MAX_ATTEMPTS + 1):
            try:
                actual_sha256 = transfers.current().run(f"reading {url}", lambda: self._stream_to_file(url, descriptor))
            except FileNotFoundError:
                raise FetchError(f"{url}: missing") from None
            except OSError as error:
                if error.errno in _DISK_FULL_ERRNOS:
                    raise UserError(
                        f"the cache {self.folder} has no space for {url}: {error.strerror}; free some space, or put the "
                        "cache on a larger disk"
                    ) from error
                raise type(error)(error.errno, f"cannot read {scrubbed(url)}: {error.strerror or error}") from error
            if sha256 in (None, actual_sha256):
                return
            reason = "is not the file that the dataset lists (its sha256 differs)"
            logger.warning("%s: %s (attempt %d of %d)", url, reason, attempt, _MAX_ATTEMPTS)
        raise FetchError(f"{url}: {reason}")

    def _stream_to_file(self, url: str, descriptor: int) -> str:
        """Reserve room for ``url``, copy it into an open file, and return the sha256 of the received bytes."""
        system, path = file_system(url)
        digest = hashlib.sha256()
        with (
            system.open(path, "rb", block_size=_CHUNK_BYTES, **transfers.plain(system)) as stream,
            open(descriptor, "wb", closefd=False) as copy,
        ):
            nbytes = getattr(stream, "size", None)
            self._reserve_space(descriptor, nbytes or 0)  # A web server may not report the size.
            copy.seek(0)
            while chunk := stream.read(_CHUNK_BYTES):
                digest.update(chunk)
                copy.write(chunk)
            copy.truncate()
            copy.flush()
            os.fsync(descriptor)
        received_bytes = os.fstat(descriptor).st_size
        if nbytes is not None and received_bytes != nbytes:
            raise ConnectionError(f"the download stopped after {received_bytes} of {nbytes} bytes")
        return digest.hexdigest()

    def _reserve_space(self, descriptor: int, nbytes: int) -> None:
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
                # Another download always ends, so wait for it without a deadline. Downloads cannot wait for each other,
                # because a waiting one has size 0 and does not count as busy.
                should_wait = _PART_SUFFIX in busy_suffixes or (busy_suffixes and time.monotonic() < deadline)
                if excess_bytes <= 0 or not should_wait:
                    try:
                        allocate(descriptor, nbytes)
                        break
                    except OSError as error:
                        os.ftruncate(descriptor, 0)
                        if error.errno not in _DISK_FULL_ERRNOS or not should_wait:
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

    def _make_room(self, descriptor: int, nbytes: int) -> tuple[int, set[str]]:
        """Evict copies, least recently opened first, until ``nbytes`` fit or only locked files are left.

        Args:
            descriptor: The file that needs the room. It is not evicted.

        Returns:
            The number of bytes by which the cache would still exceed its limit (0 or less if it would not), and the
            suffixes of the non-empty files that were locked: ``.part`` for a download, and ``""`` for a copy that is
            being read.
        """
        # A small file needs no scan while it fits into the budget that the last scan has left (see
        # `_UNCOUNTED_FRACTION`).
        if 0 < nbytes <= min(self._uncounted_budget_bytes, self._get_usable_disk_bytes()):
            self._uncounted_budget_bytes -= nbytes
            return 0, set()

        # Scan the folder. Files are keyed by inode, because one that is being renamed may be listed under both names.
        target_status = os.fstat(descriptor)
        files_by_inode = {}

        # Record each file's time of last use, size, path and allocated bytes; the time comes first, for sorting. A
        # `.part` file that has vanished is looked for under its finished name.
        for path in filter(_is_cache_file, self.folder.iterdir()):
            for candidate_path in (path, path.with_name(path.name.removesuffix(_PART_SUFFIX))):
                with contextlib.suppress(FileNotFoundError):  # It was renamed or removed after the listing.
                    status = candidate_path.stat()
                    files_by_inode[status.st_ino] = (
                        status.st_mtime_ns,
                        status.st_size,
                        candidate_path,
                        status.st_blocks * 512,
                    )
                    break
        files_by_inode.pop(target_status.st_ino, None)
        files = [*files_by_inode.values()]

        # Evict the oldest files until both the size limit and the disk's reserve are respected.
        excess_bytes = sum(size for _, size, _, _ in files) + nbytes - self.max_bytes
        disk_shortfall_bytes = nbytes - target_status.st_size - self._get_usable_disk_bytes()
        busy_suffixes = set()

        # A sparse copy counts towards the limit in full, but deleting it frees only its allocated blocks on the disk.
        for _, size, path, allocated_bytes in sorted(files):
            if max(excess_bytes, disk_shortfall_bytes) <= 0:
                break
            if _try_evict(path):
                excess_bytes -= size
                disk_shortfall_bytes -= allocated_bytes if path.suffix == _RANGES_SUFFIX else size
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

    def __getstate__(self) -> dict[str, object]:
        return {"folder": self.folder, "max_bytes": self.max_bytes, "_warned": False}


def shared_cache(folder: str | None = None, max_mib: int = CACHE_MIB) -> ShardCache:
    """Return the cache in ``folder``, or by default the one for this user and machine.

    Raises:
        UserError: If the folder cannot be created.
    """
    try:
        return ShardCache(Path(folder) if folder else temporary_folder() / "shards", max_mib << 20)
    except OSError as error:
        raise UserError(
            f"cannot create a cache folder for remote files ({error}); set TMPDIR to a writable folder"
        ) from None


def _is_cache_file(path: Path) -> bool:
    """Return whether ``path`` is named like a file of the cache. Any other file in the folder is left alone."""
    return _CACHE_FILE_PATTERN.fullmatch(path.name) is not None


def _try_evict(path: Path) -> bool:
    """Delete ``path`` and return True, or return False if it is locked.

    A ``.part`` file without a lock was left by a process that died, so it is deleted too.
    """
    try:
        descriptor = os.open(path, os.O_RDONLY)
    except FileNotFoundError:
        return True
    try:
        if not locks.try_lock(descriptor):
            return False
        if _is_same_file(descriptor, path):
            path.unlink(missing_ok=True)
        return True
    finally:
        os.close(descriptor)


def _is_same_file(descriptor: int, path: Path) -> bool:
    """Return whether ``descriptor`` still refers to the file at ``path``."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError:
        return False
