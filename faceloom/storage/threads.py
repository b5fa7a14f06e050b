"""Run reads from remote storage concurrently, while holding only a few of their results in memory."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from typing import TypeVar

_T = TypeVar("_T")
_R = TypeVar("_R")


def map_ahead(function: Callable[[_T], _R], items: Iterable[_T], num_threads: int = 8) -> Iterator[_R]:
    """Yield ``function(item)`` for each item, in order, with up to ``num_threads`` calls running ahead.

    Each call sees the caller's context variables, which carry the storage settings. The threads end with the iteration,
    so that a forked process never inherits a dead pool.
    """
    futures = deque[Future[_R]]()
    with ThreadPoolExecutor(num_threads, thread_name_prefix="map-ahead") as pool:
        for item in items:
            futures.append(pool.submit(copy_context().run, function, item))
            if len(futures) == num_threads:
                yield futures.popleft().result()
        while futures:
            yield futures.popleft().result()
