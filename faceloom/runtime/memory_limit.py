"""The memory of a worker process: how much it uses, and a limit that ends the call that exceeds it.

The kernel's own limits count address space, or kill without a message. This one looks at resident memory and raises an
exception in the call. It kills the process only if the exception has no effect.

Only memory of the process's own counts. Ray's object store is mapped into every worker, and the pages of each object that a
worker has read stay resident there, although they are in memory once and another process frees them. Ray itself leaves them
out in the same way when it judges its workers.
"""

import os
import signal
import threading
import time
from types import FrameType

from faceloom.host import _processes

_LOOK_S = 0.2
_GRACE_S = 5.0


class MemoryLimitError(MemoryError):
    """The process exceeded its memory limit during the call in which this is raised."""


def resident_mib() -> float:
    """Resident memory of this process in MiB, without the pages of files and of memory that is shared."""
    return _processes.measure_private_bytes() / 2**20


def limit_memory(mib: int) -> None:
    """Raise :class:`MemoryLimitError` in the main thread whenever :func:`resident_mib` is above ``mib``.

    Call this from the main thread. If native code does not return to the interpreter, or a library swallows the error, the
    process is killed after five seconds.
    """

    def handle(_number: int, _frame: FrameType | None) -> None:
        if resident_mib() > mib:
            raise MemoryLimitError(f"the process uses more than {mib} MiB of memory")

    signal.signal(signal.SIGUSR1, handle)
    threading.Thread(target=_watch, args=(mib, threading.main_thread().ident), daemon=True).start()


def _watch(mib: int, thread: int) -> None:
    since = None
    while True:
        time.sleep(_LOOK_S)
        if resident_mib() <= mib:
            since = None
            continue
        since = since or time.monotonic()
        if time.monotonic() - since > _GRACE_S:
            os.kill(os.getpid(), signal.SIGKILL)
        signal.pthread_kill(thread, signal.SIGUSR1)
