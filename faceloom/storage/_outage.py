"""An outage: a storage that has worked is unreachable or busy, or refuses the credentials. Only the driver waits for long."""

import math
import time
from logging import getLogger

from faceloom.errors import UserError
from faceloom.host._waiting import set_wait_reason
from faceloom.storage.transfers import current

logger = getLogger("faceloom.transfers")

NEVER_WORKED_PREFIX = "no worker has been able to use the storage: "
"""Begins the text of an :class:`OutageError` that is not worth waiting for."""
RENEW_CREDENTIALS_SUFFIX = "; renew the credentials on the driver and on every node"
"""Ends the text of an :class:`OutageError` that only the user can end."""
_SHORTEST_PAUSE_S = 1.0
_LONGEST_PAUSE_S = 30.0
_LOG_EVERY_S = 300.0


class OutageError(BaseException):
    """A worker has met an outage. The driver repeats its work later.

    Like ``KeyboardInterrupt``, it is no ``Exception``, so that no handler makes a verdict on a file of it. Ray passes it on
    as the ``cause`` of a ``RayTaskError``, and the worker lives on.
    """


class OutageTimer:
    """Times the tries during an outage, and says what the run waits for. It never sleeps.

    ``wait_s`` is ``storage.wait_s`` of the current configuration by default.
    """

    def __init__(self, wait_s: float | None = None) -> None:
        self._wait_s = current().config.wait_s if wait_s is None else wait_s
        self._begun = 0.0
        self._logged: dict[bool, float] = {}
        self.reason: str | None = None
        """What the run waits for, from :meth:`record_failure` until :meth:`end`. ``faceloom status`` shows it."""

    def record_failure(self, error: BaseException) -> float:
        """Record a failed try, and return the seconds until the next. Raises :class:`UserError` after ``wait_s``."""
        now = time.monotonic()
        told = getattr(error, "cause", None) or error
        if str(told).startswith(NEVER_WORKED_PREFIX):
            self.end()
            raise UserError(str(told)) from None
        if self.reason is None:
            self._begun = now
            self._logged = {}
        age_s = now - self._begun
        if age_s >= self._wait_s:
            self.end()
            raise UserError(
                f"gave up after storage.wait_s, {self._wait_s:g} s: {told}; the same command resumes the run"
            ) from None
        self.reason = f"waiting for the storage: {told}"
        set_wait_reason(self, self.reason)
        needs_user = (
            RENEW_CREDENTIALS_SUFFIX in self.reason
        )  # an earlier line about a busy storage must not hold this one back
        if now - self._logged.get(needs_user, -math.inf) >= _LOG_EVERY_S:
            self._logged[needs_user] = now
            logger.warning("%s; giving up in %.0f min (storage.wait_s)", self.reason, (self._wait_s - age_s) / 60)
        return min(max(age_s / 4, _SHORTEST_PAUSE_S), _LONGEST_PAUSE_S, self._wait_s - age_s)

    def end(self) -> None:
        """The outage is over, if there was one. The next has the whole of ``wait_s`` again."""
        self.reason = None
        set_wait_reason(self, None)
