"""Disconnect from Ray without the segmentation fault that ``ray.shutdown`` can cause on a busy machine.

A driver runs a gRPC server, whose replies are sent by a thread pool that lives as long as the process. ``ray.shutdown``
queues a last reply to each pending long poll, and then frees the server without waiting for the pool. If the pool's
thread gets no processor for a few milliseconds, it reads freed memory.

Ray's native library has functions that stop and replace the pool, but it calls neither for a driver, and has no Python
bindings for them. This module calls them through ``ctypes``.
"""

import ctypes
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

from faceloom.runtime.lazy_ray import ray

_STOP_POOL_SYMBOL = "_ZN3ray3rpc23DrainServerCallExecutorEv"
"""``void ray::rpc::DrainServerCallExecutor()`` sends the queued replies, and then joins the pool's threads."""
_REPLACE_POOL_SYMBOL = "_ZN3ray3rpc23ResetServerCallExecutorEv"
"""``void ray::rpc::ResetServerCallExecutor()`` starts a new pool, and discards what was queued on the stopped one."""


def disconnect() -> None:
    """Close this process's connection to Ray, and stop the cluster if this process started it.

    Use this instead of ``ray.shutdown``. It may be called without a connection, and the process can connect again later.
    """
    if "ray" not in sys.modules:
        return
    with _suspend_replies() if ray.is_initialized() else nullcontext():
        ray.shutdown()


@contextmanager
def _suspend_replies() -> Iterator[None]:
    """Discard the replies that Ray's server queues during the block, unless this build of Ray lacks the functions for it."""
    from ray import _raylet

    library = ctypes.CDLL(_raylet.__file__)
    if not (hasattr(library, _STOP_POOL_SYMBOL) and hasattr(library, _REPLACE_POOL_SYMBOL)):
        yield
        return

    try:
        library[_STOP_POOL_SYMBOL]()
        yield
    finally:
        library[_REPLACE_POOL_SYMBOL]()  # Without a running pool, the next connection would never reply.
