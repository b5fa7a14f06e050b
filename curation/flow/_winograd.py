"""Convolutions with a fraction of the multiplications (Lavin and Gray 2016), for CPUs, where torch computes them directly."""

import math

import numpy as np
import torch
from torch import Tensor, nn

_POINTS = (0, 1, -1, 2, -2, 0.5, -0.5)
"""Where the polynomials are evaluated, besides infinity. More points would round too much in float32."""
_TILES = 256
"""So many tiles at a time pay for reading the weights, and stay in the cache."""


class Winograd(nn.Module):
    """``conv2d`` with stride 1 and ``padding="same"``, up to rounding. Takes and gives float32 ``[N, C, H, W]``.

    ``weight`` is ``[out, in, h, w]``, with sides of 1, 3 or 5. Fastest with channels last.
    """

    def __init__(self, weight: Tensor, bias: Tensor | None = None) -> None:
        super().__init__()
        self._into, of_kernel, self._back = zip(*map(_transforms, weight.shape[2:]), strict=True)
        taps = weight.detach().flatten(2).permute(2, 1, 0)
        self._weight = torch.tensordot(torch.kron(*of_kernel), taps, 1)
        self._bias = torch.zeros(len(weight)) if bias is None else bias.detach()

    def forward(self, images: Tensor) -> Tensor:
        """The convolved ``images``."""
        count, channels, height, width = images.shape
        (high, seen_high), (wide, seen_wide) = (back.shape for back in self._back)
        rows = math.ceil(height / high)
        columns = math.ceil(width / wide)
        top = (seen_high - high) // 2
        left = (seen_wide - wide) // 2
        padding = 0, 0, left, left + -width % wide, top, top + -height % high
        result = images.new_empty(count, rows, high, columns, wide, len(self._bias))
        parts = math.ceil(count * rows * columns / _TILES)
        bands = math.ceil(rows * columns / _TILES)
        for some, results in zip(images.permute(0, 2, 3, 1).chunk(parts), result.chunk(parts), strict=True):
            tiles = nn.functional.pad(some, padding).unfold(1, seen_high, high).unfold(2, seen_wide, wide)
            for band, out in zip(tiles.chunk(bands, dim=1), results.chunk(bands, dim=1), strict=True):
                values = _transform(band.permute(4, 5, 0, 1, 2, 3).contiguous(), *self._into)
                values = _transform(values.view(len(self._weight), -1, channels) @ self._weight, *self._back)
                torch.add(values.view(high, wide, *band.shape[:3], -1).permute(2, 3, 0, 4, 1, 5), self._bias, out=out)
        return result.view(count, rows * high, columns * wide, -1)[:, :height, :width].permute(0, 3, 1, 2)


def _transform(tiles: Tensor, down: Tensor, across: Tensor) -> Tensor:
    """Multiplies ``tiles`` (in memory ``[rows, columns, …]``) by one matrix along each of these two axes."""
    if len(down) > 1:
        tiles = down @ tiles.view(down.shape[1], -1)
    if len(across) > 1:
        tiles = across.expand(len(down), -1, -1).bmm(tiles.view(len(down), across.shape[1], -1))
    return tiles


def _transforms(taps: int) -> list[Tensor]:
    """Toom and Cook's matrices for one axis of a kernel: those of a tile, of the kernel, and of their product."""
    points = _POINTS if taps > 1 else ()
    size = len(points) + 1
    whole, kernel, result = (
        np.vstack([np.vander(points, terms, increasing=True), np.eye(terms)[-1]])
        for terms in (size, taps, size - taps + 1)
    )
    return [torch.from_numpy(each).float().contiguous() for each in (np.linalg.inv(whole).T, kernel, result.T)]
