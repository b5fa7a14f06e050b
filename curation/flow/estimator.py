"""Compute the optical flow of a sample, and reduce it to the foreground motion that weights the training loss.

A sample has 49 frames of 480×720 px, and a *pair* is two consecutive frames. The frames become the stored field in
these steps:

1. RAFT runs on consecutive frames. It sees only the *content*, the part of the frame without black bars.
2. With ``subtract_camera``, the camera's motion is subtracted.
3. The flow's magnitude is computed, in px.
4. Magnitudes up to the foreground threshold are set to 0 (SkyReels-A1 Eq. 6). The result is called F.
5. F is averaged over each 8×8 cell, and then over the frames of each latent.

The loss weight itself (Eq. 7) is a cheap function of that field. :mod:`faceloom.shards.reading.motion_weight` computes
it when it is needed, so that its variant can change without computing the flow again.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import cv2
import numpy as np

from faceloom.curation.flow.camera import estimate_camera_flow, undo_camera_motion, zero_border_flow
from faceloom.curation.flow.config import STRIDE, FlowConfig
from faceloom.curation.flow.pair_flow import iter_pair_flows
from faceloom.curation.flow.raft import convolve_in_bfloat16, load_raft, optimise_raft_layers
from faceloom.host.gpu.device import computes_bfloat16, repeatable_inference, torch_device
from faceloom.host.gpu.torch_defaults import WITHOUT_CUDNN

if TYPE_CHECKING:
    import torch

CELL = 8
"""The number of frame pixels per latent pixel, along each side, in the CogVideoX VAE."""


RAFT_MULTIPLE = 8
"""The sides of RAFT's input must be multiples of this."""
RAFT_MINIMUM = 128
"""The minimum side of RAFT's input in px, which its four-level correlation pyramid needs."""

_CUDNN_BATCH = 65_536
"""cuDNN's grid sampler refuses a batch of this size or larger. RAFT gives it one entry for each cell of each pair."""

_QUICK_BATCH_PX = 160_000
"""With ``flow.quick``, a batch is enlarged to about this many pixels.

The transformed weights are several times larger, so reading them pays off only for a batch of this size.
"""


@dataclass(frozen=True)
class ForegroundStats:
    """The foreground threshold of Eq. 6 for one pair of frames, and statistics of the flow above it, in px of the frame.

    Attributes:
        tau: The threshold, which is the flow's mean magnitude.
        mean: The mean magnitude of the foreground pixels, or 0 if there are none.
        p995: The 99.5th percentile over all pixels, with zeros for the background.
        maximum: The largest magnitude in the foreground, or 0 if there is none.
    """

    tau: float
    mean: float
    p995: float
    maximum: float


@dataclass(frozen=True)
class FlowResult:
    """The foreground flow of one sample, in px of its frames.

    Attributes:
        flow: The foreground magnitude, pooled over cells and grouped into latent frames, as float16 ``[13, 60, 90]``.
            It is 0 in black bars.
        pairs: The tau, mean, 99.5th percentile and maximum of each pair of frames, as float32 ``[48, 4]``.
        p995: The 99.5th percentile of the unpooled foreground magnitude, over all content pixels of all pairs.
    """

    flow: np.ndarray
    pairs: np.ndarray
    p995: float


