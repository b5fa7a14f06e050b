"""Lets a long loop show how far it is, without knowing who displays that."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TypeVar

_T = TypeVar("_T")
Display = Callable[[int, int | None, str], None]
"""Gets the number that is done, the total if it is known, and the unit in the singular."""

_display: ContextVar[Display | None] = ContextVar("display", default=None)


@contextmanager
def showing_counts(display: Display | None) -> Iterator[None]:
    """Send the counts of all loops in the block to ``display``."""
    token = _display.set(display)
    try:
        yield
    finally:
        _display.reset(token)


def counting(items: Iterable[_T], total: int | None, unit: str) -> Iterator[_T]:
    """Yield ``items``, and count each when it is done. A single item is not shown: it would hide the loop around it."""
    display = None if total == 1 else _display.get()
    for done, item in enumerate(items, 1):
        yield item
        if display is not None:
            display(done, total, unit)
