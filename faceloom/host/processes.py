"""Read the identity, start time and memory use of processes on Linux and macOS."""

import mmap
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


def read_start_ticks(pid: int) -> int | None:
    """Return when a process started, in ticks since boot, or None if it does not exist, is a zombie or is hidden."""
    try:
        if MACOS:
            usage = macos.read_usage(pid)
            return None if usage.proc_exit_abstime else int(usage.proc_start_abstime)
        state, *fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None

    # Z and X are the states zombie and dead. `fields` begins at field 4 of `man proc_pid_stat`, so index 18 is field
    # 22, `starttime`.
    return None if state in "ZX" else int(fields[18])


def read_uptime_s() -> float:
    """Return the seconds since boot, including the time during which the machine was suspended."""
    # On macOS, time.monotonic() reads another clock, which stops during sleep.
    return time.clock_gettime(time.CLOCK_MONOTONIC if MACOS else time.CLOCK_BOOTTIME)


def measure_private_bytes() -> int:
    """Return the resident memory of this process, excluding file-backed and shared pages."""
    if MACOS:
        return int(macos.read_usage(os.getpid()).phys_footprint)
    with open("/proc/self/statm", "rb") as file:  # noqa: PTH123 - called five times per second, for days
        _, resident, shared, *_ = file.read().split()
    return (int(resident) - int(shared)) * mmap.PAGESIZE


def measure_peak_bytes() -> int:
    """Return the peak resident memory of this process."""
    import resource  # Windows lacks it

    # macOS reports bytes, and Linux KiB.
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if MACOS else 1024)
