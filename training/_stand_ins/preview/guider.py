"""The preview's landmark guider."""

from itertools import pairwise

import torch
from torch import Tensor, nn
from torch.nn import functional

from faceloom.training._device_dtype import DeviceAndDtype
from faceloom.training.encoding.latents import CHANNELS


class PreviewGuider(DeviceAndDtype):
    """A U-Net that encodes the view of each drawing by itself. Its output starts at zero."""

    def __init__(self, channels: int) -> None:
        super().__init__()
        self.channels = channels
        widths = 3, channels, 3 * channels // 2, 2 * channels
        self.down = nn.ModuleList(nn.Conv2d(*pair, 4, stride=2, padding=1) for pair in pairwise(widths))
        self.middle = nn.Conv2d(widths[3], widths[3], 3, padding=1)
        self.up = nn.ModuleList(nn.Conv2d(widths[at + 1], widths[at], 1) for at in (2, 1))
        self.mix = nn.ModuleList(nn.Conv2d(widths[at], widths[at], 3, padding=1) for at in (2, 1))
        self.out = nn.Conv2d(channels, CHANNELS, 3, padding=1, bias=False)
        nn.init.zeros_(self.out.weight)

    def forward(self, pixels: Tensor) -> Tensor:
        """Views of drawings [B, 3, T, 2h, 2w], from 0 to 1 → [B, 16, T, h, w]."""
        cells = 8 * pixels.to(self.dtype).transpose(1, 2).flatten(0, 1)
        levels = [cells := functional.silu(down(cells)) for down in self.down]
        cells = cells + functional.silu(self.middle(cells))
        for up, mix, level in zip(self.up, self.mix, levels[1::-1], strict=True):
            cells = level + functional.interpolate(up(cells), scale_factor=2.0, mode="bilinear")
            cells = cells + functional.silu(mix(cells))
        return torch.unflatten(self.out(cells), 0, (len(pixels), -1)).transpose(1, 2)
