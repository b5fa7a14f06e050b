"""Tells the errors of a GPU from those of its input, without importing torch."""

import re

from faceloom.errors import UserError

# Most are plain RuntimeErrors, so only their words tell.
_WORDS = re.compile(
    r"\b(CUDA|cuDNN|cuBLAS|cuFFT|cusolver)( \w+){0,2} (error|failed|out of memory)|\bCU[A-Z]+_STATUS_|No CUDA GPUs"
    r"|valid cuDNN algorithm|unable to find an engine to execute|cudaGetDeviceCount|NVIDIA driver"
)
_FULL = re.compile(r"CUDA.*out of memory|(CUBLAS|CUDNN|CUSOLVER)\w*_ALLOC_FAILED", re.IGNORECASE)
_OF_INPUT = "device-side assert"
"""A kernel has checked its input, such as an index. That fails on every GPU."""


class GpuError(UserError):
    """A GPU cannot be used, or has failed. No input is to blame."""


def is_gpu_error(error: BaseException) -> bool:
    """Whether ``error`` itself says that a GPU has failed or is full."""
    if not isinstance(error, RuntimeError) or _OF_INPUT in str(error):
        return isinstance(error, GpuError)
    return type(error).__name__ in {"OutOfMemoryError", "AcceleratorError"} or bool(_WORDS.search(str(error)))


def is_gpu_full(error: BaseException) -> bool:
    """Whether ``error`` says that torch, or a library below it, has run out of GPU memory."""
    return type(error).__name__ == "OutOfMemoryError" or bool(_FULL.search(str(error)))


def is_caused_by_gpu(error: BaseException) -> bool:
    """Whether ``error`` is that of a GPU, or was raised in answer to one."""
    return is_gpu_error(error) or (error.__context__ is not None and is_caused_by_gpu(error.__context__))


def summarise_gpu_error(error: BaseException) -> str:
    """The first line of a GPU's error. The others are torch's advice on debugging."""
    return str(error).strip().partition("\n")[0] or type(error).__name__
