"""What a process does about an outage depends on its part in a run.

The driver waits in place, in any thread. Its workers raise :class:`OutageError`. Both make sure of the driver's leases before
they write. All other processes, such as readers and short commands, are in no run: they fail when their tries are spent.
"""

import math
import secrets
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any, NamedTuple

from faceloom.errors import UserError
from faceloom.storage import _board
from faceloom.storage._outage import NEVER_WORKED_PREFIX, RENEW_CREDENTIALS_SUFFIX, OutageError, OutageTimer, logger
from faceloom.storage.storage_errors import _has_expired, _is_throttled, _lacks_credentials, is_refused, reason, remedy

_SURE_S = 30.0
"""Half the time after which a lease can be taken over."""
_POST_EVERY_S = 0.5


class LeaseClaim(NamedTuple):
    """A remote lease. ``renewed_at`` is in seconds since the epoch, and ``check`` raises if the lease is lost."""

    storage: str
    key: str
    token: str
    renewed_at: float
    check: Callable[[], None]


class _GaveUp(BaseException):
    """Takes the end of a wait past all handlers, to the end of the run."""


class DriverRun:
    """The run that this process drives."""

    def __init__(self, wait_s: float) -> None:
        self._id = secrets.token_hex(8)
        self._wait_s = wait_s
        self._worked: set[str] = set()
        self._outages: dict[str, OutageTimer] = {}
        self._gave_up: str | None = None
        self._posted: object = None
        self._posting = threading.Lock()
        self.stopped = threading.Event()
        """Once it is set, no thread waits any longer."""
        self.claims: dict[str, LeaseClaim] = {}
        """By URL. A lost lease stays, so that the run writes nothing more."""

    def record_success(self, storage: str) -> None:
        """Record that address and credentials of ``storage`` are right."""
        self._worked.add(storage)

    def can_wait_for(self, storage: str) -> bool:
        """Whether ``storage`` has worked in this run."""
        return storage in self._worked or bool(_board.get_shared_value(f"{self._id}/{storage}"))

    def pause(self, storage: str, what: str, error: Exception) -> None:
        """Sleep until the next try. Ends the run after ``storage.wait_s``, or if it was interrupted."""
        if not self.stopped.is_set():
            try:
                self.stopped.wait(
                    self._outages.setdefault(storage, OutageTimer(self._wait_s)).record_failure(_as_outage(what, error))
                )
            except UserError as end:
                self._gave_up = str(end)
                self.stopped.set()
        if self.stopped.is_set():
            raise _GaveUp(self._gave_up) if self._gave_up else KeyboardInterrupt

    def end_pause(self, storage: str) -> None:
        """End the wait that :meth:`pause` began."""
        if (outage := self._outages.get(storage)) and outage.reason and not self.stopped.is_set():
            logger.warning("the storage answers again")
            outage.end()

    def check_leases(self) -> None:
        """Raise :class:`UserError` if one is lost. Costs nothing while renewals succeed."""
        for claim in self.claims.copy().values():
            claim.check()

    def publish_state(self) -> None:
        """Tell the workers what has changed."""
        with self._posting, suppress(Exception):  # a cluster that is lost ends the run elsewhere
            leases = [claim[:-1] for claim in self.claims.copy().values()]
            is_over = self.stopped.is_set() and not leases
            run = None if is_over else {"id": self._id, "worked": sorted(self._worked), "leases": leases}
            if (news := (_board.get_ray_job_id(), run)) != self._posted:
                _board.put_shared_value("run", run)
                self._posted = news

    def _post_on(self) -> None:
        while not self.stopped.wait(_POST_EVERY_S):  # the driver may join its cluster at any time
            self.publish_state()


