"""Holds back one kind of work while its storage is away."""

import math
import time

from ray.exceptions import RayTaskError

from faceloom.storage._outage import Outage, OutageError


def is_outage(error: BaseException) -> bool:
    """Whether a call on Ray has failed because its storage is away."""
    return isinstance(error, RayTaskError) and isinstance(error.cause, OutageError)


class Pause:
    """Says when work that has met an outage may be tried again."""

    def __init__(self) -> None:
        self._outage = Outage()
        self._failed = self._until = -math.inf

    @property
    def is_on(self) -> bool:
        """Whether no work has succeeded since the last outage."""
        return self._outage.reason is not None

    @property
    def left_s(self) -> float:
        """0 if work may start."""
        return max(0.0, self._until - time.monotonic())

    def begin(self, error: BaseException) -> bool:
        """Pause if ``error`` is an outage, and say whether it is. Raises :class:`UserError` after ``storage.wait_s``."""
        if not is_outage(error):
            return False
        self._failed = time.monotonic()
        self._until = self._failed + self._outage.note(error)
        return True

    def end(self, since: float = math.inf) -> None:
        """Work that began at ``since`` has succeeded. That proves nothing if other work has failed meanwhile."""
        if since > self._failed:
            self._outage.end()
