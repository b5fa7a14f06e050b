"""Let a long loop report its progress without knowing how that is displayed."""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from faceloom.host.messages.plural import pluralize

_REPORT_INTERVAL_S = 10.0
Display = Callable[[int, int | None, str], None]
"""A callback that receives the number of finished items, the total if it is known, and the unit as a singular noun."""

_display: ContextVar[Display | None] = ContextVar("display", default=None)


@contextmanager
def use_progress_display(display: Display | None) -> Iterator[None]:
    """Send the progress of every :func:`iter_with_progress` loop in the ``with`` block to ``display``."""
    token = _display.set(display)
    try:
        yield
    finally:
        _display.reset(token)


def iter_with_progress[T](items: Iterable[T], total: int | None, unit: str) -> Iterator[T]:
    """Yield the items, and report progress to the current display after each has been processed.

    If ``total`` is 1, nothing is reported, because that would hide the progress of an enclosing loop.
    """
    display = None if total == 1 else _display.get()
    for num_done, item in enumerate(items, 1):
        yield item
        if display is not None:
            display(num_done, total, unit)


def format_count(done: int, total: int | None, unit: str) -> str:
    """Format progress as text such as ``3 of 30 blocks``, or ``3 blocks`` if the total is unknown."""
    return pluralize(done, unit) if total is None else f"{done} of {pluralize(total, unit)}"


class ProgressThrottle:
    """Limits progress reports to one every 10 seconds."""

    def __init__(self) -> None:
        self._shown_s = self._counted_s = time.monotonic()

    def is_due(self, done: int) -> bool:
        """Return whether to display the count ``done`` now. Call this for every count."""
        previous_count_s = self._counted_s
        self._counted_s = time.monotonic()
        if self._counted_s - self._shown_s < _REPORT_INTERVAL_S:
            return False
        self._shown_s = self._counted_s

        # Skip a loop's first count if the previous call was a second or more ago. The time has then probably gone into
        # other work, and this loop may still finish at once.
        return done > 1 or self._counted_s - previous_count_s < 1
