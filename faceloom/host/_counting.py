"""Lets a long loop show how far it is, without knowing who displays that."""

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TypeVar

from faceloom.host._plural import pluralize

_EVERY_S = 10.0
_T = TypeVar("_T")
Display = Callable[[int, int | None, str], None]
"""Gets the number that is done, the total if it is known, and the unit in the singular."""

_display: ContextVar[Display | None] = ContextVar("display", default=None)


@contextmanager
def use_progress_display(display: Display | None) -> Iterator[None]:
    """Send the counts of all loops in the block to ``display``."""
    token = _display.set(display)
    try:
        yield
    finally:
        _display.reset(token)


def iter_with_progress(items: Iterable[_T], total: int | None, unit: str) -> Iterator[_T]:
    """Yield ``items``, and count each when it is done. A single item is not shown: it would hide the loop around it."""
    display = None if total == 1 else _display.get()
    for done, item in enumerate(items, 1):
        yield item
        if display is not None:
            display(done, total, unit)


def format_count(done: int, total: int | None, unit: str) -> str:
    """Such as ``3 of 30 blocks``."""
    return pluralize(done, unit) if total is None else f"{done} of {pluralize(total, unit)}"


class ProgressThrottle:
    """Lets a count through every 10 s."""

    def __init__(self) -> None:
        self._shown_s = self._counted_s = time.monotonic()

    def is_due(self, done: int) -> bool:
        """Call it for every count."""
        before_s = self._counted_s
        self._counted_s = time.monotonic()
        if self._counted_s - self._shown_s < _EVERY_S:
            return False
        self._shown_s = self._counted_s
        return done > 1 or self._counted_s - before_s < 1  # a new loop after other work may be over at once
