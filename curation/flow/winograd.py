"""Winograd convolution (Lavin and Gray 2016), which needs a fraction of the multiplications of a direct convolution.

It is meant for CPUs, where torch convolves directly. The image is split into overlapping tiles. Tiles and kernels are
transformed so that the convolution becomes one matrix product over the channels for each tile position, and the
products are transformed back.
"""

import math

import numpy as np
import torch
from torch import Tensor, nn

_POINTS = (0, 1, -1, 2, -2, 0.5, -0.5)
"""The points at which the polynomials are evaluated, besides infinity. More points would round too much in float32."""
_TILES_PER_BATCH = 256
"""The number of tiles that are processed at once. It is enough to pay for reading the weights, and still fits in the
cache.
"""


class Winograd(nn.Module):
    """An equivalent of ``conv2d`` with stride 1 and ``padding="same"``, up to rounding. It is fastest with channels last.

    Args:
        weight: The kernels ``[out, in, h, w]``, with sides of 1, 3 or 5.
    """

    def __init__(self, weight: Tensor, bias: Tensor | None = None) -> None:
        super().__init__()

        # `_into` transforms the input tiles, and `_back` the products. Each holds one matrix per spatial axis.
        self._into, kernel_transforms, self._back = zip(*map(_make_toom_cook_matrices, weight.shape[2:]), strict=True)

        # Transform the kernels once, into one ``[in, out]`` matrix for each position in an input tile.
        taps = weight.detach().flatten(2).permute(2, 1, 0)
        self._weight = torch.tensordot(torch.kron(*kernel_transforms), taps, 1)
        self._bias = torch.zeros(len(weight)) if bias is None else bias.detach()

    def forward(self, images: Tensor) -> Tensor:
        """Convolve ``images``, float32 ``[N, C, H, W]``."""
        batch_size, channels, height, width = images.shape
        (out_tile_h, in_tile_h), (out_tile_w, in_tile_w) = (transform.shape for transform in self._back)
        rows = math.ceil(height / out_tile_h)
        columns = math.ceil(width / out_tile_w)
        top = (in_tile_h - out_tile_h) // 2
        left = (in_tile_w - out_tile_w) // 2

        # Pad the channels-last image by half a kernel on each side, and further at the right and the bottom to whole
        # tiles.
        padding = 0, 0, left, left + -width % out_tile_w, top, top + -height % out_tile_h
        result = images.new_empty(batch_size, rows, out_tile_h, columns, out_tile_w, len(self._bias))

        # Work on about `_TILES_PER_BATCH` tiles at a time: several small images, or a band of tile rows of a large one.
        num_chunks = math.ceil(batch_size * rows * columns / _TILES_PER_BATCH)
        num_bands = math.ceil(rows * columns / _TILES_PER_BATCH)
        for chunk, chunk_result in zip(
            images.permute(0, 2, 3, 1).chunk(num_chunks), result.chunk(num_chunks), strict=True
        ):
            tiles = nn.functional.pad(chunk, padding).unfold(1, in_tile_h, out_tile_h).unfold(2, in_tile_w, out_tile_w)
            for band, out in zip(tiles.chunk(num_bands, dim=1), chunk_result.chunk(num_bands, dim=1), strict=True):
                # ``band`` is ``[N, rows, columns, C, tile_h, tile_w]``. Move the tile axes to the front and transform
                # them, multiply by the weights at each tile position, and transform back. Then interleave the tile axes
                # with the rows and columns again, adding the bias while writing into ``result``.
                values = _transform_tiles(band.permute(4, 5, 0, 1, 2, 3).contiguous(), *self._into)
                values = _transform_tiles(values.view(len(self._weight), -1, channels) @ self._weight, *self._back)
                torch.add(
                    values.view(out_tile_h, out_tile_w, *band.shape[:3], -1).permute(2, 3, 0, 4, 1, 5),
                    self._bias,
                    out=out,
                )
        return result.view(batch_size, rows * out_tile_h, columns * out_tile_w, -1)[:, :height, :width].permute(
            0, 3, 1, 2
        )


def _transform_tiles(tiles: Tensor, row_matrix: Tensor, column_matrix: Tensor) -> Tensor:
    """Multiply ``tiles``, whose memory layout is ``[rows, columns, …]``, by one matrix along each of these two axes."""
    if len(row_matrix) > 1:
        tiles = row_matrix @ tiles.view(row_matrix.shape[1], -1)
    if len(column_matrix) > 1:
        tiles = column_matrix.expand(len(row_matrix), -1, -1).bmm(
            tiles.view(len(row_matrix), column_matrix.shape[1], -1)
        )
    return tiles


def _make_toom_cook_matrices(kernel_size: int) -> list[Tensor]:
    """Return the Toom-Cook matrices for one axis, which transform an input tile, the kernel, and their product, in this
    order.
    """
    points = _POINTS if kernel_size > 1 else ()
    tile_size = len(points) + 1

    # Each matrix evaluates a polynomial at the points. Its last row is the point at infinity, which picks the highest
    # coefficient. Filtering is the transpose of polynomial multiplication, hence the transposes below.
    tile, kernel, result = (
        np.vstack([np.vander(points, num_terms, increasing=True), np.eye(num_terms)[-1]])
        for num_terms in (tile_size, kernel_size, tile_size - kernel_size + 1)
    )
    return [torch.from_numpy(matrix).float().contiguous() for matrix in (np.linalg.inv(tile).T, kernel, result.T)]
