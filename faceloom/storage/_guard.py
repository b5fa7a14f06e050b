"""The file system behind the paths of an object store. It guards the methods that Faceloom uses, even ``exists``."""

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

from faceloom.storage._runs import DriverRun, find_driver, find_run
from faceloom.storage.storage_errors import (
    _is_throttled,
    _lacks_credentials,
    _lacks_error_code,
    _may_be_outage,
    _rejects_checksum,
    is_refused,
    is_transient,
)
from faceloom.storage.transfers import _is_in_retry_loop, current

_READS = frozenset({"cat_file", "get_file", "info", "size", "exists", "isfile", "open"})
_LISTINGS = frozenset({"ls", "listdir", "find", "glob", "isdir", "call_s3"})
_WRITES = frozenset({"pipe_file", "put_file", "cp_file", "rm_file", "rm", "mv", "touch"})
_UPLOADS = frozenset({"pipe_file", "put_file", "touch"})
_GUARDED = _READS | _LISTINGS | _WRITES
_OWN_TRIES = 2
"""Of s3fs, in a run. Its fifth could start a minute after the lease was checked."""
_RELOAD_EVERY_S = 1.0
_NEW_S = 5.0

_fenced: ContextVar[bool] = ContextVar("fenced", default=True)
_hidden: ContextVar[list[Exception] | None] = ContextVar("hidden", default=None)
_failures: ContextVar[list[Exception] | None] = ContextVar("failures", default=None)
_last_downloads: dict[tuple[str, str], str] = {}
_written: set[tuple[str, str]] = set()
_reloading = threading.Lock()


@contextmanager
def suspend_guard() -> Iterator[None]:
    """For a lease's own requests: they are made once, and without a look at the leases."""
    repeated = _is_in_retry_loop.set(True)
    fenced = _fenced.set(False)
    try:
        yield
    finally:
        _is_in_retry_loop.reset(repeated)
        _fenced.reset(fenced)


@contextmanager
def collect_outage_errors() -> Iterator[list[Exception]]:
    """Yield a list of the block's errors that an outage could have caused, whoever has caught them."""
    failures: list[Exception] = []
    token = _failures.set(failures)
    try:
        yield failures
    finally:
        _failures.reset(token)


class GuardedFileSystem:
    """Stands in for the fsspec file system ``system``. ``storage`` names all that has the same address and credentials."""

    def __init__(self, system: Any, storage: str) -> None:
        self._system = system
        self.storage = storage
        for name in ("_ls", "_info"):
            setattr(system, name, partial(_note_hidden, system, name))
        if "s3" in system.protocol and system._s3 is None and _is_other_store(system):
            # Some versions of Ceph refuse the CRC that botocore adds to uploads, and R2 refuses it beside an MD5.
            system.config_kwargs = {"request_checksum_calculation": "when_required", **system.config_kwargs}

    def __reduce__(self) -> tuple[Any, ...]:
        return GuardedFileSystem, (self._system, self.storage)

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._system, name)
        return partial(self._call, name, found) if name in _GUARDED else found

    def _call(self, name: str, method: Callable[..., Any], /, *given: Any, **options: Any) -> Any:
        key = given[name == "put_file"] if given else options.get("path", "")
        if name == "call_s3":
            name = "ls" if key.startswith(("list", "get", "head")) else "rm"
            key = options.get("Bucket", "")
        request = StorageRequest(self._system, self.storage, name, str(key))
        result = request.make(method, *given, **options)
        if name == "open" and (cache := getattr(result, "cache", None)) is not None:
            cache.fetcher = partial(request.make, cache.fetcher)
        return result


