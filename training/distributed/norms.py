"""Exempt frozen normalisation layers from autocast, to save activation memory.

CUDA's autocast gives a norm a float32 copy of its input, which is kept for the backward pass. What follows the norm
then stays in float32 until the next matrix product. This gains nothing, because the kernel accumulates in float32
anyway. FSDP, the CPU's autocast and inference make no such copy.
"""

import torch
from torch import Tensor, nn


class _LayerNorm(nn.LayerNorm):
    """A ``LayerNorm`` that runs in the dtype of its weights, even under autocast."""

    def forward(self, values: Tensor) -> Tensor:
        """Cast the input to the weights' dtype, and normalise it with autocast disabled."""
        with torch.autocast(values.device.type, enabled=False):
            return super().forward(values.to(self.weight.dtype))


class _GroupNorm(nn.GroupNorm):
    """A ``GroupNorm`` that runs in the dtype of its weights, even under autocast."""

    def forward(self, values: Tensor) -> Tensor:
        """Cast the input to the weights' dtype, and normalise it with autocast disabled."""
        with torch.autocast(values.device.type, enabled=False):
            return super().forward(values.to(self.weight.dtype))


_EXEMPT_CLASSES: dict[type[nn.Module], type[nn.Module]] = {nn.LayerNorm: _LayerNorm, nn.GroupNorm: _GroupNorm}


def exempt_norms_from_autocast(model: nn.Module, dtype: torch.dtype) -> None:
    """Make each ``LayerNorm`` and ``GroupNorm`` whose parameters are in ``dtype`` run in that dtype, even under autocast."""
    for module in model.modules():
        if type(module) in _EXEMPT_CLASSES and {parameter.dtype for parameter in module.parameters()} == {dtype}:
            # Change the class in place, because a wrapper module would rename the parameters.
            module.__class__ = _EXEMPT_CLASSES[type(module)]
