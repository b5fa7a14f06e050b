"""Recognise old GPUs, meaning those below compute capability 8.0, such as the T4 and V100.

They accept bfloat16 without an error, and ``torch.cuda.is_bf16_supported()`` returns True for them. But in that dtype,
torch has neither fused attention (``mem_eff_attention/kernels/cutlassF.h``) nor cuDNN's convolutions
(``supportsBFloat16ConvolutionWithCuDNNv8``), and its fallbacks take many times the memory. Both are available in
float16 and float32.
"""

import re
from typing import TYPE_CHECKING

from faceloom.host import machine

if TYPE_CHECKING:
    import torch

_AMPERE_MAJOR_CAPABILITY = 8
_OLD_GPU_NAME = re.compile(
    r"\b(G?[PV]100S?|T4G?|P40?|M[46]0|(RTX)?20[678]0(Ti|S)?|GTX\w*|Quadro|Titan)\b", re.IGNORECASE
)


def is_old_gpu(device: "torch.device") -> bool:
    """Return whether ``device`` is a CUDA GPU below compute capability 8.0."""
    import torch

    return device.type == "cuda" and torch.cuda.get_device_capability(device)[0] < _AMPERE_MAJOR_CAPABILITY


def is_old_gpu_name(name: str) -> bool:
    """Return whether ``name`` belongs to a well-known GPU below compute capability 8.0."""
    return _OLD_GPU_NAME.search(name) is not None


def list_old_gpu_names() -> list[str]:
    """List the names of this machine's GPUs below compute capability 8.0, without importing torch if ``nvidia-smi``
    works.

    If the driver does not report capabilities, the GPUs are judged by their names.
    """
    names = [gpu.name for gpu in machine.gpus()]

    # Capabilities are integers, such as 75 for 7.5. A GPU that reports none is omitted from the list.
    capabilities = machine.read_capabilities()
    if len(capabilities) != len(names):
        return [*filter(is_old_gpu_name, names)]
    return [
        name
        for name, capability in zip(names, capabilities, strict=True)
        if capability // 10 < _AMPERE_MAJOR_CAPABILITY
    ]
