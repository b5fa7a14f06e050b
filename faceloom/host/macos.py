"""Query the C library of macOS for the information that Linux provides in ``/proc``."""

import ctypes
import os
from functools import cache

_RUSAGE_INFO_V0 = 0


class Usage(ctypes.Structure):
    """The structure ``rusage_info_v0`` of ``<sys/resource.h>``. Sizes are in bytes, and times in ticks since boot."""

    _fields_ = (
        ("uuid", ctypes.c_uint8 * 16),
        ("unused", ctypes.c_uint64 * 7),
        ("phys_footprint", ctypes.c_uint64),
        ("proc_start_abstime", ctypes.c_uint64),
        ("proc_exit_abstime", ctypes.c_uint64),
    )


def read_usage(pid: int) -> Usage:
    """Return the resource usage of a process, which may be a zombie. Raises ``OSError`` if it is missing or another
    user's.
    """
    usage = Usage()
    _call_libsystem("proc_pid_rusage", pid, _RUSAGE_INFO_V0, ctypes.byref(usage))
    return usage


def read_boot_id() -> str:
    """Return the UUID of the current boot. Unlike the boot time, it does not change when the clock is set."""
    text = ctypes.create_string_buffer(64)
    size = ctypes.c_size_t(len(text))
    _call_libsystem("sysctlbyname", b"kern.bootsessionuuid", text, ctypes.byref(size), None, ctypes.c_size_t(0))
    return text.value.decode()


def _call_libsystem(function: str, *arguments: object) -> None:
    """Call a function of the C library by name, and raise ``OSError`` if it returns a non-zero value."""
    if getattr(_load_library(), function)(*arguments):
        error_number = ctypes.get_errno()
        raise OSError(error_number, f"{function}: {os.strerror(error_number)}")


@cache
def _load_library() -> ctypes.CDLL:
    """Load the C library of macOS."""
    return ctypes.CDLL("/usr/lib/libSystem.B.dylib", use_errno=True)
