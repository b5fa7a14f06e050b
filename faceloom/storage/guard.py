"""Wrap the fsspec file system of an object store, so that requests survive outages and writes respect the run's leases.

The wrapper, or *guard*, covers the methods that Faceloom uses, including those that normally swallow errors, such as
``exists``. When a request fails, it tells an outage from a problem with one object, if necessary by *probing*: reading
one byte of an object. The retry loop itself is in :mod:`faceloom.storage.transfers`.
"""

import math
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any

from faceloom.storage.runs import DriverRun, find_driver, find_run
from faceloom.storage.storage_errors import (
    is_refused,
    is_throttled,
    is_transient,
    lacks_credentials,
    lacks_error_code,
    may_be_outage,
    rejects_checksum,
)
from faceloom.storage.transfers import current, is_in_retry_loop

_READ_METHODS = frozenset({"cat_file", "get_file", "info", "size", "exists", "isfile", "open"})
_LISTING_METHODS = frozenset({"ls", "listdir", "find", "glob", "isdir", "call_s3"})
_WRITE_METHODS = frozenset({"pipe_file", "put_file", "cp_file", "rm_file", "rm", "mv", "touch"})
_UPLOAD_METHODS = frozenset({"pipe_file", "put_file", "touch"})
_GUARDED_METHODS = _READ_METHODS | _LISTING_METHODS | _WRITE_METHODS
_S3FS_TRIES_IN_RUN = 2
"""How often s3fs itself tries a request during a run. Its fifth try could start a minute after the lease was checked."""
_RELOAD_EVERY_S = 1.0
"""The minimum time between two searches for new credentials."""
_NEW_CREDENTIALS_S = 5.0
"""How long credentials count as new after they have changed."""

_should_check_leases: ContextVar[bool] = ContextVar("fenced", default=True)
"""Whether writes first verify the run's leases."""
_hidden_errors: ContextVar[list[Exception] | None] = ContextVar("hidden", default=None)
"""Collects the errors that fsspec may swallow during the current request."""
_failures: ContextVar[list[Exception] | None] = ContextVar("failures", default=None)
"""The list of the innermost :func:`collect_outage_errors` block."""
_last_downloads: dict[tuple[str, str], str] = {}
"""Maps ``(storage, bucket)`` to the key that was last downloaded in a run, and is therefore known to be readable."""
_written: set[tuple[str, str]] = set()
"""The ``(storage, bucket)`` pairs that have accepted an upload from this process."""
_reload_lock = threading.Lock()


@contextmanager
def suspend_guard() -> Iterator[None]:
    """Turn off the guard's retries and lease checks within the block, for example for the requests of a lease itself."""
    retry_token = is_in_retry_loop.set(True)
    lease_token = _should_check_leases.set(False)
    try:
        yield
    finally:
        is_in_retry_loop.reset(retry_token)
        _should_check_leases.reset(lease_token)


@contextmanager
def collect_outage_errors() -> Iterator[list[Exception]]:
    """Yield a list that collects the block's transient or refused requests' errors, even those that other code catches.

    These are the errors that an outage could have caused.
    """
    failures: list[Exception] = []
    token = _failures.set(failures)
    try:
        yield failures
    finally:
        _failures.reset(token)


