"""Read the identity, start time and memory use of processes on Linux and macOS.

The functions import psutil themselves, because a machine that only reads datasets imports this module without it.
"""

import os
import time
from pathlib import Path

from faceloom.host import macos
from faceloom.host.system import MACOS


def identify_machine() -> str:
    """Return an id of the current boot and, on Linux, of the PID namespace. Process ids are comparable only if it
    matches.

    A host name would not do, because different containers may have the same one.
    """
    if MACOS:
        return macos.read_boot_id()
    return f"{Path('/proc/sys/kernel/random/boot_id').read_text().strip()} {Path('/proc/self/ns/pid').readlink()}"


def identify_start(pid: int) -> int | None:
    """Return a number that tells a process from others that have had its id, and does not change when the clock is set.

    On Linux, this is its start in ticks since boot. The result is None if it does not exist, is a zombie or is hidden.
    """
    import psutil

    try:
        process = psutil.Process(pid)
        if process.status() in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD):
            return None
        if MACOS:  # There, `create_time` is adjusted for changes of the clock, but the start time in the hash is not.
            return hash(process)
        return round((process.create_time() - psutil.boot_time()) * os.sysconf("SC_CLK_TCK"))
    except psutil.Error, ValueError:  # A damaged lease file may hold a negative id.
        return None


def read_uptime_s() -> float:
    """Return the seconds since boot, including the time during which the machine was suspended."""
    # On macOS, time.monotonic() reads another clock, which stops during sleep.
    return time.clock_gettime(time.CLOCK_MONOTONIC if MACOS else time.CLOCK_BOOTTIME)


def measure_private_bytes() -> int:
    """Return the resident memory of this process, excluding file-backed and shared pages."""
    import psutil

    if MACOS:  # Only this slower call tells private pages from shared ones there.
        return int(psutil.Process().memory_full_info().uss)
    memory = psutil.Process().memory_info()
    return int(memory.rss - memory.shared)


def measure_peak_bytes() -> int:
    """Return the peak resident memory of this process."""
    import resource  # Windows lacks it

    # macOS reports bytes, and Linux KiB.
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if MACOS else 1024)