class WorkerRun:
    """The run that this process works for, as its driver has last posted it."""

    def __init__(self) -> None:
        self._id: str | None = None
        self._of_driver: list[str] = []
        self._leases: list[tuple[str, str, str, float]] = []
        self._worked: set[str] = set()
        self._read_at = -math.inf

    def refresh(self, older_s: float = 0.0) -> bool:
        """Read the driver's post if ours is older than this. Returns whether there is a run."""
        if self._id is None or abs(time.time() - self._read_at) >= older_s:
            run = _board.get_shared_value("run") or {"id": None, "worked": [], "leases": []}
            self._id, self._of_driver, self._leases = run["id"], run["worked"], run["leases"]
            self._read_at = time.time()
        return self._id is not None

    def record_success(self, storage: str) -> None:
        """As for the driver. A worker that starts during an outage relies on this."""
        if (name := f"{self._id}/{storage}") not in self._worked:
            self._worked.add(name)
            _board.put_shared_value(name, True)

    def can_wait_for(self, _storage: str) -> bool:
        """Whether the driver wants to hear of trouble."""
        return self.refresh()

    def pause(self, storage: str, what: str, error: Exception) -> None:
        """Leave the waiting to the driver. That its own key works says nothing of the workers' key."""
        is_wrong_key = _lacks_credentials(error) and not _has_expired(error)
        if (
            _is_throttled(error)
            or _board.get_shared_value(f"{self._id}/{storage}")
            or (storage in self._of_driver and not is_wrong_key)
        ):
            raise _as_outage(what, error) from None
        raise OutageError(f"{NEVER_WORKED_PREFIX}{what}: {reason(error)}; {remedy(error)}") from None

    def check_leases(self, system: Any) -> None:
        """Raise :class:`OutageError` if one in this file system is lost. It is read only if it was not renewed lately."""
        if self._list_doubtful(system.storage) and self.refresh():
            for key, token in self._list_doubtful(system.storage):
                with suppress(FileNotFoundError):
                    if token.encode() in system.cat_file(key):
                        continue
                raise OutageError(f"{key} no longer names this run")

    def _list_doubtful(self, storage: str) -> list[tuple[str, str]]:
        now = time.time()
        return [(key, token) for where, key, token, at in self._leases if where == storage and abs(now - at) > _SURE_S]


def _as_outage(what: str, error: Exception) -> OutageError:
    advice = RENEW_CREDENTIALS_SUFFIX if is_refused(error) else ""
    return OutageError(f"{what}: {reason(error).rstrip('.')}{advice}")


_drivers: list[DriverRun] = []
_WORKER = WorkerRun()


def find_driver() -> DriverRun | None:
    """The run that this process drives."""
    return next(iter(_drivers), None)


def find_run() -> DriverRun | WorkerRun | None:
    """The part that this process has in a run."""
    return find_driver() or (_WORKER if _board.is_ray_worker() and _WORKER.refresh(_SURE_S) else None)


@contextmanager
def run_as_driver(wait_s: float) -> Iterator[DriverRun]:
    """Make the block a run, which waits up to ``wait_s`` for each outage and then raises :class:`UserError`.

    Within another run, it is just a part of that.
    """
    if driver := find_driver():
        yield driver
        return
    _drivers.append(driver := DriverRun(wait_s))
    try:
        driver.publish_state()
        threading.Thread(target=driver._post_on, name="run", daemon=True).start()
        with _noting_interrupt(driver.stopped):
            yield driver
    except _GaveUp as end:
        raise UserError(str(end)) from None
    finally:
        _drivers.remove(driver)
        driver.stopped.set()
        for outage in driver._outages.copy().values():
            outage.end()
        driver.publish_state()


@contextmanager
def _noting_interrupt(stopped: threading.Event) -> Iterator[None]:
    """Ctrl-C reaches only the main thread, which would then wait for the other threads, and they for the storage."""
    before = signal.getsignal(signal.SIGINT)

    def interrupt(number: int, frame: FrameType | None) -> None:
        assert callable(before)
        try:
            before(number, frame)
        except KeyboardInterrupt:
            stopped.set()
            raise

    if callable(before) and threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGINT, interrupt)
    try:
        yield
    finally:
        if signal.getsignal(signal.SIGINT) is interrupt:
            signal.signal(signal.SIGINT, before)
