"""Decide how a process reacts to an outage of remote storage, which depends on its role in a run.

A run executes inside :func:`run_as_driver`.

- The driver waits in whichever thread met the outage.
- Its Ray workers raise :class:`OutageError`, and leave the waiting to the driver.
- Other processes, such as readers and short commands, are not in a run. They fail when their tries are used up.

The driver and the workers verify the driver's leases before they write. For that, the driver publishes its leases, and
the storages that have worked, in Ray's key-value store. A ``storage`` argument is a name for an address with its
credentials.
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
from faceloom.storage import board
from faceloom.storage.outage import NEVER_WORKED_PREFIX, RENEW_CREDENTIALS_SUFFIX, OutageError, OutageTimer, logger
from faceloom.storage.storage_errors import has_expired, is_refused, is_throttled, lacks_credentials, reason, remedy

_LEASE_TRUST_S = 30.0
"""How long a worker trusts a lease after its renewal. This is half the time after which a lease can be taken over."""
_PUBLISH_INTERVAL_S = 0.5


class LeaseClaim(NamedTuple):
    """A lease that the driver holds in remote storage.

    Attributes:
        storage: The name of the storage that holds the lease file.
        key: The file's path in that storage.
        token: A string that the file contains while the lease belongs to this driver.
        renewed_at: The time of the last renewal in seconds since the epoch, or 0 if the lease is in doubt or lost.
        check: Raises an error if the lease is lost.
    """

    storage: str
    key: str
    token: str
    renewed_at: float
    check: Callable[[], None]


class _GaveUp(BaseException):
    """Raised when the driver stops waiting for a storage. It passes all ``except Exception`` handlers and ends the run."""


class DriverRun:
    """The driver's side of a run: it waits out outages and publishes the run's state to the workers.

    Args:
        wait_s: How long each outage may last.
    """

    def __init__(self, wait_s: float) -> None:
        self._id = secrets.token_hex(8)
        self._wait_s = wait_s
        self._working_storages: set[str] = set()
        self.outages: dict[str, OutageTimer] = {}
        self.gave_up: str | None = None
        self._published_state: object = None
        self._publish_lock = threading.Lock()
        self.stopped = threading.Event()
        """Set when the run ends, is interrupted or gives up. From then on, no thread waits for a storage."""
        self.claims: dict[str, LeaseClaim] = {}
        """The run's remote leases, by URL. A lost lease is not removed, so that the run writes nothing more."""

    def record_success(self, storage: str) -> None:
        """Record that a request to ``storage`` has worked, which shows that its address and credentials are right."""
        self._working_storages.add(storage)

    def can_wait_for(self, storage: str) -> bool:
        """Return whether ``storage`` is worth waiting for, because it has worked for the driver or a worker."""
        # A worker publishes True under this name once the storage has worked for it.
        return storage in self._working_storages or bool(board.get_shared_value(f"{self._id}/{storage}"))

    def pause(self, storage: str, description: str, error: Exception) -> None:
        """Sleep until the next try during an outage.

        If the outage has lasted ``storage.wait_s``, or the run was stopped, this raises a ``BaseException`` that ends
        the run.

        Args:
            description: Names the failed transfer in messages.
        """
        if not self.stopped.is_set():
            try:
                # ``record_failure`` returns the seconds until the next try, or raises ``UserError`` if the outage has
                # lasted too long.
                self.stopped.wait(
                    self.outages.setdefault(storage, OutageTimer(self._wait_s)).record_failure(
                        _make_outage_error(description, error)
                    )
                )
            except UserError as timeout_error:
                self.gave_up = str(timeout_error)
                self.stopped.set()

        # A run that was stopped without giving up has been interrupted by Ctrl-C or SIGTERM, or has ended.
        if self.stopped.is_set():
            raise _GaveUp(self.gave_up) if self.gave_up else KeyboardInterrupt

    def end_pause(self, storage: str) -> None:
        """End the wait for ``storage`` that :meth:`pause` began, and log that it answers again."""
        # A timer has a ``reason`` only while its outage lasts.
        if (outage := self.outages.get(storage)) and outage.reason and not self.stopped.is_set():
            logger.warning("the storage is reachable again")
            outage.end()

    def check_leases(self) -> None:
        """Raise :class:`UserError` if one of the run's leases is lost. This costs nothing while renewals succeed."""
        for claim in self.claims.copy().values():
            claim.check()

    def publish_state(self) -> None:
        """Publish the run's id, its working storages and its leases to the workers, if any of them has changed."""
        with self._publish_lock, suppress(Exception):  # If the cluster is lost, other code ends the run.
            # Leave out the last field, ``check``, which is a function and cannot be published.
            leases = [claim[:-1] for claim in self.claims.copy().values()]

            # A stopped run stays published while it has leases, so that its workers go on checking them before they
            # write.
            is_over = self.stopped.is_set() and not leases
            run_state = (
                None if is_over else {"id": self._id, "worked": sorted(self._working_storages), "leases": leases}
            )

            # Compare the job id too, so that the state is published again once the driver has joined a cluster.
            if (job_and_state := (board.get_ray_job_id(), run_state)) != self._published_state:
                board.put_shared_value("run", run_state)
                self._published_state = job_and_state

    def publish_until_stopped(self) -> None:
        """Publish the state periodically until the run stops."""
        while not self.stopped.wait(_PUBLISH_INTERVAL_S):  # The driver may join its cluster at any time.
            self.publish_state()


