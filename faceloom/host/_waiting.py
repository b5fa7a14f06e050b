"""What this process waits for. Its leases publish that, and ``faceloom status`` shows it."""

from collections.abc import Hashable

_wait_reasons: dict[Hashable, str] = {}


def set_wait_reason(key: Hashable, reason: str | None) -> None:
    """Record a line such as "waiting for 3 nodes" under ``key``. None ends that wait. Any thread may call this."""
    if reason is None:
        _wait_reasons.pop(key, None)
    else:
        _wait_reasons[key] = reason


def list_wait_reasons() -> tuple[str, ...]:
    """The present reasons, each once."""
    return tuple(dict.fromkeys(_wait_reasons.copy().values()))
