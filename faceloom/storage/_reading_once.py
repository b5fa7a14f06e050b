"""Lets the many readers behind one answer share what they read."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import wraps
from typing import Any, ParamSpec, TypeVar, cast

_P = ParamSpec("_P")
_T = TypeVar("_T")
_read_cache: ContextVar[dict[object, Any] | None] = ContextVar("read_once", default=None)


@contextmanager
def cache_reads() -> Iterator[None]:
    """In this block, which must write nothing, each :func:`cacheable_read` function runs once for the same arguments."""
    known = _read_cache.get()
    token = _read_cache.set({} if known is None else known)
    try:
        yield
    finally:
        _read_cache.reset(token)


def cacheable_read(read: Callable[_P, _T]) -> Callable[_P, _T]:
    """Mark a function with hashable arguments, whose result nobody changes."""

    @wraps(read)
    def read_once(*args: _P.args, **kwargs: _P.kwargs) -> _T:
        if (known := _read_cache.get()) is None:
            return read(*args, **kwargs)
        if (key := (read, args, *kwargs.items())) not in known:
            known[key] = read(*args, **kwargs)
        return cast(_T, known[key])

    return read_once
