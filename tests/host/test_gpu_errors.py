"""A full GPU is recognised from the messages of NCCL 2.30, cuDNN 9, CUDA 13 and their libraries."""

import pytest

from faceloom.host.gpu.errors import is_gpu_error, is_gpu_full
from tests.host.nccl_errors import NCCL_ERROR, NCCL_OUT_OF_MEMORY


@pytest.mark.parametrize(
    "message",
    [
        NCCL_OUT_OF_MEMORY,
        NCCL_ERROR + "Failed to CUDA calloc async 608 bytes",
        NCCL_ERROR + "Failed to CUDA malloc 2097152 bytes",
        NCCL_ERROR + "Cuda failure 2 'out of memory'",
        "cuDNN error: CUDNN_STATUS_INTERNAL_ERROR_DEVICE_ALLOCATION_FAILED",
        "CUDA error: CUBLAS_STATUS_ALLOC_FAILED when calling `cublasCreate(handle)`",
        "cusolver error: CUSOLVER_STATUS_ALLOC_FAILED",
        "cuFFT error: CUFFT_ALLOC_FAILED",
        "CUDA driver error: out of memory",
    ],
    ids=lambda message: message[-36:],
)
def test_each_library_reports_a_full_gpu_in_its_own_words(message):
    assert is_gpu_full(RuntimeError(message))
    assert is_gpu_error(RuntimeError(message))


@pytest.mark.parametrize(
    "message",
    [
        NCCL_ERROR + "Failed to CUDA host alloc 4096 bytes",
        NCCL_ERROR + "Failed to malloc 4096 bytes",
        NCCL_ERROR + "Cuda failure 700 'an illegal memory access was encountered'",
        "cuDNN error: CUDNN_STATUS_INTERNAL_ERROR_HOST_ALLOCATION_FAILED",
        "cuDNN error: CUDNN_STATUS_NOT_SUPPORTED_SHARED_MEMORY_INSUFFICIENT",
    ],
    ids=lambda message: message[-36:],
)
def test_other_memory_is_not_taken_for_that_of_the_gpu(message):
    assert not is_gpu_full(RuntimeError(message))
