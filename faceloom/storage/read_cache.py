"""Cache reads for the duration of a block, so that the many functions behind one query do not read the same file again."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import wraps
from typing import Any, cast

read_cache: ContextVar[dict[object, Any] | None] = ContextVar("read_once", default=None)
"""Maps a function and its arguments to the result. It is None outside a :func:`cache_reads` block."""


@contextmanager
def cache_reads() -> Iterator[None]:
    """Run each :func:`cacheable_read` function only once for the same arguments within the block.

    The block must not write, because the cache is never invalidated. Nested blocks share one cache.
    """
    outer_cache = read_cache.get()
    token = read_cache.set({} if outer_cache is None else outer_cache)
    try:
        yield
    finally:
        read_cache.reset(token)


def cacheable_read[**P, T](read: Callable[P, T]) -> Callable[P, T]:
    """Decorate a function so that its results are cached within a :func:`cache_reads` block.

    Its arguments must be hashable, and callers must not modify its result.
    """

    @wraps(read)
    def read_once(*args: P.args, **kwargs: P.kwargs) -> T:
        if (cache := read_cache.get()) is None:
            return read(*args, **kwargs)
        if (key := (read, args, *kwargs.items())) not in cache:
            cache[key] = read(*args, **kwargs)
        return cast(T, cache[key])

    return read_once
