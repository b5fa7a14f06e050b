"""Keep a second driver away from an output, with a lock that a dead driver cannot hold for ever.

A lease is a file in the output that names its driver. The driver *renews* the lease by rewriting the file every few
seconds, together with the state of the run, so that ``faceloom status`` can read that from anywhere.

A new driver that finds another driver's file first looks for that process. If it ran on this machine and has ended, the
lease is free. If the process cannot be seen, the new driver watches the file. If the file changes, the lease is held;
if it stays the same for a minute, the new driver takes over. The clocks of two machines are never compared. A driver
that was suspended or disconnected, and lost its lease meanwhile, stops before it writes anything more.

Where folders can be locked (on a local disk), taking over is atomic. Elsewhere (NFS, object stores), the new driver
writes the file, waits and reads it back. If two drivers take over at once, the last one to write has the lease. If a
write takes longer than that wait, both may continue until the next renewal. S3 rules this out with conditional writes.

The file's content is a :class:`Holder`. Its ``token`` is random and identifies one acquisition, and its ``alive`` is
None if the process cannot be seen from here.

A *run* is a long command that waits out outages of remote storage. :func:`find_driver` returns the record of the run
that this process drives, or None. Its ``claims`` are the run's remote leases, which are verified before each write to
remote storage. ``suspend_guard`` turns off that verification and the automatic retries for a lease's own requests.
"""

import math
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from logging import getLogger
from types import TracebackType
from typing import Any, NoReturn

from faceloom.errors import UserError
from faceloom.host.messages.wait_reasons import list_wait_reasons
from faceloom.runtime.jobs.lease_file import (
    RENEW_S,
    Holder,
    clock,
    create,
    exclusively,
    parse,
    read,
    read_version,
    remove,
    remove_leftover,
    replace_if_unchanged,
    token_of,
    write,
)
from faceloom.storage.disk_space import find_disk_fault, make_disk_fault_error
from faceloom.storage.guard import suspend_guard
from faceloom.storage.location import AnyPath, location
from faceloom.storage.runs import LeaseClaim, find_driver
from faceloom.storage.storage_errors import is_refused, may_be_outage, reason, remedy
from faceloom.storage.transfers import current
from faceloom.storage.urls import is_remote

logger = getLogger(__name__)

EXPIRY_S = 60.0
"""How long a file must stay unchanged before its driver counts as dead."""
_SETTLE_S = 2.0
"""How long a driver that cannot lock the folder waits after writing the file before it reads it back."""
held_leases: list["Lease"] = []
"""The leases that this process has entered and not yet left."""


def check_held_leases() -> None:
    """Raise :class:`UserError` if a lease of this process, or an earlier remote lease of its run, was lost or cannot be
    renewed.
    """
    for lease in held_leases.copy():
        lease.check()
    if driver := find_driver():
        driver.check_leases()


def _infer_last_renewal(holder: Holder, renew_s: float) -> float | None:
    """Estimate on our clock when ``holder`` last renewed its lease, from another lease of its process that we saw expire.

    A driver may hold several leases, such as its job file and the lease on its output. Once one of them has been
    watched until it expired, the others need not be watched for another minute. Return None unless such a lease has the
    same process as ``holder``, and their last renewals are less than twice ``renew_s`` apart.
    """
    for dead_holder, first_seen_at in filter(None, (lease.expired_holder for lease in held_leases.copy())):
        offset_s = holder.renewed_at - dead_holder.renewed_at
        if dead_holder.process == holder.process and abs(offset_s) < 2 * renew_s:
            return first_seen_at + max(0.0, offset_s)
    return None


