"""Counts what this process asks of Ray."""

from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from unittest.mock import patch

from ray.actor import ActorClass, ActorHandle
from ray.remote_function import RemoteFunction

_SUBMITTING = {
    "tasks": (RemoteFunction, "_remote"),
    "actors": (ActorClass, "_remote"),
    "methods": (ActorHandle, "_actor_method_call"),
}


@contextmanager
def counting_calls() -> Iterator[Counter[str]]:
    """The ``tasks`` and ``actors`` that are started in the block, and the calls of actors' ``methods``."""
    calls = Counter[str]()

    def count(kind, submit):
        def counted(*given, **named):
            calls[kind] += 1
            return submit(*given, **named)

        return counted

    with ExitStack() as stack:
        for kind, (owner, name) in _SUBMITTING.items():
            stack.enter_context(patch.object(owner, name, count(kind, getattr(owner, name))))
        yield calls
