"""The landmark guider of the preview, which encodes the views of drawings instead of whole frames."""

from itertools import pairwise

import torch
from torch import Tensor, nn
from torch.nn import functional

from faceloom.training.device_dtype import DeviceAndDtype
from faceloom.training.encoding.latents import CHANNELS


class PreviewGuider(DeviceAndDtype):
    """A U-Net that encodes the view of each drawing independently. Its output starts at zero.

    The base class only adds the properties ``device`` and ``dtype``.

    Args:
        channels: The width of the finest level, which has half the resolution of the input.
    """

    def __init__(self, channels: int) -> None:
        super().__init__()
        self.channels = channels
        widths = 3, channels, 3 * channels // 2, 2 * channels
        self.down = nn.ModuleList(nn.Conv2d(*pair, 4, stride=2, padding=1) for pair in pairwise(widths))
        self.middle = nn.Conv2d(widths[3], widths[3], 3, padding=1)
        self.up = nn.ModuleList(nn.Conv2d(widths[level + 1], widths[level], 1) for level in (2, 1))
        self.mix = nn.ModuleList(nn.Conv2d(widths[level], widths[level], 3, padding=1) for level in (2, 1))
        self.out = nn.Conv2d(channels, CHANNELS, 3, padding=1, bias=False)
        nn.init.zeros_(self.out.weight)

    def forward(self, pixels: Tensor) -> Tensor:
        """Encode views of drawings ``[B, 3, T, 2h, 2w]``, with values from 0 to 1, into latents ``[B, 16, T, h, w]``."""
        # Fold time into the batch, and amplify the input, which consists of thin lines on black.
        features = 8 * pixels.to(self.dtype).transpose(1, 2).flatten(0, 1)
        levels = [features := functional.silu(down(features)) for down in self.down]
        features = features + functional.silu(self.middle(features))

        # Go up through the second and then the first level, with skip connections.
        for up, mix, level in zip(self.up, self.mix, levels[1::-1], strict=True):
            features = level + functional.interpolate(up(features), scale_factor=2.0, mode="bilinear")
            features = features + functional.silu(mix(features))
        return torch.unflatten(self.out(features), 0, (len(pixels), -1)).transpose(1, 2)
