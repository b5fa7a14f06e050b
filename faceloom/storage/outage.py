"""Signal an outage of remote storage, and time the tries while a run waits for it to end.

Only the driver waits for long. Its Ray workers raise :class:`OutageError` instead.
"""

import math
import time
from logging import getLogger

from faceloom.errors import UserError
from faceloom.host.messages.wait_reasons import set_wait_reason
from faceloom.storage.transfers import current

logger = getLogger(__name__)

NEVER_WORKED_PREFIX = "no worker has been able to use the storage: "
"""The start of the message of an :class:`OutageError` that is not worth waiting for."""
RENEW_CREDENTIALS_SUFFIX = "; renew the credentials on the driver and on every node"
"""The end of the message of an :class:`OutageError` that only the user can resolve."""
_MIN_PAUSE_S = 1.0
_LONGEST_PAUSE_S = 30.0
_LOG_EVERY_S = 300.0


class OutageError(BaseException):
    """Raised by a worker that has met an outage. The driver repeats the worker's task later.

    Like ``KeyboardInterrupt``, it does not derive from ``Exception``, so that no handler records it as the failure of a
    file. Ray passes it on as the ``cause`` of a ``RayTaskError``, and the worker stays alive.
    """


class OutageTimer:
    """Schedules the tries during an outage, and reports what the run is waiting for. It never sleeps itself.

    Args:
        wait_s: How long an outage may last. The default is ``storage.wait_s`` of the current configuration.
    """

    def __init__(self, wait_s: float | None = None) -> None:
        self._wait_s = current().config.wait_s if wait_s is None else wait_s
        self._started_at = 0.0
        self._logged_at: dict[bool, float] = {}
        """When a warning was last logged, keyed by whether it asked the user to renew the credentials."""
        self.reason: str | None = None
        """What the run is waiting for, from :meth:`record_failure` until :meth:`end`. ``faceloom status`` shows it."""

    def record_failure(self, error: BaseException) -> float:
        """Record a failed try, and return the seconds to wait before the next one. The pauses grow with the outage's age.

        Raises:
            UserError: If the outage has lasted ``wait_s``, or if no worker has ever been able to use the storage.
        """
        now = time.monotonic()
        cause = getattr(error, "cause", None) or error
        if str(cause).startswith(NEVER_WORKED_PREFIX):
            self.end()
            raise UserError(str(cause)) from None

        if self.reason is None:
            self._started_at = now
            self._logged_at = {}
        age_s = now - self._started_at
        if age_s >= self._wait_s:
            self.end()
            raise UserError(
                f"gave up after storage.wait_s, {self._wait_s:g} s: {cause}; run the same command again to resume"
            ) from None

        self.reason = f"waiting for the storage: {cause}"
        set_wait_reason(self, self.reason)
        # Rate-limit the two kinds of warning separately, so that an earlier line about a busy storage does not delay
        # the request to renew the credentials.
        needs_user = RENEW_CREDENTIALS_SUFFIX in self.reason
        if now - self._logged_at.get(needs_user, -math.inf) >= _LOG_EVERY_S:
            self._logged_at[needs_user] = now
            logger.warning("%s; giving up in %.0f min (storage.wait_s)", self.reason, (self._wait_s - age_s) / 60)
        return min(max(age_s / 4, _MIN_PAUSE_S), _LONGEST_PAUSE_S, self._wait_s - age_s)

    def end(self) -> None:
        """End the current outage, if there is one. The next outage may again last the whole of ``wait_s``."""
        self.reason = None
        set_wait_reason(self, None)
