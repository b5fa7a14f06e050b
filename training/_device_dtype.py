"""Gives modules the ``device`` and ``dtype`` that the pipelines of diffusers expect of their parts."""

import torch
from torch import nn


class DeviceAndDtype(nn.Module):
    """A module that has the ``device`` and ``dtype`` of its first parameter."""

    @property
    def device(self) -> torch.device:
        """Device of the first parameter."""
        return next(self.parameters()).device

    @property
    def dtype(self) -> torch.dtype:
        """Type of the first parameter."""
        return next(self.parameters()).dtype
