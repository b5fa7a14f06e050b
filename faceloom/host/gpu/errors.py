"""Distinguish failures of a GPU from errors that its input caused, without importing torch."""

import re

from faceloom.errors import UserError

# Most GPU errors are plain RuntimeErrors, so only their message identifies them.
_GPU_ERROR_MESSAGE = re.compile(
    r"\b(CUDA|cuDNN|cuBLAS|cuFFT|cusolver)( \w+){0,2} (error|failed|out of memory)|\bCU[A-Z]+_STATUS_|No CUDA GPUs"
    r"|valid cuDNN algorithm|unable to find an engine to execute|cudaGetDeviceCount|NVIDIA driver"
)
_OUT_OF_MEMORY_MESSAGE = re.compile(
    r"CUDA.*out of memory|CUDA_ERROR_OUT_OF_MEMORY|cudaErrorMemoryAllocation"  # the driver and the runtime
    r"|\bCU[A-Z]+(_STATUS)?_ALLOC_FAILED"  # cuBLAS, cuFFT, cuSOLVER, cuSPARSE and cuDNN 8
    r"|CUDNN_STATUS_\w+_DEVICE_ALLOCATION_FAILED"  # cuDNN 9
    r"|Failed to CUDA [cm]alloc",  # NCCL
    re.IGNORECASE,
)
_INPUT_ERROR_MESSAGE = "device-side assert"
"""Marks an error in which a kernel rejected its input, such as an index out of range. That would fail on any GPU."""


class GpuError(UserError):
    """A GPU is unusable or has failed, regardless of the input."""


def is_gpu_error(error: BaseException) -> bool:
    """Return whether the exception itself, ignoring its causes, says that a GPU has failed or is out of memory."""
    if not isinstance(error, RuntimeError) or _INPUT_ERROR_MESSAGE in str(error):
        return isinstance(error, GpuError)
    return type(error).__name__ in {"OutOfMemoryError", "AcceleratorError"} or bool(
        _GPU_ERROR_MESSAGE.search(str(error))
    )


def is_gpu_full(error: BaseException) -> bool:
    """Return whether the exception says that torch, or a CUDA library that it uses, has run out of GPU memory."""
    return type(error).__name__ == "OutOfMemoryError" or bool(_OUT_OF_MEMORY_MESSAGE.search(str(error)))


def is_caused_by_gpu(error: BaseException) -> bool:
    """Return whether the exception is a GPU error, or was raised while one was being handled."""
    return is_gpu_error(error) or (error.__context__ is not None and is_caused_by_gpu(error.__context__))


def summarise_gpu_error(error: BaseException) -> str:
    """Return the first line of a GPU error's message. The remaining lines are torch's advice on debugging."""
    return str(error).strip().partition("\n")[0] or type(error).__name__
