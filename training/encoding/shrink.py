"""Downsample the latents of the codec ``pixels``, for training on machines without a GPU.

With this codec, a cell holds a mean colour and its *detail*: which side of the cell is brighter. Shrunk latents hold
the same for cells that are ``shrink`` times as wide and high, as if the codec had encoded a smaller video. Simply
averaging the latents would keep the colour but lose the detail, which is half of what can be seen.
"""

import torch
from torch import Tensor
from torch.nn import functional

from faceloom.training.encoding.pixels import ACROSS, DETAIL_GAIN, DOWN, LUMA, LUMA_GAIN


def shrunk(latents: Tensor, shrink: int) -> Tensor:
    """Downsample latents ``[..., 16, F, h, w]`` of the codec ``pixels`` to ``[..., 16, F, h/shrink, w/shrink]``.

    The operation is linear. It is computed in float32, and the result has the dtype of the input.

    Raises:
        ValueError: If ``shrink`` does not divide both ``h`` and ``w``.
    """
    if latents.shape[-2] % shrink or latents.shape[-1] % shrink:
        raise ValueError(f"a grid of {latents.shape[-2]}×{latents.shape[-1]} cells cannot be shrunk by {shrink}")
    if shrink == 1:
        return latents

    # The first 12 channels hold luma and two chromas for four frames each. ``ACROSS`` and ``DOWN`` hold half the
    # difference in luma between a cell's left and right, and its top and bottom, for two pairs of frames. Each channel
    # is stored multiplied by its gain.
    fine = latents.float()
    luma = fine[..., LUMA, :, :, :] / LUMA_GAIN
    pair_luma = (luma[..., 0::2, :, :, :] + luma[..., 1::2, :, :, :]) / 2  # of two frames each, like the detail
    across = fine[..., ACROSS, :, :, :] / DETAIL_GAIN
    down = fine[..., DOWN, :, :, :] / DETAIL_GAIN

    # Reconstruct the luma of the half cells, downsample that, and compute the detail of the larger cells from it.
    columns = _average_pool(torch.stack([pair_luma + across, pair_luma - across], -1).flatten(-2), shrink)
    rows = _average_pool(torch.stack([pair_luma + down, pair_luma - down], -2).flatten(-3, -2), shrink)
    details = (columns[..., 0::2] - columns[..., 1::2], rows[..., 0::2, :] - rows[..., 1::2, :])
    means = _average_pool(fine[..., : ACROSS.start, :, :, :], shrink)
    coarse = torch.cat([means, *(DETAIL_GAIN / 2 * detail for detail in details)], dim=-4)
    return coarse.to(latents.dtype)


def _average_pool(values: Tensor, side: int) -> Tensor:
    """Average over squares of ``side`` × ``side`` in the last two dimensions."""
    flat = functional.avg_pool2d(values.flatten(0, -3), side)
    return flat.view(*values.shape[:-2], *flat.shape[-2:])
