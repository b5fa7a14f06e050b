"""Record what this process is currently waiting for.

The process publishes the reasons in its lease files, which keep a second command from doing the same work, and
``faceloom status`` displays them.
"""

from collections.abc import Hashable

_wait_reasons: dict[Hashable, str] = {}


def set_wait_reason(key: Hashable, reason: str | None) -> None:
    """Record a reason such as "waiting for 3 nodes" under ``key``, or clear it by passing None. Any thread may call this."""
    if reason is None:
        _wait_reasons.pop(key, None)
    else:
        _wait_reasons[key] = reason


def list_wait_reasons() -> tuple[str, ...]:
    """Return the current reasons for waiting, without duplicates."""
    return tuple(dict.fromkeys(_wait_reasons.copy().values()))
