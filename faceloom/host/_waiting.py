"""What this process waits for. Its leases publish that, and ``faceloom status`` shows it."""

from collections.abc import Hashable

_reasons: dict[Hashable, str] = {}


def set_waiting(key: Hashable, reason: str | None) -> None:
    """Record a line such as "waiting for 3 nodes" under ``key``. None ends that wait. Any thread may call this."""
    if reason is None:
        _reasons.pop(key, None)
    else:
        _reasons[key] = reason


def list_waiting() -> tuple[str, ...]:
    """The present reasons, each once."""
    return tuple(dict.fromkeys(_reasons.copy().values()))
