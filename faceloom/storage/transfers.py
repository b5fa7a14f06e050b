"""Transfer files to and from remote storage, and retry if the storage fails. An upload is complete or has no effect.

A library may retry single requests itself, for a few seconds and without a message (s3fs tries five times). A transfer
that still fails is repeated here from its beginning, in the same way for every storage, as often as
:class:`StorageConfig` says.

A run also waits out the outages of an object store; see :mod:`faceloom.storage.runs`. It waits only for a storage that
has worked before, or that throttles a worker.
"""

import atexit
import errno
import os
import random
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, partial
from logging import getLogger
from pathlib import Path
from time import monotonic
from typing import Any, Protocol, cast

from pydantic import Field

from faceloom.config import Section
from faceloom.host import files
from faceloom.storage.scratch import Scratch
from faceloom.storage.storage_errors import (
    is_of_storage,
    is_refused,
    is_transient,
    iter_error_chain,
    reason,
    remedy,
    scrubbed,
)

logger = getLogger(__name__)


_FIRST_WAIT_S = 1.0
"""The limit of the wait before the first retry. It doubles with each further retry."""
_MAX_WAIT_S = 60.0
_OUTAGE_TRIES = 4
"""After this many tries during an outage, the run takes over the waiting. More would use up a video's deadline."""
_OUTAGE_S = 30.0
"""The run also takes over the waiting for an outage once a transfer has taken this many seconds."""


class StorageConfig(Section):
    """Remote storage: manifest, sources and output behind URLs. Credentials come from the environment."""

    tries: int = Field(8, ge=1)
    """Maximum number of attempts per transfer if the storage is busy or the connection breaks. The delay between
    attempts grows from 1 to 60 s."""
    wait_s: float = Field(21_600.0, ge=0, exclude_if=lambda wait_s: wait_s == 21_600.0)
    """How many seconds a run waits if a storage that was working has an outage, or if its credentials expire."""
    scratch: str | None = None
    """Folder on each node's own disk for local copies of remote files. The default is the system's temporary folder
    (``TMPDIR``)."""
    source_mib: int = Field(4096, ge=1)
    """Maximum size, in MiB, of a remote video. Each worker downloads one video at a time to the scratch folder."""
    kept_mib: int = Field(102_400, ge=0)
    """Size, in MiB, of each node's cache of remote videos in the scratch folder, which the same build's export reuses.
    A tenth of the disk, and at least 20 GiB, is always left free."""