class GuardedFileSystem:
    """A proxy for an fsspec file system that sends each read, listing and write through a :class:`StorageRequest`.

    Args:
        system: The file system to wrap. Its ``_ls`` and ``_info`` are patched to record their errors.
        storage: A name shared by all file systems with the same address and credentials.
    """

    def __init__(self, system: Any, storage: str) -> None:
        self._system = system
        self.storage = storage
        for name in ("_ls", "_info"):
            setattr(system, name, partial(_call_recording_errors, system, name))

        # ``_s3`` is the client of s3fs. Its options can be changed only before it has been created.
        if "s3" in system.protocol and system._s3 is None and _should_omit_checksums(system):
            # Some versions of Ceph refuse the CRC that botocore adds to uploads, and R2 refuses it beside an MD5.
            system.config_kwargs = {"request_checksum_calculation": "when_required", **system.config_kwargs}

    def __reduce__(self) -> tuple[Any, ...]:
        return GuardedFileSystem, (self._system, self.storage)

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._system, name)
        return partial(self._call_guarded, name, attribute) if name in _GUARDED_METHODS else attribute

    def _call_guarded(self, name: str, method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Call a file system method as a :class:`StorageRequest`. If it opens a file, guard its reads too."""
        # The remote key is the first argument, except in `put_file`, where the local path comes first.
        key = args[name == "put_file"] if args else kwargs.get("path", "")
        if name == "call_s3":
            # The first argument names an S3 operation. Treat it as a listing if it only reads, and otherwise as a write.
            name = "ls" if key.startswith(("list", "get", "head")) else "rm"
            key = kwargs.get("Bucket", "")

        request = StorageRequest(self._system, self.storage, name, str(key))
        result = request.make(method, *args, **kwargs)

        # An open fsspec file fetches its bytes through ``cache.fetcher``, and not through this proxy.
        if name == "open" and (cache := getattr(result, "cache", None)) is not None:
            cache.fetcher = partial(request.make, cache.fetcher)
        return result


def _should_omit_checksums(system: Any) -> bool:
    """Return whether s3fs will talk to a store other than Amazon's, and the user has not configured upload checksums."""
    from botocore.exceptions import BotoCoreError
    from botocore.session import Session

    profile = {}
    with suppress(BotoCoreError):  # The first request will report the problem.
        profile = Session(profile=system.kwargs.get("profile")).get_scoped_config()
    if "AWS_REQUEST_CHECKSUM_CALCULATION" in os.environ or "request_checksum_calculation" in profile:
        return False
    explicit_endpoints = system.endpoint_url, system.client_kwargs.get("endpoint_url")
    configured_endpoints = (
        *map(os.environ.get, ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL")),
        *map(profile.get, ("services", "endpoint_url")),
    )
    return ".amazonaws.com" not in next(filter(None, (*explicit_endpoints, *configured_endpoints)), ".amazonaws.com")


async def _call_recording_errors(system: Any, name: str, /, *args: Any, **kwargs: Any) -> Any:
    """Call the file system's original method ``name``, and record any error before raising it.

    This wraps ``_ls`` and ``_info``. After any error in them, fsspec's ``isfile`` returns False and ``glob`` finds
    nothing, so an outage would look like missing files.
    """
    try:
        return await getattr(type(system), name)(system, *args, **kwargs)
    except Exception as error:
        if (hidden_errors := _hidden_errors.get()) is not None:
            hidden_errors.append(error)
        raise


@dataclass(frozen=True)
class StorageRequest:
    """One call of a file system method. It also tells the retry loop how to handle the call's errors.

    Attributes:
        system: The unwrapped fsspec file system.
        storage: A name shared by all file systems with the same address and credentials.
        name: The name of the method, which classifies the call as a read, a listing or a write.
        key: The remote path that the call concerns, beginning with the bucket.
    """

    system: Any
    storage: str
    name: str
    key: str

    def make(self, method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Call ``method`` and return its result.

        In a run, the call is retried like a transfer. If it is already part of a transfer, retrying is left to that
        transfer.
        """
        try_once = partial(self._try_once, partial(method, *args, **kwargs))
        if is_in_retry_loop.get():
            return try_once()
        verb = "reading" if self.name in _READ_METHODS else "listing" if self.name in _LISTING_METHODS else "writing"
        return current().retry(f"{verb} {self.key}", try_once, only_in_run=True)

    def is_checksum_unsupported(self, error: Exception) -> bool:
        """Return whether an upload's checksum was rejected, and the bucket has accepted none from this process."""
        return self.name in _UPLOAD_METHODS and self._bucket not in _written and rejects_checksum(error)

    def can_wait(self) -> bool:
        """Return whether this process is part of a run that would wait out an outage of this storage.

        The driver waits only for a storage that has worked before in the run. A worker always reports to the driver.
        """
        return (run := find_run()) is not None and run.can_wait_for(self.storage)

    def pause(self, description: str, error: Exception) -> None:
        """Sleep until the next try in the driver, or raise :class:`OutageError` in a worker. Outside a run, do nothing."""
        if run := find_run():
            run.pause(self.storage, description, error)

    def end_pause(self) -> None:
        """End the driver's wait for this storage, if there is one."""
        if driver := find_driver():
            driver.end_pause(self.storage)

    def is_outage(self, error: Exception) -> bool:
        """Return whether an error concerns the whole storage and not just this object. This may probe another object."""
        if is_throttled(error) or lacks_credentials(error):
            return True

        # A transient failure of a write or a listing counts as an outage. A read may fail for one object alone, so ask
        # for a made-up key beside it. A working storage answers "not found", which is no sign of an outage.
        if is_transient(error):
            probe_key = f"{self.key.rpartition('/')[0] or self.key}/.faceloom-probe"
            return self.name not in _READ_METHODS or (
                (probe_error := self._probe(probe_key)) is not None and may_be_outage(probe_error)
            )
        # A revoked session gets the same answer as a forbidden object. To tell them apart, probe an object that was
        # readable before.
        readable_key = _last_downloads.get(self._bucket, self.key)
        return (
            is_refused(error)
            and readable_key != self.key
            and (probe_error := self._probe(readable_key)) is not None
            and is_refused(probe_error)
        )

    def has_new_credentials(self) -> bool:
        """Return whether the credentials changed a moment ago, so that the request may still have used the old ones."""
        return time.monotonic() - getattr(self.system, "_renewed_at", -math.inf) < _NEW_CREDENTIALS_S

    @property
    def _bucket(self) -> tuple[str, str]:
        """The pair ``(storage, bucket name)``."""
        return self.storage, self.key.partition("/")[0]

    def _try_once(self, call: Callable[[], Any]) -> Any:
        """Make the call once, after verifying the run's leases if it is a write, and record the outcome.

        A transient or refused request is attached to its error as ``_failed_request``, where the retry loop finds it.
        """
        run = find_run()
        if "s3" in self.system.protocol:
            self.system.retries = min(type(self.system).retries, _S3FS_TRIES_IN_RUN if run else math.inf)
        if run and self.name in _WRITE_METHODS and _should_check_leases.get():
            # The driver knows the state of its leases. A worker may have to read the lease files, so it needs a file
            # system.
            if isinstance(run, DriverRun):
                run.check_leases()
            else:
                run.check_leases(GuardedFileSystem(self.system, self.storage))

        try:
            result = self._call_exposing_errors(call)
        except Exception as error:
            # A "not found" answer also shows that the address and the credentials work.
            if run and isinstance(error, FileNotFoundError):
                run.record_success(self.storage)
            if is_transient(error) or is_refused(error):
                vars(error)["_failed_request"] = self
                if (failures := _failures.get()) is not None:
                    failures.append(error)
            raise

        if self.name in _UPLOAD_METHODS:
            _written.add(self._bucket)

        # Note that the storage has worked, which makes a later outage worth waiting for.
        if run:
            run.record_success(self.storage)
            if self.name == "get_file":
                _last_downloads[self._bucket] = self.key
        return result

    def _call_exposing_errors(self, call: Callable[[], Any]) -> Any:
        """Make the call, and raise any error that may mean an outage, even if fsspec has swallowed it."""
        errors: list[Exception] = []
        token = _hidden_errors.set(errors)
        try:
            return call()
        except Exception as error:
            errors.insert(0, error)
            raise
        finally:
            _hidden_errors.reset(token)
            for recorded_error in errors:
                if (outage_error := self._find_outage_error(recorded_error)) is not None:
                    raise outage_error

    def _find_outage_error(self, error: Exception) -> Exception | None:
        """Return the error to raise if ``error`` may mean an outage, and otherwise None.

        S3's answer to a HEAD request has no error code, so the object is then probed with a GET, whose answer has one.
        If S3 credentials are missing or expired, or are refused during a run, this also searches for new ones.
        """
        if lacks_error_code(error):
            probe_error = self._probe(self.key)

            # If the probe is not refused just after the credentials have changed, the request probably used the old
            # ones. A ``ConnectionError`` counts as transient, so the request is repeated.
            if probe_error is not None and may_be_outage(probe_error):
                error = probe_error
            elif self.has_new_credentials() and not (probe_error and is_refused(probe_error)):
                return ConnectionError("the credentials were renewed during a request")
        if "s3" in self.system.protocol and (lacks_credentials(error) or (is_refused(error) and find_run())):
            _reload_credentials(self.system)
        return error if may_be_outage(error) else None

    def _probe(self, key: str) -> Exception | None:
        """Read the first byte of an object, and return the error, or None if the read succeeded."""
        try:
            self.system.cat_file(key, start=0, end=1)
        except Exception as error:  # Every fsspec backend has its own exceptions.
            return error
        return None


def _reload_credentials(system: Any) -> None:
    """Search for S3 credentials again as at start-up, because botocore renews only those that state their expiry.

    ``connect(refresh=True)`` would do that too, but s3fs keeps each old client, and an outage would create hundreds.
    Nothing is done if the file system has an explicit key or is anonymous, or if the last search was a moment ago.
    """
    from fsspec.asyn import sync  # type: ignore[import-untyped]

    async def reload() -> None:
        # Clear the session's cache to make it search again, and give the result to the existing client. The attributes
        # ``_renewed_at`` and ``_reloaded_at`` are this module's own: the times of the last change and the last search.
        signer = system._s3._request_signer
        system.session._credentials = None
        if new_credentials := await system.session.get_credentials():
            old_credentials = signer._credentials
            signer._credentials = new_credentials
            if (
                old_credentials is None
                or await old_credentials.get_frozen_credentials() != await new_credentials.get_frozen_credentials()
            ):
                system._renewed_at = time.monotonic()

    with _reload_lock, suppress(Exception):  # The next request will report any problem.
        is_due = time.monotonic() - getattr(system, "_reloaded_at", -math.inf) >= _RELOAD_EVERY_S
        if is_due and not system.key and not system.anon:
            system._reloaded_at = time.monotonic()
            sync(system.loop, reload)