def _is_other_store(system: Any) -> bool:
    """Whether s3fs will talk to another store than Amazon's, and the user has not chosen its checksums."""
    from botocore.exceptions import BotoCoreError
    from botocore.session import Session

    profile = {}
    with suppress(BotoCoreError):  # the first request says what is wrong
        profile = Session(profile=system.kwargs.get("profile")).get_scoped_config()
    if "AWS_REQUEST_CHECKSUM_CALCULATION" in os.environ or "request_checksum_calculation" in profile:
        return False
    given = system.endpoint_url, system.client_kwargs.get("endpoint_url")
    named = (
        *map(os.environ.get, ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL")),
        *map(profile.get, ("services", "endpoint_url")),
    )
    return ".amazonaws.com" not in next(filter(None, (*given, *named)), ".amazonaws.com")


async def _note_hidden(system: Any, name: str, /, *given: Any, **options: Any) -> Any:
    """After any error in these, fsspec's ``isfile`` says no, and ``glob`` finds nothing."""
    try:
        return await getattr(type(system), name)(system, *given, **options)
    except Exception as error:
        if (hidden := _hidden.get()) is not None:
            hidden.append(error)
        raise


@dataclass(frozen=True)
class StorageRequest:
    """A call of the method ``name`` of a file system."""

    system: Any
    storage: str
    name: str
    key: str

    def make(self, method: Callable[..., Any], /, *given: Any, **options: Any) -> Any:
        """Call ``method``. In a run, it is repeated like a transfer, unless it is part of one."""
        once = partial(self._try, partial(method, *given, **options))
        if _is_in_retry_loop.get():
            return once()
        verb = "reading" if self.name in _READS else "listing" if self.name in _LISTINGS else "writing"
        return current()._retry(f"{verb} {self.key}", once, only_in_run=True)

    def is_checksum_unsupported(self, error: Exception) -> bool:
        """Whether the store rejects the checksum of a write, and has taken none from this process."""
        return self.name in _UPLOADS and self._bucket not in _written and _rejects_checksum(error)

    def can_wait(self) -> bool:
        """Whether a run would wait for this storage."""
        return (run := find_run()) is not None and run.can_wait_for(self.storage)

    def pause(self, what: str, error: Exception) -> None:
        """Sleep until the next try, or raise :class:`OutageError` in a worker."""
        if run := find_run():
            run.pause(self.storage, what, error)

    def end_pause(self) -> None:
        """End the wait."""
        if driver := find_driver():
            driver.end_pause(self.storage)

    def is_outage(self, error: Exception) -> bool:
        """Whether ``error`` is the whole storage's and not this object's. It may take a request for another object."""
        if _is_throttled(error) or _lacks_credentials(error):
            return True
        if is_transient(error):
            beside = f"{self.key.rpartition('/')[0] or self.key}/.faceloom-probe"
            return self.name not in _READS or ((met := self._probe(beside)) is not None and _may_be_outage(met))
        # A revoked session gets the same answer as a forbidden object.
        allowed = _last_downloads.get(self._bucket, self.key)
        return (
            is_refused(error) and allowed != self.key and (met := self._probe(allowed)) is not None and is_refused(met)
        )

    def has_new_credentials(self) -> bool:
        """Whether other credentials were found a moment ago, so that the request may have had the old ones."""
        return time.monotonic() - getattr(self.system, "_renewed_at", -math.inf) < _NEW_S

    @property
    def _bucket(self) -> tuple[str, str]:
        return self.storage, self.key.partition("/")[0]

    def _try(self, call: Callable[[], Any]) -> Any:
        run = find_run()
        if "s3" in self.system.protocol:
            self.system.retries = min(type(self.system).retries, _OWN_TRIES if run else math.inf)
        if run and self.name in _WRITES and _fenced.get():
            if isinstance(run, DriverRun):
                run.check_leases()
            else:
                run.check_leases(GuardedFileSystem(self.system, self.storage))
        try:
            result = self._call_openly(call)
        except Exception as error:
            if run and isinstance(error, FileNotFoundError):
                run.record_success(self.storage)
            if is_transient(error) or is_refused(error):
                vars(error)["_failed_request"] = self
                if (failures := _failures.get()) is not None:
                    failures.append(error)
            raise
        if self.name in _UPLOADS:
            _written.add(self._bucket)
        if run:
            run.record_success(self.storage)
            if self.name == "get_file":
                _last_downloads[self._bucket] = self.key
        return result

    def _call_openly(self, call: Callable[[], Any]) -> Any:
        errors: list[Exception] = []
        token = _hidden.set(errors)
        try:
            return call()
        except Exception as error:
            errors.insert(0, error)
            raise
        finally:
            _hidden.reset(token)
            for each in errors:
                if (named := self._name_trouble(each)) is not None:
                    raise named

    def _name_trouble(self, error: Exception) -> Exception | None:
        """The trouble with the storage that ``error`` means, if any. An answer to HEAD has no code, but one to GET has."""
        if _lacks_error_code(error):
            met = self._probe(self.key)
            if met is not None and _may_be_outage(met):
                error = met
            elif self.has_new_credentials() and not (met and is_refused(met)):
                return ConnectionError("the credentials were renewed during a request")
        if "s3" in self.system.protocol and (_lacks_credentials(error) or (is_refused(error) and find_run())):
            _reload_credentials(self.system)
        return error if _may_be_outage(error) else None

    def _probe(self, key: str) -> Exception | None:
        try:
            self.system.cat_file(key, start=0, end=1)
        except Exception as error:  # every fsspec backend has its own exceptions
            return error
        return None


def _reload_credentials(system: Any) -> None:
    """Look for credentials as at the start, because botocore renews only those that state their expiry.

    ``connect(refresh=True)`` would do that too, but s3fs keeps each old client, and an outage would make hundreds.
    """
    from fsspec.asyn import sync  # type: ignore[import-untyped]

    async def reload() -> None:
        signer = system._s3._request_signer
        system.session._credentials = None
        if new := await system.session.get_credentials():
            old = signer._credentials
            signer._credentials = new
            if old is None or await old.get_frozen_credentials() != await new.get_frozen_credentials():
                system._renewed_at = time.monotonic()

    with _reloading, suppress(Exception):  # the next request says what is wrong
        is_due = time.monotonic() - getattr(system, "_reloaded_at", -math.inf) >= _RELOAD_EVERY_S
        if is_due and not system.key and not system.anon:
            system._reloaded_at = time.monotonic()
            sync(system.loop, reload)