class FlowEstimator:
    """The optical flow model RAFT, with its authors' published weights, run through torchvision's modules.

    For one configuration, device, kind of processor and set of library versions, the same frames give bit-identical
    flow. On the CPU this needs a fixed number of threads, so :meth:`pairs` refuses to run with a number other than
    ``config.threads``.

    Raises:
        UserError: If the weights do not fit the model, or if CUDA is requested but absent.
    """

    dtype: Literal["fp32", "bf16", "tf32"]
    """The number format that is actually used, after ``config.dtype`` was resolved for the device."""

    def __init__(self, config: FlowConfig, weights: Path) -> None:
        self.config = config
        self.device = torch_device(config.device, "flow.device")
        if config.dtype == "auto":
            self.dtype = "bf16" if self.device.type == "cpu" and computes_bfloat16() else "fp32"
        elif config.dtype == "tf32" and self.device.type == "cpu":
            self.dtype = "fp32"
        else:
            self.dtype = config.dtype
        self._raft = load_raft(config.model, weights).to(self.device)

        # ``optimise_raft_layers`` folds the batch norms and switches to channels last. ``optimise_raft_for_cpu``
        # builds on that, and adds Winograd convolutions.
        self.quick = config.quick and (self.device.type, self.dtype) == ("cpu", "fp32")
        if self.quick:
            from faceloom.curation.flow.quick_raft import optimise_raft_for_cpu

            optimise_raft_layers(self._raft, bfloat16=False)
            optimise_raft_for_cpu(self._raft)
        elif config.every > 1:  # This changes the last bits, so it is skipped if RAFT sees every frame.
            optimise_raft_layers(self._raft, self.dtype == "bf16")
        elif self.dtype == "bf16":
            convolve_in_bfloat16(self._raft)

    def pairs(self, frames: np.ndarray) -> Iterator[np.ndarray]:
        """Yield the optical flow from each frame to the next, including the camera's motion.

        Args:
            frames: uint8 RGB ``[T, H, W, 3]``.

        Yields:
            T − 1 arrays float32 ``[H, W, 2]``. Each holds (dx, dy) at the pixels of the earlier frame, in px of the
            given frames, with x to the right and y down.
        """
        for residual_flow, camera_flow in self.split_pairs(frames, None):
            yield _to_full_size(
                residual_flow if camera_flow is None else residual_flow + camera_flow, *frames.shape[1:3]
            )

    def split_pairs(
        self, frames: np.ndarray, faces: np.ndarray | None
    ) -> Iterator[tuple[np.ndarray, np.ndarray | None]]:
        """Yield, for each pair of frames, the flow without the camera's motion, and the camera's flow.

        Both have the size at which RAFT runs, and are in px of that size. The camera's flow is None if nothing was
        subtracted.

        Args:
            frames: uint8 RGB ``[T, H, W, 3]``.
            faces: The landmarks in px of the frames, ``[T, N, 2]``, or None if they are unknown.

        Raises:
            RuntimeError: If the device is the CPU, and torch does not have ``config.threads`` threads.
        """
        import torch

        if self.device.type == "cpu" and torch.get_num_threads() != self.config.threads:
            raise RuntimeError(
                f"torch has {torch.get_num_threads()} threads, but flow.threads is {self.config.threads}: results would "
                "differ in their last bits; call torch.set_num_threads before using the estimator"
            )
        height, width = frames.shape[1:3]
        size = max(1, round(width * self.config.scale)), max(1, round(height * self.config.scale))
        if size != (width, height):
            frames = np.stack([_shrink_frame(frame, size, self.config.coarse) for frame in frames])
        camera_flows: list[np.ndarray | None] = [None] * (len(frames) - 1)
        if self.config.subtract_camera:
            for index, (before, after) in enumerate(
                pairwise(cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in frames)
            ):
                camera_flows[index] = estimate_camera_flow(
                    before, after, None if faces is None else faces[index] / (width, height)
                )
        if self.config.every > 1:
            flows = self._iter_interpolated_flows(frames, camera_flows)
        else:
            flow_pairs = zip(self.run_raft(frames), camera_flows, strict=True)
            flows = (flow if camera_flow is None else flow - camera_flow for flow, camera_flow in flow_pairs)
        for flow, camera_flow in zip(flows, camera_flows, strict=True):
            yield flow if camera_flow is None else zero_border_flow(flow, camera_flow), camera_flow

    def _iter_interpolated_flows(
        self, frames: np.ndarray, camera_flows: Sequence[np.ndarray | None]
    ) -> Iterator[np.ndarray]:
        """Yield each pair's flow without the camera's motion, running RAFT only on keyframes, every ``config.every``
        frames.

        The flow between two keyframes is divided among the pairs in between. No such step spans two latent frames.
        """
        # Latent frames begin at the frames 0, 1, 5, 9, …, so the count to ``config.every`` restarts at 1, 5, 9, …
        last = len(frames) - 1
        keyframes = [
            index for index in range(last + 1) if index in (0, last) or (index - 1) % STRIDE % self.config.every == 0
        ]
        height, width = frames.shape[1:3]
        greys = [cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in frames]
        flows = self.run_raft(np.stack([_pad_for_raft(frames[index]) for index in keyframes]))
        for (start, stop), flow in zip(pairwise(keyframes), flows, strict=True):
            residual_flow = flow
            stabilised = greys[start + 1 : stop + 1]
            # Remove the camera's motion from the frames before dividing the flow. Camera shake cannot be seen on plain
            # areas, so subtracting it afterwards would leave its opposite there.
            for index, camera_flow in enumerate(camera_flows[start:stop]):
                if camera_flow is not None:
                    residual_flow = residual_flow - _pad_for_raft(camera_flow)
                    stabilised[index] = undo_camera_motion(greys[start + index], stabilised[index], camera_flow)
            step_greys = [*map(_pad_for_raft, greys[start : stop + 1])]
            for pair_flow in iter_pair_flows(
                residual_flow, step_greys, [*map(_pad_for_raft, stabilised)], coarse=self.config.coarse
            ):
                yield pair_flow[:height, :width]

    def run_raft(self, frames: np.ndarray) -> Iterator[np.ndarray]:
        """Yield RAFT's flow, float32 ``[H, W, 2]``, for each pair of consecutive ``frames``, at their size."""
        import torch

        height, width = frames.shape[1:3]
        previous_features: torch.Tensor | None = None
        min_batch_size = (
            _QUICK_BATCH_PX // (round_up_raft_side(height) * round_up_raft_side(width)) if self.quick else 1
        )
        batch_size = max(self.config.batch_pairs, min_batch_size)
        for start in range(0, len(frames) - 1, batch_size):
            with repeatable_inference(tf32=self.dtype == "tf32"):
                images = self._preprocess_frames(frames[start : start + batch_size + 1])
                # Each frame is the second of one pair and the first of the next, so its features are computed only
                # once.
                new_features = self._raft.feature_encoder(images if previous_features is None else images[1:])
                features = new_features if previous_features is None else torch.cat([previous_features, new_features])
                previous_features = features[-1:]
                flow = raft_flow(self._raft, images[:-1], features[:-1], features[1:], self.config.iterations)
                # Remove the padding at the right and the bottom.
                flows = flow[:, :, :height, :width].permute(0, 2, 3, 1).cpu().numpy()
            yield from flows

    def _preprocess_frames(self, frames: np.ndarray) -> "torch.Tensor":
        """Convert frames to RAFT's input: float32 ``[T, 3, H', W']`` in [−1, 1], with the edges repeated up to a valid
        size.
        """
        import torch

        images = torch.from_numpy(np.ascontiguousarray(frames)).to(self.device).permute(0, 3, 1, 2).float() / 127.5 - 1
        right, bottom = (round_up_raft_side(side) - side for side in frames.shape[2:0:-1])
        return torch.nn.functional.pad(images, (0, right, 0, bottom), mode="replicate")


