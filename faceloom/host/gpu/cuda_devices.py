"""A script that prints the devices that CUDA sees as CSV, in CUDA's order. It fails if the driver cannot be used.

The columns are UUID, name, memory in MiB, and compute capability. This runs in a process of its own, because a process
that has initialised CUDA cannot fork workers that use it. It needs only NVIDIA's driver, so it also works if torch is
missing or does not suit the GPU.
"""

import csv
import ctypes
import sys
from uuid import UUID

_ERROR_NO_DEVICE = 100
_CAPABILITY_MAJOR_ATTRIBUTE = 75
_CAPABILITY_MINOR_ATTRIBUTE = 76


def _describe_device(cuda: ctypes.CDLL, index: int) -> tuple[str, str, int, str]:
    """Return the row of the device with CUDA's number ``index``."""
    device = ctypes.c_int()
    uuid = ctypes.create_string_buffer(16)
    name = ctypes.create_string_buffer(256)
    memory_bytes = ctypes.c_size_t()
    major = ctypes.c_int()
    minor = ctypes.c_int()
    _check(cuda.cuDeviceGet(ctypes.byref(device), index))
    _check(cuda.cuDeviceGetUuid_v2(uuid, device))
    _check(cuda.cuDeviceGetName(name, len(name), device))
    _check(cuda.cuDeviceTotalMem_v2(ctypes.byref(memory_bytes), device))
    _check(cuda.cuDeviceGetAttribute(ctypes.byref(major), _CAPABILITY_MAJOR_ATTRIBUTE, device))
    _check(cuda.cuDeviceGetAttribute(ctypes.byref(minor), _CAPABILITY_MINOR_ATTRIBUTE, device))
    return f"GPU-{UUID(bytes=uuid.raw)}", name.value.decode(), memory_bytes.value >> 20, f"{major.value}.{minor.value}"


def _check(status: int) -> None:
    """End the script if a call of CUDA has returned an error."""
    if status:
        sys.exit(f"CUDA error {status}")


def _print_devices() -> None:
    """Print one row for each device."""
    cuda = ctypes.CDLL("libcuda.so.1")
    if (status := cuda.cuInit(0)) == _ERROR_NO_DEVICE:
        return
    _check(status)
    count = ctypes.c_int()
    _check(cuda.cuDeviceGetCount(ctypes.byref(count)))
    csv.writer(sys.stdout).writerows(_describe_device(cuda, index) for index in range(count.value))


if __name__ == "__main__":
    _print_devices()
