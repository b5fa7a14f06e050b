"""A lease keeps a second driver away from an output. It is a file there, which a dead driver cannot hold for ever.

The file names its driver. The driver rewrites it every few seconds, together with the state of the run, so that ``faceloom
status`` can read it from anywhere. A new driver that finds another driver's file first looks for that process. If it ran on
this machine and has ended, the lease is free. Otherwise, the new driver watches the file. If the file changes, the lease is
held; if it stays the same for a minute, the new driver takes over. The clocks of two machines are never compared. A driver
that was suspended and lost its lease meanwhile stops before it commits anything more.

Where folders can be locked (on a local disk), taking over is atomic. Elsewhere (NFS, object stores), the new driver writes
the file, waits and reads it back. If two drivers take over at once, the last one to write has the lease. If a write takes
longer than that wait, both may continue until the next renewal. S3 rules this out for a lease that nobody holds, but
not for that of a dead driver.
"""

import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from logging import getLogger
from types import TracebackType
from typing import Any, NoReturn

from faceloom.errors import UserError
from faceloom.host._waiting import list_waiting
from faceloom.runtime.lease_file import (
    RENEW_S,
    Holder,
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
from faceloom.storage.location import AnyPath, location

logger = getLogger("faceloom.lease")

EXPIRY_S = 60.0
"""How long a file must stay unchanged before its driver counts as dead."""
_SETTLE_S = 2.0
_held: list["Lease"] = []


def _check_held() -> None:
    """Call :meth:`Lease.check` for every lease that this process holds."""
    for lease in _held.copy():
        lease.check()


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
        self._taken_over_by: Holder | None = None
        self._renewed = 0.0
        self._renewing = threading.Lock()
        self._ended = threading.Event()

    def __enter__(self) -> "Lease":
        me = Holder.this_process(self._doing)
        try:
            self._take(me)
        except UserError:
            raise
        except Exception as error:  # every fsspec backend has exceptions of its own
            raise UserError(f"cannot write {self.path}: {error}; free some space or fix the permissions") from None
        self._me, self._renewed = me, clock()
        _held.append(self)
        threading.Thread(target=self._renew_on, name="lease", daemon=True).start()
        return self

    def __exit__(
        self, _kind: type[BaseException] | None, _error: BaseException | None, _: TracebackType | None
    ) -> None:
        self._ended.set()
        _held.remove(self)
        assert self._me is not None
        try:
            with self._no_renewal(), exclusively(self.path):
                if token_of(read(self.path)) == self._me.token:
                    remove(self.path)
        except Exception as error:  # every fsspec backend has exceptions of its own
            logger.warning(
                "could not remove %s (%s); a run on another machine will first wait for it to expire", self.path, error
            )

    def tell(self, state: Mapping[str, Any]) -> None:
        """Set the state of the run, anything that JSON can represent. The next renewal writes it."""
        self._state = state

    def check(self) -> None:
        """Raise :class:`UserError` unless this driver still holds the lease. Costs nothing while renewals succeed."""
        if self._taken_over_by is None and clock() - self._renewed > self._expiry_s / 2:
            # This process was suspended, or the storage is unreachable. Another driver may take this one for dead.
            try:
                self._renew()
            except Exception as error:  # every fsspec backend has exceptions of its own
                raise UserError(
                    f"cannot renew {self.path} ({error}), so another driver may take over; fix this, then run the same "
                    "command again"
                ) from None
        if self._taken_over_by is not None:
            raise UserError(
                f"this run did not renew {self.path} in time, and the output was taken over by {self._taken_over_by}; "
                "the run continues there: see faceloom status"
            )

    def _take(self, me: Holder) -> None:
        watched: bytes | None = None
        begun = 0.0
        while True:
            with exclusively(self.path) as locked:
                found = read(self.path)
                holder = parse(found)
                expired = found is not None and found == watched and clock() - begun >= self._expiry_s
                free = found is None or expired or (holder is not None and holder.alive is False)
                if found is None:
                    create(self.path, me)
                elif free:
                    logger.warning("taking over %s from a dead driver: %s", self.path, holder or "unknown")
                    write(self.path, me)
                    if holder is not None:
                        remove_leftover(self.path, holder)
            if free:
                if not locked:
                    time.sleep(min(_SETTLE_S, self._renew_s))
                if token_of(read(self.path)) == me.token:
                    return
                continue
            if (holder is not None and holder.alive) or (watched is not None and found != watched):
                self._refuse(holder)
            if watched is None:
                watched, begun = found, clock()
                logger.warning(
                    "%s belongs to %s; waiting up to %.0f s to see whether that driver is still running",
                    self.path,
                    holder or "an unknown driver",
                    self._expiry_s,
                )
            time.sleep(self._renew_s / 10)

    def _refuse(self, holder: Holder | None) -> NoReturn:
        who = str(holder) if holder is not None else "another driver"
        stop = f"stop it there (kill {holder.pid})" if holder is not None else "stop it"
        raise UserError(
            f"{self.path.parent} is in use: {who}; let it finish, or {stop}, then run the same command again"
        )

    def _renew_on(self) -> None:
        while not self._ended.wait(self._renew_s) and self._taken_over_by is None:
            try:
                self._renew()
            except Exception as error:  # every fsspec backend has exceptions of its own
                logger.warning("could not renew %s, trying again: %s", self.path, error)

    @contextmanager
    def _no_renewal(self) -> Iterator[None]:
        """Keep other renewals out during the block. Raises ``TimeoutError`` if one of them hangs."""
        if not self._renewing.acquire(timeout=self._expiry_s):
            raise TimeoutError("the storage does not respond")
        try:
            yield
        finally:
            self._renewing.release()

    def _renew(self) -> None:
        assert self._me is not None
        with self._no_renewal(), exclusively(self.path):
            if self._ended.is_set():
                return
            found = read(self.path)
            if found is not None and token_of(found) != self._me.token:
                self._taken_over_by = parse(found) or replace(self._me, host="an unknown host", pid=0)
                return
            now = time.time()
            self._me = replace(
                self._me, renewed_at=now, renewals=self._me.renewals + 1, state=self._state, waiting=list_waiting()
            )
            write(self.path, self._me)
            self._renewed = clock()
