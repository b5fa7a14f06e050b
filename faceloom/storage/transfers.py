"""Transfers to and from remote storage. They are complete or have no effect, and are repeated if the storage failed.

A library may retry single requests itself, for a few seconds and without a message (s3fs tries five times). A transfer that
still fails is repeated here from its beginning, in the same way for every storage, as often as :class:`StorageConfig` says.
A run also waits out the outages of an object store: see :mod:`faceloom.storage._runs`.
"""

import atexit
import errno
import os
import random
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache
from logging import getLogger
from pathlib import Path
from time import monotonic
from typing import Any, Protocol, TypeVar, cast

from fsspec.callbacks import Callback  # type: ignore[import-untyped]
from pydantic import Field

from faceloom.config import Section
from faceloom.host import _files
from faceloom.storage.scratch import Scratch
from faceloom.storage.storage_errors import (
    _iter_error_chain,
    is_of_storage,
    is_refused,
    is_transient,
    reason,
    remedy,
    scrubbed,
)

logger = getLogger("faceloom.transfers")

T = TypeVar("T")

_FIRST_WAIT_S = 1.0
_LONGEST_WAIT_S = 60.0
_OUTAGE_TRIES, _OUTAGE_S = 4, 30.0
"""After so many tries or seconds, an outage is waited for. More would use up a clip's deadline."""


class StorageConfig(Section):
    """Remote storage: manifest, sources and output behind URLs. Credentials come from the environment."""

    tries: int = Field(8, ge=1)
    """How often a transfer is tried if the storage is busy or the connection breaks. The waits grow from 1 to 60 s."""
    wait_s: float = Field(21_600.0, ge=0, exclude_if=lambda wait_s: wait_s == 21_600.0)
    """Seconds for which a run waits if a storage that has worked fails as a whole, or its credentials expire."""
    scratch: str | None = None
    """Folder for copies of remote files, on a disk of the node. By default the system's (``TMPDIR``)."""
    source_mib: int = Field(4096, ge=1)
    """Size in MiB of the largest remote source that is copied to the scratch folder. Each worker has one at a time."""
    kept_mib: int = Field(102_400, ge=0)
    """MiB of remote sources that each node keeps in the scratch folder for the export of the same build. A tenth of the disk
    stays free, and 20 GiB at least."""


class Attempts:
    """Repeats transfers as the configuration says. ``retries`` counts the repetitions."""

    def __init__(self, config: StorageConfig) -> None:
        self.config = config
        self.retries = 0
        self._scratch: Scratch | None = None

    def run(self, what: str, transfer: Callable[[], T]) -> T:
        """Return the result of ``transfer``. After an :func:`is_transient` error, it is repeated from its beginning.

        Raises the last error when no tries are left, and any other error at once. An error of a storage library becomes an
        ``OSError`` that says what to do; all others are raised unchanged. ``what`` names the transfer in the log.
        """
        try:
            return self._retry(what, transfer)
        except Exception as error:
            raise _as_os_error(error) from error

    def _retry(self, what: str, transfer: Callable[[], T], *, only_in_run: bool = False) -> T:
        """As :meth:`run`, but errors stay as they are. Tries during an outage do not count against the object."""
        failed = 0
        in_outage = 0
        until = monotonic() + _OUTAGE_S
        paused: _Request | None = None
        token = _is_in_retry_loop.set(True)
        try:
            while True:
                try:
                    return transfer()
                except Exception as error:
                    request = _find_request(error)
                    if request and request.is_checksum_unsupported(error):
                        if (failed := failed + 1) > 1:  # one upload may have been damaged on its way
                            raise
                        continue
                    can_wait = request is not None and request.can_wait()
                    if request and can_wait and request.is_outage(error):
                        in_outage += 1
                        if in_outage < (most := min(self.config.tries, _OUTAGE_TRIES)) and monotonic() < until:
                            self._back_off(what, error, in_outage, most)
                        else:
                            (paused := request).pause(what, error)
                        continue
                    failed += 1
                    most = self.config.tries if is_transient(error) and (can_wait or not only_in_run) else 1
                    if can_wait or (request and request.has_new_credentials()):
                        most = max(most, 2)  # an outage may have ended just after this try
                    if failed >= most:
                        raise
                    if is_transient(error):
                        self._back_off(what, error, failed, most)
        finally:
            _is_in_retry_loop.reset(token)
            if paused:
                paused.end_pause()

    def _back_off(self, what: str, error: Exception, failed: int, most: int) -> None:
        self.retries += 1
        wait_s = min(_FIRST_WAIT_S * 2 ** (failed - 1), _LONGEST_WAIT_S) * random.uniform(0.5, 1)  # noqa: S311
        logger.warning("%s: %s; try %d of %d in %.1f s", what, reason(error), failed + 1, most, wait_s)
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
        """The scratch folder. It is created on first use and removed by :meth:`close`."""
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
_is_in_retry_loop: ContextVar[bool] = ContextVar("is_repeated", default=False)


def current() -> Attempts:
    """Return the object that transfers use here: that of the innermost :func:`attempts`, or one with the defaults."""
    return _current.get()


@contextmanager
def attempts(config: StorageConfig) -> Iterator[Attempts]:
    """Repeat transfers in the block as ``config`` says. Their scratch folder is removed afterwards."""
    made = Attempts(config)
    try:
        with made.in_use():
            yield made
    finally:
        made.close()


class TooLarge(Exception):
    """A file is larger than allowed."""


