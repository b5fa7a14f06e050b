"""Measure the memory of a worker process, and enforce a limit that ends the call that exceeds it.

The kernel's own limits count address space, or kill without a message. This limit looks at resident memory and raises
an exception in the call. It kills the process only if the exception has no effect.

Only the process's private memory counts. Ray's object store is mapped into every worker, and the pages of each object
that a worker has read stay resident there, although they are in memory only once and another process frees them. Ray
itself leaves them out in the same way when it monitors its workers.
"""

import os
import signal
import threading
import time
from types import FrameType

from faceloom.host import processes

_POLL_INTERVAL_S = 0.2
"""The interval at which the memory is measured."""
_GRACE_S = 5.0
"""How long the process may stay above its limit before it is killed."""


class MemoryLimitError(MemoryError):
    """The process exceeded its memory limit during the call in which this is raised."""


def resident_mib() -> float:
    """Return the resident memory of this process in MiB, without file-backed and shared pages."""
    return processes.measure_private_bytes() / 2**20


def limit_memory(mib: int) -> None:
    """Raise :class:`MemoryLimitError` in the main thread whenever :func:`resident_mib` is above ``mib``.

    Call this from the main thread. If native code does not return to the interpreter, or a library swallows the error, the
    process is killed after five seconds. A Python thread does that, so it waits for native code to release the GIL.
    """

    def handle(_number: int, _frame: FrameType | None) -> None:
        if resident_mib() > mib:
            raise MemoryLimitError(f"the process uses more than {mib} MiB of memory")

    signal.signal(signal.SIGUSR1, handle)
    threading.Thread(target=_watch, args=(mib, threading.main_thread().ident), daemon=True).start()


def _watch(limit_mib: int, main_thread_id: int) -> None:
    """Poll the memory for ever, signal the main thread while it is above the limit, and kill the process if that lasts."""
    exceeded_since = None
    while True:
        time.sleep(_POLL_INTERVAL_S)
        if resident_mib() <= limit_mib:
            exceeded_since = None
            continue
        exceeded_since = exceeded_since or time.monotonic()
        if time.monotonic() - exceeded_since > _GRACE_S:
            os.kill(os.getpid(), signal.SIGKILL)
        signal.pthread_kill(main_thread_id, signal.SIGUSR1)
