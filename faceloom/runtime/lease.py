"""A lease keeps a second driver away from an output. It is a file there, which a dead driver cannot hold for ever.

The file names its driver. The driver rewrites it every few seconds, together with the state of the run, so that ``faceloom
status`` can read it from anywhere. A new driver that finds another driver's file first looks for that process. If it ran on
this machine and has ended, the lease is free. Otherwise, the new driver watches the file. If the file changes, the lease is
held; if it stays the same for a minute, the new driver takes over. The clocks of two machines are never compared. A driver
that was suspended or cut off, and lost its lease meanwhile, stops before it writes anything more.

Where folders can be locked (on a local disk), taking over is atomic. Elsewhere (NFS, object stores), the new driver writes
the file, waits and reads it back. If two drivers take over at once, the last one to write has the lease. If a write takes
longer than that wait, both may continue until the next renewal. S3 rules this out with conditional writes.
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
from faceloom.host._waiting import list_wait_reasons
from faceloom.runtime.lease_file import (
    RENEW_S,
    Holder,
    _read_version,
    _replace_if_unchanged,
    clock,
    create,
    exclusively,
    parse,
    read,
    remove,
    remove_leftover,
    token_of,
    write,
)
from faceloom.storage._guard import suspend_guard
from faceloom.storage._runs import LeaseClaim, find_driver
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.storage.storage_errors import _may_be_outage, is_refused, reason, remedy
from faceloom.storage.transfers import current

logger = getLogger("faceloom.lease")

EXPIRY_S = 60.0
"""How long a file must stay unchanged before its driver counts as dead."""
_SETTLE_S = 2.0
_held_leases: list["Lease"] = []


def _check_held_leases() -> None:
    """Call :meth:`Lease.check` for every lease that this process holds, or that its run has lost."""
    for lease in _held_leases.copy():
        lease.check()
    if driver := find_driver():
        driver.check_leases()


def _find_silence(holder: Holder, renew_s: float) -> float | None:
    """Since when ``holder`` is silent, by our clock, if another lease of its process has expired. One wait serves all."""
    for dead, seen in filter(None, (lease._outlived for lease in _held_leases.copy())):
        later_s = holder.renewed_at - dead.renewed_at
        if dead.process == holder.process and abs(later_s) < 2 * renew_s:
            return seen + max(0.0, later_s)
    return None


class Lease:
    """Holds the lease ``path`` during its ``with`` block. Entering raises :class:`UserError` if another driver holds it.

    If the last driver ran on another machine and left its file behind, entering takes up to ``expiry_s``. A warning says so.
    """

    def __init__(self, path: AnyPath, doing: str, *, renew_s: float = RENEW_S, expiry_s: float = EXPIRY_S) -> None:
        self.path = location(path)
        self._doing = doing
        self._renew_s = renew_s
        self._expiry_s = expiry_s
        self._state: Mapping[str, Any] = {}
        self._me: Holder | None = None
        self._taken_over_by: Holder | str | None = None
        self._has_failed = self._is_released = self._has_news = False
        self._outlived: tuple[Holder, float] | None = None
        """The holder whose lease expired, and when we first saw its last renewal."""
        self._renewed = 0.0
        self._renewing = threading.Lock()
        self._ended = threading.Event()

    def __enter__(self) -> "Lease":
        me = Holder.this_process(self._doing)
        if driver := find_driver():
            driver.check_leases()
        try:
            # After an outage, the watch begins anew, because the holder could not renew either.
            current()._retry(f"writing {self.path}", lambda: self._acquire(me), only_in_run=True)
        except UserError:
            raise
        except Exception as error:  # every fsspec backend has exceptions of its own
            told = f"{error}; free some space or fix the permissions"
            if is_remote(self.path):
                told = f"{reason(error)}; {remedy(error)}"
            raise UserError(f"cannot write {self.path}: {told}") from None
        self._me = me
        self._claim()
        _held_leases.append(self)
        threading.Thread(target=self._run_renewal_loop, name="lease", daemon=True).start()
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _: TracebackType | None
    ) -> None:
        self._ended.set()
        _held_leases.remove(self)
        try:
            if _error is None:  # the next step of the run may need this lease again
                self._retry_during_outage(self._release)
            else:
                self._release()
        except Exception as error:  # every fsspec backend has exceptions of its own
            logger.warning(
                "could not remove %s (%s); a run on another machine will first wait for it to expire", self.path, error
            )

    def tell(self, state: Mapping[str, Any]) -> None:
        """Set the state of the run, anything that JSON can represent. The next renewal writes it."""
        self._state = state

    def check(self) -> None:
        """Raise :class:`UserError` unless this driver still holds the lease. Costs nothing while renewals succeed.

        In a run, this waits out an outage.
        """
        if self._is_in_doubt() or self._has_news:
            try:
                self._retry_during_outage(self._confirm)
            except Exception as error:  # every fsspec backend has exceptions of its own
                raise UserError(
                    f"cannot renew {self.path} ({error}), so another driver may take over; fix this, then run the same "
                    "command again"
                ) from None
        if self._taken_over_by is not None:
            raise UserError(
                f"this run did not renew {self.path} in time, and the output was taken over by {self._taken_over_by}; "
                "see faceloom status for how far that run has got"
            )

    def _is_in_doubt(self) -> bool:
        """Whether this process was suspended or cut off, so that another driver may take it for dead."""
        can_wait = self._has_failed and is_remote(self.path) and find_driver() is not None
        return self._taken_over_by is None and (can_wait or clock() - self._renewed > self._expiry_s / 2)

    def _retry_during_outage(self, step: Callable[[], None]) -> None:
        driver = find_driver() if is_remote(self.path) else None
        while True:
            try:
                step()
                break
            except Exception as error:
                # A key may be allowed to write the file, but not to delete it.
                if not driver or not (_may_be_outage(error) or (is_refused(error) and self._has_failed)):
                    raise
                driver.pause("lease", f"renewing {self.path}", error)
        if driver:
            driver.end_pause("lease")

    def _claim(self) -> None:
        assert self._me is not None
        if is_remote(self.path) and (driver := find_driver()):
            renewed_at = 0.0 if self._has_failed or self._taken_over_by else self._me.renewed_at
            path: Any = self.path
            driver.claims[str(path)] = LeaseClaim(
                getattr(path.fs, "storage", ""), path.path, self._me.token, renewed_at, self.check
            )

    @suspend_guard()
    def _acquire(self, me: Holder) -> None:
        watched: bytes | None = None
        begun = 0.0
        while True:
            with exclusively(self.path) as locked:
                self._renewed = clock()
                version = _read_version(self.path) if watched and clock() - begun >= self._expiry_s else None
                found = read(self.path)
                holder = parse(found)
                is_mine = holder is not None and holder.token == me.token  # the answer to a write was lost
                expired = found is not None and found == watched and clock() - begun >= self._expiry_s
                free = found is None or is_mine or expired or (holder is not None and self._is_holder_dead(holder))
                if free:
                    me = self._succeed(me, holder)
                if found is None:
                    create(self.path, me)
                elif is_mine:
                    self._renewed = -math.inf
                elif free:
                    self._tell_of_takeover(holder)
                    if expired and holder is not None:
                        self._outlived = holder, begun
                    self._write(me, version, found)
                    if holder is not None:
                        remove_leftover(self.path, holder)
            if free:
                if not locked:
                    time.sleep(min(_SETTLE_S, self._renew_s))
                if token_of(read(self.path)) == me.token:
                    return
                continue
            if (holder is not None and holder.alive) or (watched is not None and found != watched):
                self._raise_in_use(holder)
            if watched is None:
                watched = found
                begun = clock()
                if holder is not None and (since := _find_silence(holder, self._renew_s)) is not None:
                    begun = min(begun, since)
                    continue
                logger.warning(
                    "%s belongs to %s; waiting up to %.0f s to see whether that driver is still running",
                    self.path,
                    holder or "an unknown driver",
                    self._expiry_s,
                )
            time.sleep(self._renew_s / 10)

    def _is_holder_dead(self, holder: Holder) -> bool:
        return holder.alive is False

    def _succeed(self, me: Holder, _earlier: Holder | None) -> Holder:
        """What to write in place of the earlier holder."""
        return me

    def _tell_of_takeover(self, holder: Holder | None) -> None:
        logger.warning("taking over %s from a dead driver: %s", self.path, holder or "unknown")

    def _raise_in_use(self, holder: Holder | None) -> NoReturn:
        who = str(holder) if holder is not None else "another driver"
        stop = f"stop it there (kill {holder.pid})" if holder is not None else "stop it"
        raise UserError(
            f"{self.path.parent} is in use: {who}; let it finish, or {stop}, then run the same command again"
        )

    def _run_renewal_loop(self) -> None:
        while not self._ended.wait(self._renew_s) and self._taken_over_by is None:
            had_failed = self._has_failed
            try:
                with self._block_renewals():
                    if not self._ended.is_set():
                        self._renew()
            except Exception as error:  # every fsspec backend has exceptions of its own
                if not had_failed:
                    logger.warning("could not renew %s, trying again: %s", self.path, reason(error))

    @contextmanager
    def _block_renewals(self) -> Iterator[None]:
        """Keep other renewals out during the block. Raises ``TimeoutError`` if one of them hangs."""
        if not self._renewing.acquire(timeout=self._expiry_s):
            raise TimeoutError("the storage does not respond")
        try:
            yield
        finally:
            self._renewing.release()

    def _confirm(self) -> None:
        with self._block_renewals():
            if (self._is_in_doubt() or self._has_news) and not self._is_released:
                self._renew()
                self._has_news = False

    @suspend_guard()
    def _renew(self) -> None:
        assert self._me is not None
        try:
            with exclusively(self.path):
                while self._taken_over_by is None:
                    begun, version, found = clock(), _read_version(self.path), read(self.path)
                    if found is None and self._is_in_doubt():
                        self._taken_over_by = "a driver that has ended since"
                    elif found is not None and token_of(found) != self._me.token:
                        self._taken_over_by = parse(found) or "an unknown driver"
                    else:
                        me = replace(self._me, renewed_at=time.time(), renewals=self._me.renewals + 1)
                        if self._write(replace(me, state=self._state, waiting=list_wait_reasons()), version, found):
                            self._me = me
                            self._renewed = begun
                            self._has_failed = False
                            return
        except Exception:
            self._has_failed = True
            raise
        finally:
            self._claim()

    def _write(self, me: Holder, version: str | None, found: bytes | None) -> bool:
        if version and found is not None:
            return _replace_if_unchanged(self.path, me, version, found)
        write(self.path, me)
        return True

    @suspend_guard()
    def _release(self) -> None:
        assert self._me is not None
        if is_remote(self.path):
            self._confirm()  # nobody may take over between the reading and the removal
        with self._block_renewals(), exclusively(self.path):
            if token_of(read(self.path)) == self._me.token:
                self._is_released = True
                remove(self.path)
            if self._taken_over_by is None and (driver := find_driver()):
                driver.claims.pop(str(self.path), None)
                driver.publish_state()
