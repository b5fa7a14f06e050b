"""Reduce the optical flow of a sample to the foreground motion that weights the training loss.

A sample has 49 frames of 480×720 px, and a *pair* is two consecutive frames. The frames become the stored field in
these steps:

1. RAFT runs on consecutive frames. It sees only the *content*, the part of the frame without black bars.
2. With ``subtract_camera``, the camera's motion is subtracted.
3. The flow's magnitude is computed, in px.
4. Magnitudes up to the foreground threshold are set to 0 (SkyReels-A1 Eq. 6). The result is called F.
5. F is averaged over each 8×8 cell, and then over the frames of each latent.

All of this runs on the device that holds RAFT's output, so only the cells and the statistics are copied from a GPU.

The loss weight itself (Eq. 7) is a cheap function of that field. :mod:`faceloom.shards.reading.motion_weight` computes
it when it is needed, so that its variant can change without computing the flow again.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np

from faceloom.curation.flow.config import STRIDE
from faceloom.curation.flow.estimator import FlowEstimator, resize_flow
from faceloom.host.gpu.device import repeatable_inference

if TYPE_CHECKING:
    from torch import Tensor

CELL = 8
"""The number of frame pixels per latent pixel, along each side, in the CogVideoX VAE."""

_QUANTILE = 0.995


@dataclass(frozen=True)
class FlowResult:
    """The foreground flow of one sample, in px of its frames.

    Attributes:
        flow: The foreground magnitude, pooled over cells and grouped into latent frames, as float16 ``[13, 60, 90]``.
            It is 0 in black bars.
        pairs: The four statistics that :func:`extract_foreground` gives for each pair of frames, as float32 ``[48, 4]``.
        p995: The 99.5th percentile of the unpooled foreground magnitude, over all content pixels of all pairs.
    """

    flow: np.ndarray
    pairs: np.ndarray
    p995: float


def compute_sample_flow(
    frames: np.ndarray,
    valid_x0x1: tuple[int, int],
    n_valid: int,
    estimator: FlowEstimator,
    points_px: np.ndarray | None = None,
) -> FlowResult:
    """Compute the foreground flow of a sample's video.

    RAFT, the threshold τ and all statistics see only the content, so black bars change nothing inside it. Outside it
    the flow is 0, even within a cell that the content's edge divides. The result's ``p995`` is an exact quantile (with
    linear interpolation) over the content pixels of all pairs of the sample's own frames, with zeros for the
    background. With ``flow.coarse``, τ and the statistics are computed on the smaller grid of pixels on which RAFT
    runs.

    Args:
        frames: uint8 RGB ``[49, 480, 720, 3]``.
        valid_x0x1: The columns x0 ≤ x < x1 that hold the content. The rest is black bars.
        n_valid: The number of frames that come from the source, at least 2. The others are repeats, whose flow is 0 by
            definition and is in no statistic.
        points_px: The landmarks, ``[49, N, 2]``. They keep the person from being mistaken for the background when the
            camera's motion is estimated.

    Raises:
        ValueError: If ``valid_x0x1`` or ``n_valid`` is out of range, or if a side of the frames is not a multiple of 8.
    """
    x0, x1 = valid_x0x1
    height, width = frames.shape[1:3]
    if height % CELL or width % CELL:
        raise ValueError(f"a {height}×{width} frame does not split into {CELL}×{CELL} cells")
    if not 0 <= x0 < x1 <= width:
        raise ValueError(f"content columns {x0}..{x1} do not lie within a frame {width} px wide")
    if not 2 <= n_valid <= len(frames):
        raise ValueError(f"n_valid is {n_valid}, not between 2 and the number of frames, {len(frames)}")

    faces = None if points_px is None else points_px - (x0, 0)
    magnitudes = list(_iter_magnitudes(frames[:n_valid, :, x0:x1], faces, estimator))
    with repeatable_inference():
        cells, pair_stats, p995 = _reduce_magnitudes(magnitudes, height, width, valid_x0x1)

    repeats = (0, len(frames) - n_valid)
    flow = group_49_to_13(np.pad(cells.cpu().numpy(), (repeats, (0, 0), (0, 0))))
    return FlowResult(flow.astype(np.float16), np.pad(pair_stats.cpu().numpy(), (repeats, (0, 0))), float(p995))


def extract_foreground(magnitude: "Tensor") -> tuple["Tensor", "Tensor"]:
    """Compute the foreground flow of one pair (SkyReels-A1 Eq. 6): F = [|f| > τ]·|f|, where τ is the mean of |f|.

    Args:
        magnitude: The flow's magnitude |f| in px, float32 ``[H, W]``. It must not include black bars, which would lower
            τ.

    Returns:
        F, with the same shape, and four statistics as float32: τ, the mean of the foreground pixels, the 99.5th
        percentile of F, and its maximum. Without a foreground, the last three are 0.
    """
    import torch

    tau = magnitude.mean(dtype=torch.float64).float()
    is_moving = magnitude > tau
    F = magnitude * is_moving
    mean = F.sum(dtype=torch.float64) / is_moving.count_nonzero().clamp(min=1)
    top = _keep_top(F.flatten(), F.numel())
    return F, torch.stack([tau, mean.float(), _interpolate_quantile(top, F.numel()), top.max()])


def group_49_to_13(pooled: np.ndarray) -> np.ndarray:
    """Group the maps of 48 frame pairs, ``[48, h, w]``, into those of 13 latent frames, as the causal VAE groups frames.

    Pair i belongs to its earlier frame i. The last frame has no successor, and uses the pair before it. Latent 0 is
    frame 0, and latent k is the mean of frames 4k−3 … 4k. Any number of pairs that is divisible by 4 works, and others
    raise ``ValueError``.
    """
    if len(pooled) % STRIDE:
        raise ValueError(f"{len(pooled)} pairs do not split into latents of {STRIDE} frames")
    by_frame = np.concatenate([pooled, pooled[-1:]])
    later_latents = by_frame[1:].reshape(-1, STRIDE, *pooled.shape[1:]).mean(axis=1)
    return np.concatenate([by_frame[:1], later_latents])


def _iter_magnitudes(frames: np.ndarray, faces: np.ndarray | None, estimator: FlowEstimator) -> Iterator["Tensor"]:
    """Yield the magnitude of each pair's flow as float32, in px of ``frames``.

    The maps have the size of the frames, or with ``flow.coarse`` the size at which RAFT runs. ``faces`` are the
    landmarks in px, ``[T, N, 2]``, or None.
    """
    height, width = frames.shape[1:3]
    for residual_flow, _ in estimator.split_pairs(frames, faces):
        flow = residual_flow if estimator.config.coarse else resize_flow(residual_flow, height, width)
        dx = flow[..., 0] * (width / flow.shape[1])
        dy = flow[..., 1] * (height / len(flow))
        yield dx.hypot(dy)


def _reduce_magnitudes(
    magnitudes: Sequence["Tensor"], height: int, width: int, valid_x0x1: tuple[int, int]
) -> tuple["Tensor", "Tensor", "Tensor"]:
    """Return the pooled foreground ``[P, height / 8, width / 8]`` of P pairs, their statistics ``[P, 4]``, and the
    99.5th percentile over all of them.

    Args:
        magnitudes: One map per pair. Each covers the columns ``valid_x0x1`` of a frame, at any resolution.
    """
    import torch

    first = magnitudes[0]
    row_pooling = _make_pooling_matrix(first.shape[0], (0, height), height).to(first.device)
    column_pooling = _make_pooling_matrix(first.shape[1], valid_x0x1, width).to(first.device)
    num_pixels = len(magnitudes) * first.numel()
    top = first.new_empty(0)
    cells = []
    pair_stats = []
    for magnitude in magnitudes:
        F, stats = extract_foreground(magnitude)
        cells.append(row_pooling.T @ F @ column_pooling)
        pair_stats.append(stats)
        top = _keep_top(torch.cat([top, F.flatten()]), num_pixels)
    return torch.stack(cells), torch.stack(pair_stats), _interpolate_quantile(top, num_pixels)


def _make_pooling_matrix(length: int, content: tuple[int, int], side: int) -> "Tensor":
    """Return the matrix ``[length, side / 8]`` that maps values along one axis to the means of the frame's cells.

    The values are stretched linearly over the pixels ``content`` (start, stop), and the rest of the side is 0. As a
    matrix product, this never creates the enlarged map.
    """
    import torch
    from torch.nn import functional

    start, stop = content
    stretched = functional.interpolate(torch.eye(length)[None], stop - start, mode="linear")
    return functional.avg_pool1d(functional.pad(stretched, (start, side - stop)), CELL)[0]


def _keep_top(values: "Tensor", num_total: int) -> "Tensor":
    """Return the largest values, in any order: as many as the 99.5th percentile of ``num_total`` values depends on.

    ``torch.quantile`` would sort all values, and refuses more than 16 million.
    """
    num_needed = num_total - math.floor(_QUANTILE * (num_total - 1))
    return values.topk(min(num_needed, len(values)), sorted=False).values


def _interpolate_quantile(top: "Tensor", num_total: int) -> "Tensor":
    """Return the 99.5th percentile of ``num_total`` values, from the result of :func:`_keep_top`."""
    neighbours = top.topk(min(2, len(top)), largest=False).values
    return neighbours[0].lerp(neighbours[-1], _QUANTILE * (num_total - 1) % 1)