def raft_flow(
    raft: Any, images: "torch.Tensor", first: "torch.Tensor", second: "torch.Tensor", iterations: int
) -> "torch.Tensor":
    """Run RAFT on N pairs of frames whose features are already encoded, and return the flow as float32 ``[N, 2, H, W]``.

    This computes the same as torchvision's ``RAFT.forward``, but upsamples only the last of the iterated estimates, and
    leaves the feature encoder to the caller. That saves a tenth of the time for the small model, and a fifth for the
    large one.

    Args:
        images: The first frame of each pair, ``[N, 3, H, W]``.
        first: The feature encoder's output for the first frames.
        second: The feature encoder's output for the second frames.
    """
    import torch
    from torchvision.models.optical_flow._utils import make_coords_grid, upsample_flow

    raft.corr_block.build_pyramid(first, second)
    context = raft.context_encoder(images)
    hidden_size = raft.update_block.hidden_state_size
    hidden, context = torch.split(context, [hidden_size, context.shape[1] - hidden_size], dim=1)
    hidden = torch.tanh(hidden)
    context = torch.relu(context)
    origin = make_coords_grid(len(images), *first.shape[-2:], device=images.device)
    target = origin
    # Disable cuDNN only where it would fail, because torch's own sampler may round differently.
    exceeds_cudnn_batch = origin[:, 0].numel() >= _CUDNN_BATCH
    for _ in range(iterations):
        with WITHOUT_CUDNN if exceeds_cudnn_batch else nullcontext():
            correlation = raft.corr_block.index_pyramid(centroids_coords=target)
        hidden, delta = raft.update_block(hidden, context, correlation, target - origin)
        target = target + delta
    mask = None if raft.mask_predictor is None else raft.mask_predictor(hidden)
    upsampled: torch.Tensor = upsample_flow(flow=target - origin, up_mask=mask)
    return upsampled


