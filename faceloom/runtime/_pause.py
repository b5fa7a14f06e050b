"""Holds back one kind of work while its storage is away."""

import math
import time
from collections.abc import Callable
from typing import Any

import ray
from ray.exceptions import RayTaskError

from faceloom.runtime._nodes.roster import check_nodes, was_misplaced
from faceloom.storage._outage import OutageError, OutageTimer


def is_outage(error: BaseException) -> bool:
    """Whether a call on Ray has failed because its storage is away."""
    return isinstance(error, RayTaskError) and isinstance(error.cause, OutageError)


class OutagePause:
    """Says when work that has met an outage may be tried again."""

    def __init__(self) -> None:
        self._outage = OutageTimer()
        self._began = self._until = -math.inf

    @property
    def is_active(self) -> bool:
        """Whether no work has succeeded since the last outage."""
        return self._outage.reason is not None

    @property
    def remaining_s(self) -> float:
        """0 if work may start."""
        return max(0.0, self._until - time.monotonic())

    def has_outage_since(self, since: float) -> bool:
        """Whether there was an outage after this time."""
        return since < self._until

    def begin(self, error: BaseException) -> bool:
        """Pause if ``error`` is an outage, and say whether it is. Raises :class:`UserError` after ``storage.wait_s``."""
        if not is_outage(error):
            return False
        if not self.is_active:
            self._began = time.monotonic()
        self._until = time.monotonic() + self._outage.record_failure(error)
        return True

    def end(self, since: float = math.inf) -> None:
        """Work that began at ``since`` has succeeded. That proves nothing if it began before the outage."""
        if since > self._began:
            self._outage.end()


def run_task_with_retries(start: Callable[[], ray.ObjectRef]) -> Any:
    """The result of the task that ``start`` starts. After an outage or on an unfit node, it is started again."""
    pause = OutagePause()
    try:
        while True:
            since = time.monotonic()
            check_nodes()
            try:
                return ray.get(start())
            except RayTaskError as error:
                if not (pause.begin(error) or was_misplaced(error, since)):
                    raise
            time.sleep(pause.remaining_s)
    finally:
        pause.end()
