"""Asks the C library of macOS for what Linux has in ``/proc``."""

import ctypes
import os
from functools import cache

_RUSAGE_INFO_V0 = 0


class Usage(ctypes.Structure):
    """``rusage_info_v0`` of ``<sys/resource.h>``. Sizes are in bytes, and times in ticks since boot."""

    _fields_ = (
        ("uuid", ctypes.c_uint8 * 16),
        ("unused", ctypes.c_uint64 * 7),
        ("phys_footprint", ctypes.c_uint64),
        ("proc_start_abstime", ctypes.c_uint64),
        ("proc_exit_abstime", ctypes.c_uint64),
    )


def read_usage(pid: int) -> Usage:
    """The usage of a process or a zombie. Raises ``OSError`` if there is none, or if it is another user's."""
    usage = Usage()
    _call("proc_pid_rusage", pid, _RUSAGE_INFO_V0, ctypes.byref(usage))
    return usage


def read_boot_id() -> str:
    """The UUID of this boot. Unlike the time of the boot, it does not change when the clock is set."""
    text = ctypes.create_string_buffer(64)
    size = ctypes.c_size_t(len(text))
    _call("sysctlbyname", b"kern.bootsessionuuid", text, ctypes.byref(size), None, ctypes.c_size_t(0))
    return text.value.decode()


def _call(function: str, *arguments: object) -> None:
    if getattr(_load_library(), function)(*arguments):
        number = ctypes.get_errno()
        raise OSError(number, f"{function}: {os.strerror(number)}")


@cache
def _load_library() -> ctypes.CDLL:
    return ctypes.CDLL("/usr/lib/libSystem.B.dylib", use_errno=True)
