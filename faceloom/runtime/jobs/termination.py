"""Make SIGTERM, with which a scheduler stops a job, unwind the main thread in the same way as Ctrl-C."""

import math
import signal
import threading
import time
from types import FrameType
from typing import Any, ClassVar

from faceloom.storage.runs import find_driver

SIGTERM_EXIT_CODE = 128 + signal.SIGTERM
_IGNORE_REPEATS_S = 10.0
"""How long further signals are ignored after a SIGTERM.

Slurm signals each process of a job, and wrappers pass the signal on. Such a repeat must not interrupt the clean-up.
"""


def is_caused_by_interrupt(error: BaseException) -> bool:
    """Return whether ``error`` is a ``KeyboardInterrupt`` or was raised while handling one.

    Libraries turn an interruption into errors of their own.
    """
    cause: BaseException | None = error
    while cause is not None and not isinstance(cause, KeyboardInterrupt):
        cause = cause.__context__
    return cause is not None


class SigtermHandler:
    """A context manager in which SIGTERM raises ``KeyboardInterrupt``.

    It does nothing if it is nested in another one, or is entered outside the main thread.
    """

    _is_handled: ClassVar[bool] = False

    def __init__(self) -> None:
        self._received_at = -math.inf
        self._is_outermost = False
        self._previous_handler: Any = None

    @property
    def received(self) -> bool:
        """Whether this handler has received SIGTERM.

        The exception does not show that, because libraries may turn the interruption into errors of their own.
        """
        return self._received_at > -math.inf

    def __enter__(self) -> "SigtermHandler":
        self._is_outermost = not SigtermHandler._is_handled and threading.current_thread() is threading.main_thread()
        if self._is_outermost:
            self._previous_handler = signal.signal(signal.SIGTERM, self._interrupt)
            SigtermHandler._is_handled = True
        return self

    def __exit__(self, *_: object) -> None:
        if self._is_outermost:
            SigtermHandler._is_handled = False
            signal.signal(signal.SIGTERM, signal.SIG_DFL if self._previous_handler is None else self._previous_handler)

    def _interrupt(self, _number: int, _frame: FrameType | None) -> None:
        """Raise ``KeyboardInterrupt`` and wake the run's waiting threads, unless the signal repeats a recent one."""
        if time.monotonic() - self._received_at < _IGNORE_REPEATS_S:
            return
        self._received_at = time.monotonic()
        if driver := find_driver():
            # This process is running a long command, whose other threads may be waiting for remote storage to come
            # back. The event ends their wait.
            driver.stopped.set()
        raise KeyboardInterrupt  # Ray would lose the exit code of a SystemExit.