class Attempts:
    """Retries transfers according to a configuration, and owns the temporary folder for local copies.

    Attributes:
        retries: How many times a transfer was repeated after a back-off.
    """

    def __init__(self, config: StorageConfig) -> None:
        self.config = config
        self.retries = 0
        self._scratch: Scratch | None = None

    def run[T](self, what: str, transfer: Callable[[], T]) -> T:
        """Return the result of ``transfer``, repeating it from its beginning after an :func:`is_transient` error.

        The last error is raised when no tries are left. Other errors are raised at once, unless an outage or a change
        of credentials may explain them. An error of a storage library becomes an ``OSError`` that says what to do.

        Args:
            what: Names the transfer in the log, as in "reading PATH".
        """
        try:
            return self.retry(what, transfer)
        except Exception as error:
            raise _as_os_error(error) from error

    def retry[T](self, description: str, transfer: Callable[[], T], *, only_in_run: bool = False) -> T:
        """Call ``transfer`` until it succeeds or its tries are used up, and then raise its last error unchanged.

        Failures during an outage that the run waits for do not count towards the limit.

        Args:
            description: Names the transfer in the log.
            only_in_run: Retry transient errors only if this process is in a run that can wait for the storage.
        """
        num_failures = 0
        num_outage_failures = 0
        back_off_deadline = monotonic() + _OUTAGE_S
        paused_request: _Request | None = None
        token = is_in_retry_loop.set(True)
        try:
            while True:
                try:
                    return transfer()
                except Exception as error:
                    # Only object stores attach the failed request. Without one, there is no waiting for an outage.
                    request = _find_request(error)

                    # The checksum of an upload was rejected by a bucket that has accepted no upload from this process
                    # yet.
                    if request and request.is_checksum_unsupported(error):
                        # Try twice, because one upload may have been damaged on its way.
                        if (num_failures := num_failures + 1) > 1:
                            raise
                        continue

                    # In an outage, back off a few times. Then the driver waits for it to end, and a worker raises.
                    can_wait = request is not None and request.can_wait()
                    if request and can_wait and request.is_outage(error):
                        num_outage_failures += 1
                        if (
                            num_outage_failures < (max_tries := min(self.config.tries, _OUTAGE_TRIES))
                            and monotonic() < back_off_deadline
                        ):
                            self._back_off(description, error, num_outage_failures, max_tries)
                        else:
                            (paused_request := request).pause(description, error)
                        continue

                    # Any other failure counts towards the limit of tries.
                    num_failures += 1
                    max_tries = self.config.tries if is_transient(error) and (can_wait or not only_in_run) else 1
                    if can_wait or (request and request.has_new_credentials()):
                        max_tries = max(max_tries, 2)  # An outage may have ended just after this try.
                    if num_failures >= max_tries:
                        raise
                    if is_transient(error):
                        self._back_off(description, error, num_failures, max_tries)
        finally:
            is_in_retry_loop.reset(token)
            if paused_request:
                paused_request.end_pause()

    def _back_off(self, description: str, error: Exception, num_failures: int, max_tries: int) -> None:
        """Log a failed try, and sleep for a random time that grows exponentially with the number of failures."""
        self.retries += 1
        wait_s = min(_FIRST_WAIT_S * 2 ** (num_failures - 1), _MAX_WAIT_S) * random.uniform(0.5, 1)  # noqa: S311
        logger.warning(
            "%s: %s; attempt %d of %d in %.1f s", description, reason(error), num_failures + 1, max_tries, wait_s
        )
        time.sleep(wait_s)

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Use this object for all transfers in the block."""
        token = _current.set(self)
        try:
            yield
        finally:
            _current.reset(token)

    @property
    def scratch(self) -> Scratch:
        """The temporary folder for local copies. It is created on first use and removed by :meth:`close`."""
        if self._scratch is None:
            self._scratch = Scratch(self.config.scratch)
        return self._scratch

    def close(self) -> None:
        """Remove the scratch folder."""
        if self._scratch is not None:
            self._scratch.close()
            self._scratch = None


_DEFAULT = Attempts(StorageConfig())
atexit.register(_DEFAULT.close)
_current: ContextVar[Attempts] = ContextVar("attempts", default=_DEFAULT)
is_in_retry_loop: ContextVar[bool] = ContextVar("is_repeated", default=False)
"""Whether an enclosing call is responsible for retries, so that single requests are made only once."""


def current() -> Attempts:
    """Return the :class:`Attempts` of the innermost :func:`attempts` block, or one with the default settings."""
    return _current.get()


@contextmanager
def attempts(config: StorageConfig) -> Iterator[Attempts]:
    """Retry the transfers in the block according to ``config``, and remove their temporary folder afterwards."""
    block_attempts = Attempts(config)
    try:
        with block_attempts.in_use():
            yield block_attempts
    finally:
        block_attempts.close()


def read_bytes(path: Path, start: int | None = None, stop: int | None = None) -> bytes:
    """Return the content of a remote file, or the bytes from ``start`` to ``stop``. A range is truncated at the file's
    end.
    """
    if member := _as_member(path):
        return member.read_bytes(start, stop)
    system, key = split_remote_path(path)
    # Use one connection, because with more, s3fs first asks for the size.
    read_options = {"max_concurrency": 1} if "s3" in system.protocol else plain(system)

    def read(start: int | None, stop: int | None) -> bytes:
        return bytes(
            current().run(f"reading {path}", lambda: system.cat_file(key, start=start, end=stop, **read_options))
        )

    if (data := _try_range(system, partial(read, start, stop), start, stop)) is not None:
        return data
    _warn_of_whole_files(str(path.parent))
    return read(None, None)[start:stop]


def has_ranges(system: Any, key: str) -> bool:
    """Return whether a file of an fsspec file system can be read in parts, without downloading it to find out.

    Only web servers are asked, because every other storage supports range requests.
    """

    def read_second_byte() -> bytes:
        with system.open(key, "rb", cache_type="none", **plain(system)) as file:
            file.seek(1)
            return bytes(file.read(1))

    read = partial(current().run, f"reading {key}", read_second_byte)
    return not _is_web(system) or _try_range(system, read, 1, 2) is not None


def _try_range(system: Any, read: Callable[[], bytes], start: int | None, stop: int | None) -> bytes | None:
    """Return the result of a request for a byte range, or None if a web server has answered with the whole file."""
    # fsspec then raises, or in older versions returns the file.
    try:
        data = read()
    except ValueError:
        if not start or not _is_web(system):
            raise
        return None
    return data if start is None or stop is None or len(data) <= stop - start else None


def listing(folder: Path) -> list[dict[str, Any]]:
    """Return fsspec's description of each entry in a remote folder, which has at least ``name``, ``size`` and ``type``."""
    if member := _as_member(folder):
        return member.list_entries()
    system, key = split_remote_path(folder)
    return list(current().run(f"listing {folder}", lambda: system.ls(key, detail=True)))


def walk_remote_files(folder: Path) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the key and fsspec's description of each file at any depth below a remote folder."""
    if member := _as_member(folder):
        yield from ((entry["name"], entry) for entry in member.walk_files())
        return
    system, key = split_remote_path(folder)
    yield from system.find(key, detail=True).items()


