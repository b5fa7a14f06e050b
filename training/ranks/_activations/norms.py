"""Takes frozen norms out of autocast.

CUDA's autocast gives a norm a float32 copy of its input, which the backward pass keeps, and what follows the norm stays in
float32 until the next product. The kernel sums in float32 anyway. FSDP, the CPU's autocast and inference make no such copy.
"""

import torch
from torch import Tensor, nn


class _LayerNorm(nn.LayerNorm):
    def forward(self, values: Tensor) -> Tensor:
        with torch.autocast(values.device.type, enabled=False):
            return super().forward(values.to(self.weight.dtype))


class _GroupNorm(nn.GroupNorm):
    def forward(self, values: Tensor) -> Tensor:
        with torch.autocast(values.device.type, enabled=False):
            return super().forward(values.to(self.weight.dtype))


_EXEMPT: dict[type[nn.Module], type[nn.Module]] = {nn.LayerNorm: _LayerNorm, nn.GroupNorm: _GroupNorm}


def exempt_norms_from_autocast(model: nn.Module, dtype: torch.dtype) -> None:
    """Make each norm whose parameters are in ``dtype`` take and return that type, even under autocast."""
    for module in model.modules():
        if type(module) in _EXEMPT and {each.dtype for each in module.parameters()} == {dtype}:
            module.__class__ = _EXEMPT[type(module)]  # a wrapper would rename the parameters
