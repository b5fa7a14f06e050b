"""Hold back one kind of work during a storage outage, and retry it after a delay.

Workers report an outage by raising :class:`OutageError`. Times in this module are seconds on the monotonic clock.
"""

import math
import time
from collections.abc import Callable
from typing import Any

from faceloom.runtime import executor
from faceloom.runtime.call_errors import LocalCallError, find_cause, list_call_errors
from faceloom.runtime.executor import Ref
from faceloom.runtime.nodes.roster import check_nodes, was_misplaced
from faceloom.storage.outage import OutageError, OutageTimer


def is_outage(error: BaseException) -> bool:
    """Return whether a call failed because of a storage outage."""
    return isinstance(find_cause(error), OutageError)


class OutagePause:
    """A back-off timer that says when work that failed in a storage outage may be tried again."""

    def __init__(self) -> None:
        self._outage = OutageTimer()
        self._began = self._until = -math.inf

    @property
    def is_active(self) -> bool:
        """Whether an outage was recorded and no work has succeeded since."""
        return self._outage.reason is not None

    @property
    def remaining_s(self) -> float:
        """The seconds until work may be tried again, or 0 if it may start now."""
        return max(0.0, self._until - time.monotonic())

    def has_outage_since(self, since: float) -> bool:
        """Return whether a pause lasted beyond the time ``since``."""
        return since < self._until

    def begin(self, error: BaseException) -> bool:
        """Start or extend the pause if ``error`` is an outage, and return whether it is one.

        Raises:
            UserError: If the outage has lasted for ``storage.wait_s``, or if no worker has ever been able to use the
                storage.
        """
        if not is_outage(error):
            return False
        if not self.is_active:
            self._began = time.monotonic()

        # `record_failure` returns the seconds until the next try, which grow with the age of the outage.
        self._until = time.monotonic() + self._outage.record_failure(error)
        return True

    def end(self, since: float = math.inf) -> None:
        """Record that the outage is over.

        Args:
            since: When the work that succeeded began. Work that began before the outage proves nothing, and is ignored.
                By default, the outage ends unconditionally.
        """
        if since > self._began:
            self._outage.end()


def run_task_with_retries(start_task: Callable[[], Ref]) -> Any:
    """Start a task and return its result.

    The task is started again after a storage outage, and if it may have run on a node that has not passed its check.
    """
    pause = OutagePause()
    try:
        while True:
            started_at = time.monotonic()

            # Run the checks that are due, so that a faulty node is excluded before the task is placed.
            check_nodes()
            try:
                return executor.get(start_task())
            except LocalCallError as error:
                raise error.cause or error from None
            except list_call_errors() as error:
                if find_cause(error) is None or not (pause.begin(error) or was_misplaced(error, started_at)):
                    raise
            time.sleep(pause.remaining_s)
    finally:
        pause.end()