@cache
def _warn_of_whole_files(folder: str) -> None:
    """Warn, once per folder, that its server ignores range requests."""
    logger.warning(
        "%s: the server ignores range requests and sends the whole file each time, which is slow; copy the folder, "
        "or use a server that supports them, such as nginx",
        scrubbed(folder),
    )


def write_bytes(path: Path, data: bytes) -> None:
    """Create or replace a remote file atomically.

    This takes one request. On S3, files of 100 MiB or more are sent in parts, which appear only once all have arrived.
    """
    system, key = split_remote_path(path)
    current().run(f"writing {path}", lambda: system.pipe_file(key, data))


def upload(local: Path, path: Path) -> None:
    """Create or replace the remote file ``path`` atomically with the content of the file ``local``."""
    system, key = split_remote_path(path)
    current().run(f"writing {path}", lambda: system.put_file(str(local), key))


def download(path: Path, local: Path, max_bytes: int | None = None) -> None:
    """Copy a remote file to ``local``, which is complete when this returns.

    Raises:
        TooLarge: As soon as the file is known to have more than ``max_bytes``.
        OSError: If the storage fails.
    """
    if member := _as_member(path):
        member.download(local, max_bytes)
        return
    from faceloom.storage.size_limit import SizeLimitCallback  # Imported late, because local paths do not need fsspec.

    system, key = split_remote_path(path)

    # These options are non-empty exactly for web servers.
    read_options = plain(system)

    def transfer() -> None:
        size_limit = SizeLimitCallback(max_bytes)
        system.get_file(key, str(local), callback=size_limit, **read_options)
        # Skip the size check for web servers. Some send a compressed file although asked not to, so that the sizes
        # differ, and aiohttp already checks that the download is complete.
        if not read_options and size_limit.size is not None and local.stat().st_size != size_limit.size:
            raise ConnectionError(
                f"the download of {path} stopped after {local.stat().st_size} of {size_limit.size} bytes"
            )

    current().run(f"reading {path}", transfer)


def plain(system: Any) -> dict[str, Any]:
    """Return the read options that ask a web server not to compress files. They are empty for other file systems."""
    return {"headers": {"Accept-Encoding": "identity"}} if _is_web(system) else {}


def _is_web(system: Any) -> bool:
    """Return whether an fsspec file system is that of web servers, which lists both ``http`` and ``https``."""
    return "https" in system.protocol


def _as_os_error(error: Exception) -> Exception:
    """Convert a storage error to an ``OSError`` with an ``errno``, and with advice unless the file is missing.

    Errors that do not come from the storage are returned unchanged.
    """
    if is_refused(error):
        return PermissionError(errno.EACCES, f"{reason(error)}; {remedy(error)}")
    if isinstance(error, FileNotFoundError):
        return FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
    is_unexplained = type(error) is OSError and not error.strerror
    if is_unexplained or is_of_storage(error) or is_transient(error):
        return OSError(files.REMOTE_ERRNO, f"{reason(error)}; {remedy(error)}")
    return error


class _Request(Protocol):
    """What the retry loop needs from a failed request. :class:`faceloom.storage.guard.StorageRequest` implements it."""

    def can_wait(self) -> bool: ...
    def is_checksum_unsupported(self, error: Exception) -> bool: ...
    def is_outage(self, error: Exception) -> bool: ...
    def has_new_credentials(self) -> bool: ...
    def pause(self, description: str, error: Exception) -> None: ...
    def end_pause(self) -> None: ...


def _find_request(error: BaseException) -> _Request | None:
    """Return the object-store request that raised ``error``, or None.

    :mod:`faceloom.storage.guard` attaches the request only to errors that may pass: transient ones and refusals.
    """
    return next(filter(None, (getattr(cause, "_failed_request", None) for cause in iter_error_chain(error))), None)


class _ArchivePath(Protocol):
    """The methods of a path inside an archive. :class:`faceloom.storage.archives.paths.MemberPath` implements them."""

    def read_bytes(self, start: int | None, stop: int | None) -> bytes: ...
    def download(self, local: Path, max_bytes: int | None) -> None: ...
    def walk_files(self) -> Iterator[dict[str, Any]]: ...
    def list_entries(self) -> list[dict[str, Any]]: ...


def _as_member(path: Path) -> _ArchivePath | None:
    """Return ``path`` if it lies in an archive, and otherwise None.

    Such a path needs no retry loop here. It reads a remote archive through this module, so each of its reads is retried.
    """
    return cast(_ArchivePath, path) if hasattr(path, "archive") else None


def split_remote_path(path: Path) -> tuple[Any, str]:
    """Return the fsspec file system of a remote path, and the path's key in it."""
    remote_path: Any = path
    return remote_path.fs, remote_path.path
