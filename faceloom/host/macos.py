"""Read the id of the current boot on macOS, which psutil does not provide."""

import ctypes
import os


def read_boot_id() -> str:
    """Return the UUID of the current boot. Unlike the boot time, it does not change when the clock is set."""
    text = ctypes.create_string_buffer(64)
    size = ctypes.c_size_t(len(text))
    if _load_library().sysctlbyname(b"kern.bootsessionuuid", text, ctypes.byref(size), None, ctypes.c_size_t(0)):
        raise OSError(ctypes.get_errno(), f"sysctlbyname: {os.strerror(ctypes.get_errno())}")
    return text.value.decode()


def _load_library() -> ctypes.CDLL:
    """Load the C library of macOS."""
    return ctypes.CDLL("/usr/lib/libSystem.B.dylib", use_errno=True)
