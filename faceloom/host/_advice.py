"""Suppress the advice of commands that another command runs, since that one chooses the settings and the next step
itself.

Advice is any line of output that starts with ``note:``, ``try:``, ``see:`` or ``next:``.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_ADVICE_PREFIXES = ("note:", "try:", "see:", "next:")
_is_hidden = ContextVar("advice is hidden", default=False)


@contextmanager
def hide_advice() -> Iterator[None]:
    """Make :func:`filter_advice` drop advice within the ``with`` block. Results, warnings and errors are still printed."""
    token = _is_hidden.set(True)
    try:
        yield
    finally:
        _is_hidden.reset(token)


def filter_advice(lines: Iterable[str]) -> Iterator[str]:
    """Yield the lines to print. Within :func:`hide_advice`, this omits advice and the indented lines that continue it."""
    is_advice = False
    for line in lines:
        is_advice = line.startswith(_ADVICE_PREFIXES) or (is_advice and line.startswith(" "))
        if not (is_advice and _is_hidden.get()):
            yield line