class WorkerRun:
    """A worker's side of a run, based on the state that the driver last published."""

    def __init__(self) -> None:
        self._id: str | None = None
        self._driver_storages: list[str] = []
        """The storages that have worked for the driver."""
        self._leases: list[tuple[str, str, str, float]] = []
        """The ``(storage, key, token, renewed_at)`` of each of the driver's leases, as in :class:`LeaseClaim`."""
        self._published_names: set[str] = set()
        """The names under which this worker has published that a storage works."""
        self._read_at = -math.inf

    def refresh(self, max_age_s: float = 0.0) -> bool:
        """Read the driver's published state, and return whether a run is in progress.

        Args:
            max_age_s: If a run is already known, a cached state that is younger than this is used.
        """
        if self._id is None or abs(time.time() - self._read_at) >= max_age_s:
            run_state = board.get_shared_value("run") or {"id": None, "worked": [], "leases": []}
            self._id = run_state["id"]
            self._driver_storages = run_state["worked"]
            self._leases = run_state["leases"]
            self._read_at = time.time()
        return self._id is not None

    def record_success(self, storage: str) -> None:
        """Publish that ``storage`` has worked for a worker. Another worker that starts during an outage relies on this."""
        if (name := f"{self._id}/{storage}") not in self._published_names:
            self._published_names.add(name)
            board.put_shared_value(name, True)

    def can_wait_for(self, _storage: str) -> bool:
        """Return whether a run is in progress, so that outages of any storage should be reported to its driver."""
        return self.refresh()

    def pause(self, storage: str, description: str, error: Exception) -> None:
        """Raise :class:`OutageError`, which leaves the waiting to the driver.

        If there is no sign that workers can use this storage, the message begins with :data:`NEVER_WORKED_PREFIX`, and
        the driver does not wait. That the driver's credentials work does not show that the workers' credentials do.

        Args:
            description: Names the failed transfer in the message.
        """
        # The outage is worth waiting for if the storage asks for fewer requests, or has worked for a worker. It is also
        # worth waiting for if the storage has worked for the driver, unless this worker's credentials are missing or
        # unknown.
        has_wrong_credentials = lacks_credentials(error) and not has_expired(error)
        if (
            is_throttled(error)
            or board.get_shared_value(f"{self._id}/{storage}")
            or (storage in self._driver_storages and not has_wrong_credentials)
        ):
            raise _make_outage_error(description, error) from None
        raise OutageError(f"{NEVER_WORKED_PREFIX}{description}: {reason(error)}; {remedy(error)}") from None

    def check_leases(self, system: Any) -> None:
        """Raise :class:`OutageError` if the driver has lost a lease in the storage of the guarded file system ``system``.

        A lease file is read only if it was not renewed recently.
        """
        # A lease may look stale only because the cached state is old, so read the driver's state again first.
        if self._list_stale_leases(system.storage) and self.refresh():
            for key, token in self._list_stale_leases(system.storage):
                with suppress(FileNotFoundError):
                    if token.encode() in system.cat_file(key):
                        continue
                raise OutageError(f"the lock file {key} no longer belongs to this run")

    def _list_stale_leases(self, storage: str) -> list[tuple[str, str]]:
        """Return the key and the token of each lease in ``storage`` that was not renewed recently enough to be trusted."""
        now = time.time()
        return [
            (key, token)
            for lease_storage, key, token, renewed_at in self._leases
            if lease_storage == storage and abs(now - renewed_at) > _LEASE_TRUST_S
        ]


def _make_outage_error(description: str, error: Exception) -> OutageError:
    """Create the :class:`OutageError` for a failed transfer. It advises renewing the credentials if they were refused."""
    advice = RENEW_CREDENTIALS_SUFFIX if is_refused(error) else ""
    return OutageError(f"{description}: {reason(error).rstrip('.')}{advice}")


_drivers: list[DriverRun] = []
"""Holds the run that this process is driving, if there is one."""
_WORKER = WorkerRun()


def find_driver() -> DriverRun | None:
    """Return the run that this process is driving, or None."""
    return next(iter(_drivers), None)


def find_run() -> DriverRun | WorkerRun | None:
    """Return this process's side of the current run, as its driver or as a worker, or None if it is not in a run."""
    return find_driver() or (_WORKER if board.is_ray_worker() and _WORKER.refresh(_LEASE_TRUST_S) else None)


@contextmanager
def run_as_driver(wait_s: float) -> Iterator[DriverRun]:
    """Make this process the driver of a run for the duration of the block. Within another run, yield that run instead.

    Raises:
        UserError: If an outage lasts longer than ``wait_s``.
    """
    if driver := find_driver():
        yield driver
        return
    _drivers.append(driver := DriverRun(wait_s))
    try:
        driver.publish_state()
        threading.Thread(target=driver.publish_until_stopped, name="run", daemon=True).start()
        with _set_on_interrupt(driver.stopped):
            yield driver
    except _GaveUp as expiry:
        raise UserError(str(expiry)) from None
    finally:
        _drivers.remove(driver)
        driver.stopped.set()
        for outage in driver.outages.copy().values():
            outage.end()
        driver.publish_state()


@contextmanager
def _set_on_interrupt(stopped: threading.Event) -> Iterator[None]:
    """Set the event ``stopped`` if Ctrl-C interrupts the block. This has no effect outside the main thread.

    Ctrl-C reaches only the main thread. Without the event, it would wait for the other threads, and they for the storage.
    """
    previous_handler = signal.getsignal(signal.SIGINT)

    def interrupt(signal_number: int, frame: FrameType | None) -> None:
        assert callable(previous_handler)
        try:
            previous_handler(signal_number, frame)
        except KeyboardInterrupt:
            stopped.set()
            raise

    if callable(previous_handler) and threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGINT, interrupt)
    try:
        yield
    finally:
        if signal.getsignal(signal.SIGINT) is interrupt:
            signal.signal(signal.SIGINT, previous_handler)