def foreground(magnitude: np.ndarray) -> tuple[np.ndarray, ForegroundStats]:
    """Compute the foreground flow of one pair (SkyReels-A1 Eq. 6): F = [|f| > τ]·|f|, where τ is the mean of |f|.

    Args:
        magnitude: The flow's magnitude |f| in px, float32 ``[H, W]``. It must not include black bars, which would lower
            τ.

    Returns:
        F, with the same shape, and its statistics.
    """
    tau = float(magnitude.mean(dtype=np.float64))
    is_moving = magnitude > tau
    F = np.where(is_moving, magnitude, np.float32(0))
    mean = float(F.sum(dtype=np.float64) / max(1, int(np.count_nonzero(is_moving))))
    return F, ForegroundStats(tau, mean, float(np.quantile(F, 0.995)), float(F.max()))


def pool(F: np.ndarray) -> np.ndarray:
    """Average each 8×8 cell of a map ``[H, W]``, and return ``[H / 8, W / 8]``.

    Raises:
        ValueError: If a side is not a multiple of 8.
    """
    height, width = F.shape
    if height % CELL or width % CELL:
        raise ValueError(f"a {height}×{width} frame does not split into {CELL}×{CELL} cells")
    cells: np.ndarray = F.reshape(height // CELL, CELL, width // CELL, CELL).mean(axis=(1, 3))
    return cells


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
        ValueError: If ``valid_x0x1`` or ``n_valid`` is out of range.
    """
    x0, x1 = valid_x0x1
    num_pairs = len(frames) - 1
    height, width = frames.shape[1:3]
    if not 0 <= x0 < x1 <= width:
        raise ValueError(f"content columns {x0}..{x1} do not lie within a frame {width} px wide")
    if not 2 <= n_valid <= len(frames):
        raise ValueError(f"n_valid is {n_valid}, not between 2 and the number of frames, {len(frames)}")
    pooled = np.zeros((num_pairs, height // CELL, width // CELL), np.float32)
    pair_stats = np.zeros((num_pairs, 4), np.float32)
    padded_foreground = np.zeros((height, width), np.float32)
    faces = None if points_px is None else points_px - (x0, 0)
    for i, speed in enumerate(_measure_speeds(frames[:n_valid, :, x0:x1], faces, estimator)):
        if i == 0:
            foregrounds = np.empty((n_valid - 1, *speed.shape), np.float32)
        foregrounds[i], stats = foreground(speed)

        # Put the content back between the black bars, and average over cells. With ``flow.coarse``, the map may have
        # RAFT's smaller size, and is enlarged first.
        if speed.shape == (height, x1 - x0):
            padded_foreground[:, x0:x1] = foregrounds[i]
            pooled[i] = pool(padded_foreground)
        else:
            padded_foreground[:, x0:x1] = cv2.resize(foregrounds[i], (x1 - x0, height))
            pooled[i] = cv2.resize(padded_foreground, (width // CELL, height // CELL), interpolation=cv2.INTER_AREA)
        pair_stats[i] = stats.tau, stats.mean, stats.p995, stats.maximum
    p995 = float(np.quantile(foregrounds, 0.995, overwrite_input=True))
    return FlowResult(group_49_to_13(pooled).astype(np.float16), pair_stats, p995)


def _measure_speeds(frames: np.ndarray, faces: np.ndarray | None, estimator: FlowEstimator) -> Iterator[np.ndarray]:
    """Yield the magnitude of each pair's flow as float32, in px of ``frames``.

    The maps have the size of the frames, or with ``flow.coarse`` the size at which RAFT runs. ``faces`` are the
    landmarks in px, ``[T, N, 2]``, or None.
    """
    height, width = frames.shape[1:3]
    is_builtin = isinstance(estimator, FlowEstimator)  # a caller's own estimator needs only the method `pairs`
    if is_builtin and (estimator.config.subtract_camera or estimator.config.coarse):
        for residual_flow, _ in estimator.split_pairs(frames, faces):
            flow = residual_flow if estimator.config.coarse else _to_full_size(residual_flow, height, width)
            dx = flow[..., 0] * (width / flow.shape[1])
            dy = flow[..., 1] * (height / len(flow))
            yield np.sqrt(dx * dx + dy * dy)
        return
    for flow in estimator.pairs(frames):
        dx = flow[..., 0]
        dy = flow[..., 1]
        # The faster formula rounds differently, which only `quick` allows.
        yield np.sqrt(dx * dx + dy * dy) if is_builtin and estimator.quick else np.hypot(dx, dy)


def _shrink_frame(frame: np.ndarray, size: tuple[int, int], coarse: bool) -> np.ndarray:
    """Shrink a frame to ``size`` (width, height). With ``coarse``, a faster method with two steps is used where it
    applies.
    """
    if coarse and 2 * size[1] < len(frame) <= 4 * size[1]:  # OpenCV is much quicker at halving than at other ratios
        frame = cv2.resize(frame, (2 * size[0], 2 * size[1]))
    return np.asarray(cv2.resize(frame, size, interpolation=cv2.INTER_AREA))


def _pad_for_raft(image: np.ndarray) -> np.ndarray:
    """Repeat the bottom and right edges of an image or flow until it has a size that RAFT accepts."""
    bottom, right = (round_up_raft_side(side) - side for side in image.shape[:2])
    return np.asarray(cv2.copyMakeBorder(image, 0, bottom, 0, right, cv2.BORDER_REPLICATE))


def round_up_raft_side(side: int) -> int:
    """Return the smallest side length that RAFT accepts and that is at least ``side``."""
    return max(RAFT_MINIMUM, math.ceil(side / RAFT_MULTIPLE) * RAFT_MULTIPLE)


def _to_full_size(flow: np.ndarray, height: int, width: int) -> np.ndarray:
    """Resize a flow field to ``[height, width, 2]``, and scale its vectors to px of that size."""
    small_height, small_width = flow.shape[:2]
    if (small_height, small_width) == (height, width):
        return np.ascontiguousarray(flow)
    scale = np.array([width / small_width, height / small_height], np.float32)
    resized: np.ndarray = cv2.resize(flow, (width, height), interpolation=cv2.INTER_LINEAR)
    resized *= np.tile(scale, (width, 1))  # NumPy is slow on rows of two numbers
    return resized
