"""Error messages of NCCL."""

NCCL_ERROR = (
    "NCCL error in: ProcessGroupNCCL.cpp:3690, unhandled cuda error (run with NCCL_DEBUG=INFO for details), NCCL version "
    "2.30.7\nncclUnhandledCudaError: Call to CUDA function failed.\nLast error:\n"
)
NCCL_OUT_OF_MEMORY = NCCL_ERROR + "Failed to CUDA calloc 10485760 bytes"
