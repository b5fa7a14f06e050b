"""How fast GPUs are taken to be. None of this was measured."""

import re
from dataclasses import dataclass

from faceloom.building._forecast.operations import OperationCounts

# The shares of the peaks that are assumed.
_OF_FP32 = 0.7
_OF_TF32 = 0.35
_OF_BANDWIDTH = 0.75
_OF_SHARED_FP32 = 0.5
"""In graphics chips since Ampere, half of the units for float32 also do the integer work."""


@dataclass(frozen=True)
class GpuKind:
    """A model with NVIDIA's peaks: dense TFLOP/s in float32 and TF32, and TB/s of its memory."""

    name: str
    gib: int
    fp32: float
    tf32: float
    bandwidth: float
    fp32_share: float = _OF_FP32

    def estimate_seconds(self, operations: OperationCounts, *, tensor_cores: bool = False) -> float:
        """Only convolutions use the ``tensor_cores``."""
        plain = self.fp32 * self.fp32_share
        convolving = max(plain, self.tf32 * _OF_TF32) if tensor_cores else plain
        moving = self.bandwidth * _OF_BANDWIDTH
        return (operations.convolutions / convolving + operations.products / plain + operations.moved / moving) / 1e12


A800 = GpuKind("A800", 80, 19.5, 156, 2.04)
GPU_KINDS = (
    A800,
    GpuKind("A100", 80, 19.5, 156, 2.04),
    GpuKind("H100", 80, 67, 495, 3.35),
    GpuKind("H100 PCIe", 80, 51, 378, 2.0),
    GpuKind("H100 NVL", 94, 60, 417, 3.9),
    GpuKind("H800", 80, 67, 495, 3.35),
    GpuKind("H800 PCIe", 80, 51, 378, 2.0),
    GpuKind("H20", 96, 44, 74, 4.0),
    GpuKind("H200", 141, 67, 495, 4.8),
    GpuKind("B200", 180, 75, 1125, 7.7),
    GpuKind("V100", 16, 15.7, 0, 0.9),
    GpuKind("T4", 16, 8.1, 0, 0.32),
    GpuKind("A10", 24, 31.2, 62.5, 0.6, _OF_SHARED_FP32),
    GpuKind("A10G", 24, 35, 35, 0.6, _OF_SHARED_FP32),
    GpuKind("RTX A6000", 48, 38.7, 77.4, 0.77, _OF_SHARED_FP32),
    GpuKind("A40", 48, 37.4, 74.8, 0.7, _OF_SHARED_FP32),
    GpuKind("L4", 24, 30.3, 60, 0.3, _OF_SHARED_FP32),
    GpuKind("L40", 48, 90.5, 90.5, 0.86, _OF_SHARED_FP32),
    GpuKind("L40S", 48, 91.6, 183, 0.86, _OF_SHARED_FP32),
    GpuKind("RTX 3090", 24, 35.6, 35.6, 0.94, _OF_SHARED_FP32),
    GpuKind("RTX 4090", 24, 82.6, 82.6, 1.01, _OF_SHARED_FP32),
    GpuKind("RTX 5090", 32, 104.8, 104.8, 1.79, _OF_SHARED_FP32),
)


def find_gpu_kind(name: str) -> GpuKind | None:
    """The model in a name such as ``NVIDIA A800-SXM4-80GB`` or ``rtx4090``; None if it is not known."""
    words = split_gpu_name(name)
    return max(
        (kind for kind in GPU_KINDS if split_gpu_name(kind.name) <= words),
        key=lambda kind: len(kind.name),
        default=None,
    )


def split_gpu_name(name: str) -> set[str]:
    """The words that tell one model from another, in upper case."""
    return set(re.findall(r"[^\W_]+", re.sub("PCIE|NVL", r" \g<0>", name.upper()).replace("RTX", " ")))
