"""Recognises old GPUs: those below compute capability 8.0, such as the T4 and V100.

They take bfloat16 without an error, but torch then has neither fused attention (``mem_eff_attention/kernels/cutlassF.h``) nor
cuDNN's convolutions (``supportsBFloat16ConvolutionWithCuDNNv8``). What it does instead takes many times the memory. It has
both for float16 and float32. ``torch.cuda.is_bf16_supported()`` says yes on these GPUs, too.
"""

import re
from typing import TYPE_CHECKING

from faceloom.host import machine

if TYPE_CHECKING:
    import torch

_AMPERE = 8
_NAMES = re.compile(r"\b(G?[PV]100S?|T4G?|P40?|M[46]0|(RTX)?20[678]0(Ti|S)?|GTX\w*|Quadro|Titan)\b", re.IGNORECASE)


def is_old_gpu(device: "torch.device") -> bool:
    """Whether ``device`` is an old GPU."""
    import torch

    return device.type == "cuda" and torch.cuda.get_device_capability(device)[0] < _AMPERE


def is_old_gpu_name(name: str) -> bool:
    """Whether ``name`` is that of a well-known old GPU."""
    return _NAMES.search(name) is not None


def list_old_gpu_names() -> list[str]:
    """List this machine's old GPUs, without importing torch. The name decides if the driver tells no capability."""
    names = [gpu.name for gpu in machine.gpus()]
    capabilities = machine._read_capabilities()
    if len(capabilities) != len(names):
        return [*filter(is_old_gpu_name, names)]
    return [name for name, capability in zip(names, capabilities, strict=True) if capability // 10 < _AMPERE]
