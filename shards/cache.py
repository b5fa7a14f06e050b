"""A bounded folder of copies of remote files, shared by the processes of a node.

A copy is named after the sha256 that it must have, so a file that has changed at its origin is never mistaken for the
wanted one. The files themselves carry the locks (``flock``, which the kernel releases with the process). A download in
progress is ``<sha256>.part`` under an exclusive lock. Readers hold a shared lock on a copy, which keeps it from being
evicted. A lock on the folder lets one download at a time look for room. Nothing has to be cleaned up after a crash, and
nothing is in shared memory.

``<sha256>.ranges`` is a sparse file with the ranges that this node has fetched. It counts with its full size. It needs no
lock and no list of its ranges, because readers check every member against its checksum.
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
from faceloom.host import _files, _locks
from faceloom.host._system import refuse_windows
from faceloom.host.user_folders import temporary_folder
from faceloom.shards.index import DamageError
from faceloom.storage import transfers
from faceloom.storage._whole_files import make_folder
from faceloom.storage.location import file_system
from faceloom.storage.storage_errors import scrubbed

logger = logging.getLogger(__name__)

_CHUNK = 8 << 20
_ATTEMPTS = 2
_COPY = re.compile(r"[0-9a-f]{64}(\.part|\.ranges)?")
_PART = ".part"
_RANGES = ".ranges"
_NO_ROOM = (errno.ENOSPC, errno.EDQUOT)
_MIN_FREE_BYTES = 10 << 30
"""So much of the disk stays free for others (of a small disk, a tenth), as far as evicting copies can achieve that."""
_UNCOUNTED_SHARE, _MOST_UNCOUNTED = 1 / 64, 16 << 20
"""A process fills so much of the free room before it counts the files again. There may be an index for each of 10⁵ tars."""
_LOOK_S = 0.05
_PATIENCE_S = 10.0
"""How long to wait for room that only readers take. They have a copy open for milliseconds."""

CACHE_MIB = 100 * 1024
"""How large the cache of a user and machine may grow by default."""


class FetchError(DamageError):
    """A file is missing at its origin, or is not the one that the dataset lists there."""


class ShardCache:
    """Copies of remote files in ``folder``, which is created. They take up to ``max_bytes``, unless more are in use.

    The least recently opened copies make room for new ones, also when the disk is nearly full. A copy that any process has
    open is not evicted. A download for which there is no room waits for those that are under way. Only if copies that stay
    open exceed the limit, or a single file does, the cache grows beyond it and warns once. Several processes and threads may
    use a folder at the same time; it should be on a local disk. Pickling keeps only the settings.
    """

    _uncounted = 0
    """The bytes that this process may still add without counting."""

    def __init__(self, folder: Path | str, max_bytes: int) -> None:
        refuse_windows("the cache for remote datasets")
        self.folder = Path(folder).absolute()
        self.max_bytes = max_bytes
        self._warned = False
        make_folder(self.folder)

    def open(self, url: str, sha256: str, *, checked: bool = True) -> int:
        """Open a copy of ``url``, fetched if it is missing. Returns a read-only descriptor, which the caller must close.

        While it is open, the copy is not evicted. If it is not ``checked``, any 64 hexadecimal digits that identify this
        version of the file will do for ``sha256``. A download is repeated as :mod:`faceloom.storage.transfers` says. Raises
        :class:`FetchError` that names ``url`` if it is missing or, twice, does not have this digest, ``OSError`` if the
        storage cannot be reached or refuses the credentials, and :class:`UserError` if the disk of the cache is full.
        """
        descriptor = self._open_copy(sha256)
        while descriptor is None:
            descriptor = self._fetch(url, sha256, checked)
            if descriptor is None:  # another call has fetched it, or failed to
                descriptor = self._open_copy(sha256)
        return descriptor

    def discard(self, sha256: str) -> None:
        """Remove a damaged copy. Processes that have it open continue to read the damaged one."""
        (self.folder / sha256).unlink(missing_ok=True)

    def _erase(self, digests: Collection[str]) -> None:
        """Remove all that is kept of the files with these ``digests``. A download that is under way is left to its owner."""
        with contextlib.suppress(FileNotFoundError):
            for path in [path for path in self.folder.iterdir() if path.stem in digests and _is_ours(path)]:
                if path.suffix == _PART:
                    _evict(path)
                else:
                    path.unlink(missing_ok=True)

    def _read_cached_range(self, sha256: str, start: int, nbytes: int) -> bytes:
        """What :meth:`_cache_range` has written there. Anything else is zeros or missing, so the caller must check it."""
        try:
            with (self.folder / (sha256 + _RANGES)).open("rb", buffering=0) as copy:
                os.utime(copy.fileno())
                return os.pread(copy.fileno(), nbytes, start)
        except OSError:
            return b""

    def _cache_range(self, sha256: str, size: int, start: int, data: bytes) -> None:
        """Keep a range of a file of ``size`` bytes, if there is room. Raises ``OSError``."""
        descriptor = os.open(self.folder / (sha256 + _RANGES), os.O_RDWR | os.O_CREAT, 0o644)
        try:
            if os.fstat(descriptor).st_size != size:
                with self._lock_folder():
                    if self._make_room(descriptor, size)[0] > 0:
                        return
                    os.ftruncate(descriptor, size)
            if len(data) <= self._free_bytes():
                os.pwrite(descriptor, data, start)
        finally:
            os.close(descriptor)

    def _free_bytes(self) -> int:
        """How much of the disk the cache may still take."""
        disk = shutil.disk_usage(self.folder)
        return disk.free - min(disk.total // 10, _MIN_FREE_BYTES)

    def _open_copy(self, sha256: str) -> int | None:
        try:
            descriptor = os.open(self.folder / sha256, os.O_RDONLY)
        except FileNotFoundError:
            return None
        _locks.lock(descriptor, shared=True)
        if not os.fstat(descriptor).st_nlink:  # evicted between the opening and the lock
            os.close(descriptor)
            return None
        os.utime(descriptor)
        return descriptor

    def _fetch(self, url: str, sha256: str, checked: bool) -> int | None:
        """Get ``url`` into the folder and open it. Returns None if another call was faster."""
        part = self.folder / (sha256 + _PART)
        descriptor = os.open(part, os.O_RDWR | os.O_CREAT, 0o644)
        try:
            # Not by waiting for the lock: it is on the same file when that has its final name and is being read.
            while not self._try_lock(descriptor):
                if not _is_file(descriptor, part):
                    return None
                time.sleep(_LOOK_S)
            if not _is_file(descriptor, part):  # renamed or removed by the previous holder of the lock
                return None
            if (self.folder / sha256).exists():  # renamed just before this call created the file again
                part.unlink()
                return None
            try:
                self._download(url, sha256 if checked else None, descriptor)
            except BaseException:
                part.unlink(missing_ok=True)
                raise
            part.replace(self.folder / sha256)
            _locks.lock(descriptor, shared=True)  # so that nobody evicts it before this call has it open
            return self._open_copy(sha256)
        finally:
            os.close(descriptor)

    def _try_lock(self, descriptor: int) -> bool:
        try:
            return _locks.try_lock(descriptor)
        except OSError as error:
            raise UserError(
                f"the cache {self.folder} needs file locks ({error.strerror}); put data.cache or TMPDIR on a local disk"
            ) from None

    def _download(self, url: str, sha256: str | None, descriptor: int) -> None:
        """Download ``url`` into the file of ``descriptor``, once more if its digest is not ``sha256``."""
        for attempt in range(1, _ATTEMPTS + 1):
            try:
                found = transfers.current().run(f"reading {url}", lambda: self._copy(url, descriptor))
            except FileNotFoundError:
                raise FetchError(f"{url}: missing") from None
            except OSError as error:
                if error.errno in _NO_ROOM:
                    raise UserError(
                        f"the cache {self.folder} has no room for {url}: {error.strerror}; free some space, or put the "
                        "cache on a larger disk"
                    ) from error
                raise type(error)(error.errno, f"cannot read {scrubbed(url)}: {error.strerror or error}") from error
            if sha256 in (None, found):
                return
            reason = "is not the file that the dataset lists (its sha256 differs)"
            logger.warning("%s: %s (attempt %d of %d)", url, reason, attempt, _ATTEMPTS)
        raise FetchError(f"{url}: {reason}")

    def _copy(self, url: str, descriptor: int) -> str:
        """Copy ``url`` into the file of ``descriptor``; returns the sha256 of the received bytes."""
        system, path = file_system(url)
        digest = hashlib.sha256()
        with (
            system.open(path, "rb", block_size=_CHUNK, **transfers.plain(system)) as stream,
            open(descriptor, "wb", closefd=False) as copy,
        ):
            nbytes = getattr(stream, "size", None)
            self._reserve(descriptor, nbytes or 0)  # a web server may not tell the size
            copy.seek(0)
            while chunk := stream.read(_CHUNK):
                digest.update(chunk)
                copy.write(chunk)
            copy.truncate()
            copy.flush()
            os.fsync(descriptor)
        got = os.fstat(descriptor).st_size
        if nbytes is not None and got != nbytes:
            raise ConnectionError(f"it broke off after {got} of {nbytes} bytes")
        return digest.hexdigest()

    def _reserve(self, descriptor: int, nbytes: int) -> None:
        """Give the file of ``descriptor`` its size, as soon as there is room for it."""
        if 0 < nbytes == os.fstat(descriptor).st_size:  # reserved by an earlier try
            return
        patient_until = time.monotonic() + _PATIENCE_S
        while True:
            with self._lock_folder():
                excess, in_use = self._make_room(descriptor, nbytes)
                # A download ends by itself, so others wait for it. Those that wait have no size yet.
                patient = _PART in in_use or (in_use and time.monotonic() < patient_until)
                if excess <= 0 or not patient:
                    try:
                        _files.allocate(descriptor, nbytes)
                        break
                    except OSError as error:
                        os.ftruncate(descriptor, 0)
                        if error.errno not in _NO_ROOM or not patient:
                            raise
            time.sleep(_LOOK_S)
        if excess > 0 and not self._warned:
            self._warned = True
            logger.warning(
                "%s: the files in use exceed the cache's limit of %d MiB by %d MiB; raise the limit",
                self.folder,
                self.max_bytes >> 20,
                -(-excess >> 20),
            )

    def _make_room(self, descriptor: int, nbytes: int) -> tuple[int, set[str]]:
        """Evict copies, the least recently opened first, until ``nbytes`` fit or only files in use are left.

        ``descriptor`` is the file that needs them. Returns how many bytes it still exceeds the limit by, and the suffixes of
        files in use: that of a download, or none of a copy that is being read.
        """
        if 0 < nbytes <= min(self._uncounted, self._free_bytes()):
            self._uncounted -= nbytes
            return 0, set()
        own = os.fstat(descriptor)
        found = {}  # by inode, because a file that is being renamed may be listed under both names
        for path in filter(_is_ours, self.folder.iterdir()):
            for place in (path, path.with_name(path.name.removesuffix(_PART))):
                with contextlib.suppress(FileNotFoundError):  # renamed since it was listed, or removed
                    status = place.stat()
                    found[status.st_ino] = (status.st_mtime_ns, status.st_size, place, status.st_blocks * 512)
                    break
        found.pop(own.st_ino, None)
        files = [*found.values()]
        excess = sum(size for _, size, _, _ in files) + nbytes - self.max_bytes
        lacking = nbytes - own.st_size - self._free_bytes()
        in_use = set()
        for _, size, path, on_disk in sorted(files):
            if max(excess, lacking) <= 0:
                break
            if _evict(path):
                excess -= size
                lacking -= on_disk if path.suffix == _RANGES else size
            elif size:
                in_use.add(path.suffix)
        self._uncounted = min(int(-excess * _UNCOUNTED_SHARE), _MOST_UNCOUNTED)
        return excess, in_use

    @contextmanager
    def _lock_folder(self) -> Iterator[None]:
        """Keep all others that use the folder from reserving room."""
        descriptor = os.open(self.folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            # Some network file systems lock no folders. The limit is then less exact.
            with contextlib.suppress(OSError):
                _locks.lock(descriptor)
            yield
        finally:
            os.close(descriptor)

    def __getstate__(self) -> dict[str, object]:
        return {"folder": self.folder, "max_bytes": self.max_bytes, "_warned": False}


def shared_cache(folder: str | None = None, max_mib: int = CACHE_MIB) -> ShardCache:
    """The cache in ``folder``, or in the default one of this user and machine. Raises :class:`UserError`."""
    try:
        return ShardCache(Path(folder) if folder else temporary_folder() / "shards", max_mib << 20)
    except OSError as error:
        raise UserError(f"cannot create a folder for copies of remote files ({error}); set TMPDIR to another") from None


def _is_ours(path: Path) -> bool:
    """Whether the cache itself created a file. Any other file in the folder is left alone."""
    return _COPY.fullmatch(path.name) is not None


def _evict(path: Path) -> bool:
    """Remove ``path`` unless it is locked. A ``.part`` file without a lock was left by a process that died."""
    try:
        descriptor = os.open(path, os.O_RDONLY)
    except FileNotFoundError:
        return True
    try:
        if not _locks.try_lock(descriptor):
            return False
        if _is_file(descriptor, path):
            path.unlink(missing_ok=True)
        return True
    finally:
        os.close(descriptor)


def _is_file(descriptor: int, path: Path) -> bool:
    """Whether ``descriptor`` is still the file called ``path``."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError:
        return False