class Lease:
    """A context manager that holds a lease on an output, and renews it in a background thread.

    Entering raises :class:`UserError` if another driver holds the lease, or if the file cannot be written. If the last
    driver ran on another machine and left its file behind, entering logs a warning and waits for the lease to expire.

    Args:
        path: The lease file.
        command: The name of the command, which is shown to other drivers.
        renew_s: The interval between renewals.
        expiry_s: How long another driver's file must stay unchanged before it is taken over.
    """

    def __init__(self, path: AnyPath, command: str, *, renew_s: float = RENEW_S, expiry_s: float = EXPIRY_S) -> None:
        self.path = location(path)
        self.command = command
        self._renew_s = renew_s
        self._expiry_s = expiry_s
        self.state: Mapping[str, Any] = {}
        self.holder: Holder | None = None
        """This driver's entry in the file, or None until the lease is acquired."""
        self._taken_over_by: Holder | str | None = None
        """The driver that has taken over the lease, or a description of it. None unless a takeover has been noticed."""
        self._has_failed = False
        """Whether the last renewal failed."""
        self._is_released = False
        self.has_news = False
        """Whether the next check must write the state at once."""
        self.expired_holder: tuple[Holder, float] | None = None
        """The holder whose lease we saw expire, and the time at which we first saw its last renewal."""
        self._renewed = 0.0
        """When the last successful renewal began, according to :func:`clock`."""
        self._renewal_lock = threading.Lock()
        self._ended = threading.Event()

    def __enter__(self) -> "Lease":
        own_holder = Holder.this_process(self.command)

        # A run that has lost an earlier lease must not take a new one.
        if driver := find_driver():
            driver.check_leases()
        try:
            # After an outage, the wait for expiry starts again, because the holder could not renew its lease either.
            current().retry(f"writing {self.path}", lambda: self._acquire(own_holder), only_in_run=True)
        except UserError:
            raise
        except Exception as error:  # every fsspec backend has exceptions of its own
            if fault := find_disk_fault(error):
                raise make_disk_fault_error(fault, None if is_remote(self.path) else self.path.parent) from None
            explanation = f"{error}; free some space or fix the permissions"
            if is_remote(self.path):
                explanation = f"{reason(error)}; {remedy(error)}"
            raise UserError(f"cannot write {self.path}: {explanation}") from None
        self.holder = own_holder
        self.claim()
        held_leases.append(self)
        threading.Thread(target=self._run_renewal_loop, name="lease", daemon=True).start()
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _: TracebackType | None
    ) -> None:
        self._ended.set()
        held_leases.remove(self)
        try:
            if _error is None:  # The next step of the run may need this lease again.
                self._retry_during_outage(self.release)
            else:
                self.release()
        except Exception as error:  # every fsspec backend has exceptions of its own
            logger.warning(
                "could not remove %s (%s); a run on another machine will first wait for it to expire", self.path, error
            )

    def set_state(self, state: Mapping[str, Any]) -> None:
        """Set the state of the run, which must be serialisable as JSON. It is written with the next renewal."""
        self.state = state

    def check(self) -> None:
        """Raise :class:`UserError` unless this driver still holds the lease.

        This costs nothing while renewals succeed. Otherwise it renews the lease at once and, during a run, waits out a
        storage outage.
        """
        if self._is_in_doubt() or self.has_news:
            try:
                self._retry_during_outage(self._renew_if_needed)
            except Exception as error:  # every fsspec backend has exceptions of its own
                raise UserError(
                    f"cannot renew {self.path} ({error}), so another run may take over the output; fix this, then run "
                    "the same command again"
                ) from None
        if self._taken_over_by is not None:
            raise UserError(
                f"this run did not renew {self.path} in time, and the output was taken over by {self._taken_over_by}; "
                "run faceloom status to see the progress of that run"
            )

    def _is_in_doubt(self) -> bool:
        """Return whether this process was suspended or disconnected, so that another driver may regard it as dead.

        That is the case after half the expiry time without a renewal. For a remote lease during a run, one failed
        renewal is enough.
        """
        can_wait = self._has_failed and is_remote(self.path) and find_driver() is not None
        return self._taken_over_by is None and (can_wait or clock() - self._renewed > self._expiry_s / 2)

    def _retry_during_outage(self, step: Callable[[], None]) -> None:
        """Call ``step``. For a remote lease during a run, repeat it for as long as it fails because of a storage outage."""
        driver = find_driver() if is_remote(self.path) else None
        while True:
            try:
                step()
                break
            except Exception as error:
                # The credentials may allow writing the file but not deleting it. A refusal therefore counts as an
                # outage only if renewing has failed too.
                if not driver or not (may_be_outage(error) or (is_refused(error) and self._has_failed)):
                    raise

                # Sleep until the next try. This ends the run if the outage has lasted too long.
                driver.pause("lease", f"renewing {self.path}", error)
        if driver:
            driver.end_pause("lease")

    def claim(self) -> None:
        """Register a remote lease and its last renewal with the run, so that workers can verify it before they write."""
        assert self.holder is not None
        if is_remote(self.path) and (driver := find_driver()):
            # Workers trust a recent renewal without reading the file. The time 0 makes them read it.
            renewed_at = 0.0 if self._has_failed or self._taken_over_by else self.holder.renewed_at
            path: Any = self.path
            driver.claims[str(path)] = LeaseClaim(
                getattr(path.fs, "storage", ""), path.path, self.holder.token, renewed_at, self.check
            )

    @suspend_guard()
    def _acquire(self, me: Holder) -> None:
        """Take the lease, and first wait for it to expire if it is unclear whether its holder is alive.

        Raises:
            UserError: If another driver holds the lease.
        """
        watched_content: bytes | None = None
        watch_began_at = 0.0
        while True:
            with exclusively(self.path) as is_locked:
                self._renewed = clock()

                # On S3, an expired lease is taken over with a conditional write, which fails if the file has changed
                # meanwhile. So read the file's ETag once the wait for expiry is over, and before the content.
                version = (
                    read_version(self.path) if watched_content and clock() - watch_began_at >= self._expiry_s else None
                )
                content = read(self.path)
                holder = parse(content)
                # An earlier write of ours succeeded, but its reply was lost.
                is_mine = holder is not None and holder.token == me.token
                is_expired = (
                    content is not None and content == watched_content and clock() - watch_began_at >= self._expiry_s
                )
                is_free = (
                    content is None or is_mine or is_expired or (holder is not None and self.is_holder_dead(holder))
                )
                if is_free:
                    me = self.take_over(me, holder)
                if content is None:
                    create(self.path, me)
                elif is_mine:
                    # It is unknown when that write happened, so make the next check renew the lease.
                    self._renewed = -math.inf
                elif is_free:
                    self.report_takeover(holder)
                    if is_expired and holder is not None:
                        self.expired_holder = holder, watch_began_at
                    self._write(me, version, content)
                    if holder is not None:
                        remove_leftover(self.path, holder)
            if is_free:
                # Read the file back to see who has won. Without a lock, first give a rival's write time to arrive.
                if not is_locked:
                    time.sleep(min(_SETTLE_S, self._renew_s))
                if token_of(read(self.path)) == me.token:
                    return
                continue

            # Somebody else's file is there. Give up if its driver is alive or renews it, and otherwise keep watching.
            if (holder is not None and holder.alive) or (watched_content is not None and content != watched_content):
                self.raise_in_use(holder)
            if watched_content is None:
                watched_content = content
                watch_began_at = clock()

                # If another lease of the same driver has just been seen to expire, that wait counts for this one too.
                if holder is not None and (last_renewal := _infer_last_renewal(holder, self._renew_s)) is not None:
                    watch_began_at = min(watch_began_at, last_renewal)
                    continue
                logger.warning(
                    "%s is held by %s; waiting up to %.0f s to see whether that process is still running",
                    self.path,
                    holder or "an unknown process",
                    self._expiry_s,
                )
            time.sleep(self._renew_s / 10)

    def is_holder_dead(self, holder: Holder) -> bool:
        """Return whether ``holder`` is known to have ended, so that its lease can be taken over without waiting."""
        return holder.alive is False

    def take_over(self, me: Holder, _earlier: Holder | None) -> Holder:
        """Return the entry to write in place of the earlier holder's. Subclasses can override this to inherit its state."""
        return me

    def report_takeover(self, holder: Holder | None) -> None:
        """Warn that the lease is being taken over from a dead driver."""
        logger.warning("taking over %s from a process that is no longer running: %s", self.path, holder or "unknown")

    def raise_in_use(self, holder: Holder | None) -> NoReturn:
        """Raise the :class:`UserError` that says who holds the lease."""
        holder_text = str(holder) if holder is not None else "another process"
        stop_advice = f"stop it there (kill {holder.pid})" if holder is not None else "stop it"
        raise UserError(
            f"{self.path.parent} is in use: {holder_text}; let it finish, or {stop_advice}, then run the same command again"
        )

    def _run_renewal_loop(self) -> None:
        """Renew the lease regularly until it is released or taken over, and warn once for each series of failures."""
        while not self._ended.wait(self._renew_s) and self._taken_over_by is None:
            had_failed = self._has_failed
            try:
                with self.block_renewals():
                    if not self._ended.is_set():
                        self._renew()
            except Exception as error:  # every fsspec backend has exceptions of its own
                if not had_failed:
                    logger.warning("could not renew %s, trying again: %s", self.path, reason(error))

    @contextmanager
    def block_renewals(self) -> Iterator[None]:
        """Keep other threads from renewing the lease during the block. Raise ``TimeoutError`` if a renewal hangs."""
        if not self._renewal_lock.acquire(timeout=self._expiry_s):
            raise TimeoutError("the storage does not respond")
        try:
            yield
        finally:
            self._renewal_lock.release()

    def _renew_if_needed(self) -> None:
        """Renew the lease now if it is in doubt or its state must be saved, unless it has been released."""
        with self.block_renewals():
            if (self._is_in_doubt() or self.has_news) and not self._is_released:
                self._renew()
                self.has_news = False

    @suspend_guard()
    def _renew(self) -> None:
        """Rewrite the file with the current state, or record that another driver has taken over the lease."""
        assert self.holder is not None
        try:
            with exclusively(self.path):
                # Repeat if a conditional write finds that the file has changed since it was read.
                while self._taken_over_by is None:
                    started_at = clock()
                    version = read_version(self.path)
                    content = read(self.path)

                    # After a long silence, a missing file may have been taken over and then released. Otherwise, it is
                    # simply written again.
                    if content is None and self._is_in_doubt():
                        self._taken_over_by = "a process that has since ended"
                    elif content is not None and token_of(content) != self.holder.token:
                        self._taken_over_by = parse(content) or "an unknown process"
                    else:
                        renewed_holder = replace(self.holder, renewed_at=time.time(), renewals=self.holder.renewals + 1)
                        if self._write(
                            replace(renewed_holder, state=self.state, waiting=list_wait_reasons()), version, content
                        ):
                            self.holder = renewed_holder
                            self._renewed = started_at
                            self._has_failed = False
                            return
        except Exception:
            self._has_failed = True
            raise
        finally:
            self.claim()

    def _write(self, holder: Holder, version: str | None, content: bytes | None) -> bool:
        """Write the file, and return False if a conditional write found that it had changed.

        Args:
            version: The file's ETag on S3. Without one, the write is unconditional.
            content: The bytes that the file had when it was read, or None if it did not exist.
        """
        if version and content is not None:
            return replace_if_unchanged(self.path, holder, version, content)
        write(self.path, holder)
        return True

    @suspend_guard()
    def release(self) -> None:
        """Remove the file if it still names this driver, and unregister the lease from the run unless it was lost."""
        assert self.holder is not None
        if is_remote(self.path):
            self._renew_if_needed()  # Nobody may take over between reading the file and removing it.
        with self.block_renewals(), exclusively(self.path):
            if token_of(read(self.path)) == self.holder.token:
                self._is_released = True
                remove(self.path)
            if self._taken_over_by is None and (driver := find_driver()):
                driver.claims.pop(str(self.path), None)
                driver.publish_state()