def read_bytes(path: Path, start: int | None = None, stop: int | None = None) -> bytes:
    """Read a remote file, or its bytes from ``start`` to ``stop``, as far as there are any."""
    if member := _as_member(path):
        return member.read_bytes(start, stop)
    system, key = _split(path)
    # With more than one connection, s3fs first asks for the size.
    more = {"max_concurrency": 1} if "s3" in system.protocol else plain(system)
    data = bytes(current().run(f"reading {path}", lambda: system.cat_file(key, start=start, end=stop, **more)))
    if start is not None and stop is not None and len(data) > stop - start:
        _warn_of_whole_files(str(path.parent))
        return data[start:stop]
    return data


def listing(folder: Path) -> list[dict[str, Any]]:
    """What fsspec says of each entry in a remote folder: ``name``, ``size`` and ``type`` at least."""
    if member := _as_member(folder):
        return member.list_entries()
    system, key = _split(folder)
    return list(current().run(f"listing {folder}", lambda: system.ls(key, detail=True)))


def _walk_remote_files(folder: Path) -> Iterator[tuple[str, dict[str, Any]]]:
    """The key and the entry of each file below a remote folder."""
    if member := _as_member(folder):
        yield from ((each["name"], each) for each in member.walk_files())
        return
    system, key = _split(folder)
    yield from system.find(key, detail=True).items()


@cache
def _warn_of_whole_files(folder: str) -> None:
    logger.warning(
        "%s: the server sends a whole file for each part that is asked for, which is slow; copy the folder, or use a server "
        "that supports ranges, such as nginx",
        scrubbed(folder),
    )


def write_bytes(path: Path, data: bytes) -> None:
    """Create or replace a remote file, in one request or, from 100 MiB on S3, in parts that show only once all are there."""
    system, key = _split(path)
    current().run(f"writing {path}", lambda: system.pipe_file(key, data))


def upload(local: Path, path: Path) -> None:
    """Create or replace a remote file with the bytes of a local one, as :func:`write_bytes` does."""
    system, key = _split(path)
    current().run(f"writing {path}", lambda: system.put_file(str(local), key))


def download(path: Path, local: Path, max_bytes: int | None = None) -> None:
    """Copy a remote file to ``local``, which is complete when this returns.

    Raises :class:`TooLarge` as soon as the file is known to have more than ``max_bytes``, and the errors of the storage.
    """
    if member := _as_member(path):
        member.download(local, max_bytes)
        return
    system, key = _split(path)
    more = plain(system)

    def transfer() -> None:
        watch = _Watch(max_bytes)
        system.get_file(key, str(local), callback=watch, **more)
        # Some servers send a compressed file all the same. Its size is another, and aiohttp checks that it is complete.
        if not more and watch.size is not None and local.stat().st_size != watch.size:
            raise ConnectionError(f"{path} broke off after {local.stat().st_size} of {watch.size} bytes")

    current().run(f"reading {path}", transfer)


def plain(system: Any) -> dict[str, Any]:
    """Options for reading that tell a web server to send files as they are; other storages do so anyway."""
    return {"headers": {"Accept-Encoding": "identity"}} if "https" in system.protocol else {}


class _Watch(Callback):  # type: ignore[misc]
    """Stops a download that is too large, before it begins if the storage reports the size, otherwise on the way."""

    def __init__(self, max_bytes: int | None) -> None:
        super().__init__()
        self._max_bytes = max_bytes

    def set_size(self, size: int | None) -> None:
        super().set_size(size)
        self._check(size or 0)

    def relative_update(self, inc: int = 1) -> None:
        super().relative_update(inc)
        self._check(self.value)

    def _check(self, nbytes: int) -> None:
        if self._max_bytes is not None and nbytes > self._max_bytes:
            raise TooLarge


def _as_os_error(error: Exception) -> Exception:
    if is_refused(error):
        return PermissionError(errno.EACCES, f"{reason(error)}; {remedy(error)}")
    if isinstance(error, FileNotFoundError):
        return FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
    unexplained = type(error) is OSError and not error.strerror
    if unexplained or is_of_storage(error) or is_transient(error):
        return OSError(_files.REMOTE_ERRNO, f"{reason(error)}; {remedy(error)}")
    return error


class _Request(Protocol):
    def can_wait(self) -> bool: ...
    def is_checksum_unsupported(self, error: Exception) -> bool: ...
    def is_outage(self, error: Exception) -> bool: ...
    def has_new_credentials(self) -> bool: ...
    def pause(self, what: str, error: Exception) -> None: ...
    def end_pause(self) -> None: ...


def _find_request(error: BaseException) -> _Request | None:
    """The request to an object store that raised ``error``, if that may pass. See :mod:`faceloom.storage._guard`."""
    return next(filter(None, (getattr(each, "_failed_request", None) for each in _iter_error_chain(error))), None)


class _Member(Protocol):
    def read_bytes(self, start: int | None, stop: int | None) -> bytes: ...
    def download(self, local: Path, max_bytes: int | None) -> None: ...
    def walk_files(self) -> Iterator[dict[str, Any]]: ...
    def list_entries(self) -> list[dict[str, Any]]: ...


def _as_member(path: Path) -> _Member | None:
    """``path`` if it lies in an archive. Its reads of the archive come back here, and are repeated one by one."""
    return cast(_Member, path) if hasattr(path, "archive") else None


def _split(path: Path) -> tuple[Any, str]:
    remote: Any = path
    return remote.fs, remote.path
