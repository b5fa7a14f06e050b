"""Cache remote files in a size-limited local folder that the processes of a node share.

A cached copy is named after the sha256 that it must have, so a file that has changed at its origin is never mistaken
for the wanted one. :mod:`faceloom.storage.node_cache` describes how copies are shared and evicted.

``<sha256>.ranges`` is a sparse file with the byte ranges that this node has fetched. It needs no lock and no list of its
ranges, because readers check every tar member against its checksum.
"""

import hashlib
import logging
import os
import re
from collections.abc import Collection
from pathlib import Path

from faceloom.errors import UserError
from faceloom.host.system import refuse_windows
from faceloom.host.user_folders import temporary_folder
from faceloom.shards.index import DamageError
from faceloom.storage import transfers
from faceloom.storage.disk_space import DISK_FULL_ERRNOS
from faceloom.storage.node_cache import RANGES_SUFFIX, NodeCache
from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.urls import file_system
from faceloom.storage.whole_files import make_folder

logger = logging.getLogger(__name__)

_CHUNK_BYTES = 8 << 20
_MAX_ATTEMPTS = 2
"""How many times a file is downloaded before a wrong sha256 is reported as an error."""

CACHE_MIB = 100 * 1024
"""The default size limit of the cache, for one user on one machine."""


class FetchError(DamageError):
    """A file is missing at its origin, or differs from the one that the dataset lists."""


class ShardCache(NodeCache):
    """A folder of copies of remote files, from which the least recently opened are evicted.

    Copies are evicted when the size limit is reached, and also when the disk is nearly full. A copy that any process
    has open is not evicted. A download for which there is no room waits for those that are under way. The cache grows
    beyond its limit, and warns once, only if copies that stay open exceed the limit or a single file does.

    Several processes and threads may use a folder at the same time. Pickling keeps only the settings.

    Args:
        folder: The cache folder, which is created if necessary. It should be on a local disk.
        max_bytes: The size limit.
    """

    _file_pattern = re.compile(r"[0-9a-f]{64}(\.part|\.ranges)?")

    def __init__(self, folder: Path | str, max_bytes: int) -> None:
        refuse_windows("the cache for remote datasets")
        super().__init__(Path(folder).absolute(), max_bytes)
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

        def write(_: Path, descriptor: int) -> None:
            if not self.has_locks:
                raise UserError(f"the cache {self.folder} needs file locks; put data.cache or TMPDIR on a local disk")
            self._download(url, sha256 if checked else None, descriptor)

        descriptor = self.open_or_write(sha256, write)
        self.mark_used(descriptor)
        return descriptor

    def discard(self, sha256: str) -> None:
        """Remove a damaged copy. Processes that have it open continue to read the damaged one."""
        (self.folder / sha256).unlink(missing_ok=True)

    def erase(self, digests: Collection[str]) -> None:
        """Delete the copies and cached ranges of the files with these digests. A running download is left to its owner."""
        self.erase_files(lambda path: path.stem in digests)

    def read_cached_range(self, sha256: str, start: int, nbytes: int) -> bytes:
        """Read bytes that :meth:`cache_range` may have stored.

        A range that was never stored comes back as zeros or truncated, so the caller must check the result.
        """
        try:
            with (self.folder / (sha256 + RANGES_SUFFIX)).open("rb", buffering=0) as copy:
                self.mark_used(copy.fileno())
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
        descriptor = os.open(self.folder / (sha256 + RANGES_SUFFIX), os.O_RDWR | os.O_CREAT, 0o644)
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
                if error.errno in DISK_FULL_ERRNOS:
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
            self.reserve_space(descriptor, nbytes or 0)  # A web server may not report the size.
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
