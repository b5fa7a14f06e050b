"""A stand-in for the VAE encoder in the landmark guider, small enough to train on a CPU.

A cell has 2×2 *quarters*. As in the VAE, latent frame 0 stands for video frame 0, and each later one for four
(``STRIDE``).
"""

import torch
from torch import Tensor, nn
from torch.nn import functional

from faceloom.training.encoding.latents import CHANNELS, STRIDE

_INPUT_GAIN = 64
"""The factor that amplifies the input, because drawings are thin lines on black."""


class DrawingEncoder(nn.Module):
    """A two-level U-Net, through which each cell sees the drawing around it. Its output starts at zero.

    Args:
        grid: The height and width of the latents.
        channels: The width of the finer level.
    """

    def __init__(self, grid: tuple[int, int], channels: int) -> None:
        super().__init__()
        self.grid = grid
        coarse_channels = 3 * channels // 2
        self.stem = nn.Conv2d(3, channels // STRIDE, 2, stride=2, bias=False)
        self.fine = nn.Conv2d(channels, channels, 3, padding=1)
        self.down = nn.Conv2d(channels, coarse_channels, 4, stride=2, padding=1)
        self.coarse = nn.ModuleList(
            nn.Conv2d(coarse_channels, coarse_channels, 3, padding=dilation, dilation=dilation) for dilation in (1, 2)
        )
        self.up = nn.Conv2d(coarse_channels, channels, 1)
        self.mix = nn.Conv2d(channels, channels, 3, padding=1)
        self.out = nn.Conv2d(channels, CHANNELS, 3, padding=1, bias=False)
        nn.init.zeros_(self.out.weight)
        # The four frames of a latent frame start with equal weights. Otherwise the model would memorise a few samples
        # by the order of their frames.
        self.fine.weight.data = self.fine.weight.data[:, : channels // STRIDE].repeat(1, STRIDE, 1, 1) / STRIDE**0.5

    def forward(self, quarters: Tensor) -> Tensor:
        """Encode the mean colours of the cells' quarters ``[B, 3, 4F−3, 2h, 2w]``, in [-1, 1], into ``[B, 16, F, h, w]``."""
        # Shift black from -1 to 0, and turn each video frame's quarters into features of its cells. Then stack the four
        # video frames of each latent frame as channels, and encode each latent frame on its own.
        cells = self.stem(_INPUT_GAIN * (quarters.transpose(1, 2).flatten(0, 1) + 1)).unflatten(0, (len(quarters), -1))
        cells = torch.cat([cells[:, :1]] * (STRIDE - 1) + [cells], dim=1)  # frame 0 fills latent 0
        cells = cells.reshape(-1, self.fine.in_channels, *self.grid).contiguous(memory_format=torch.channels_last)
        fine = functional.silu(self.fine(cells))
        coarse = functional.silu(self.down(fine))
        for layer in self.coarse:
            coarse = coarse + functional.silu(layer(coarse))
        fine = fine + functional.interpolate(self.up(coarse), self.grid, mode="bilinear")
        latents: Tensor = self.out(fine + functional.silu(self.mix(fine))).unflatten(0, (len(quarters), -1))
        return latents.transpose(1, 2)
