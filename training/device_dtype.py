"""A base class that provides the ``device`` and ``dtype`` which diffusers' pipelines expect of their components."""

import torch
from torch import nn


class DeviceAndDtype(nn.Module):
    """A module that has the ``device`` and ``dtype`` of its first parameter."""

    @property
    def device(self) -> torch.device:
        """The device of the first parameter."""
        return next(self.parameters()).device

    @property
    def dtype(self) -> torch.dtype:
        """The dtype of the first parameter."""
        return next(self.parameters()).dtype
