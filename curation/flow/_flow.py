"""Optical flow of a sample, reduced to the foreground motion that weights the training loss.

From 49 frames to the stored field, in this order: RAFT on consecutive frames (the content without bars) → minus the camera's
motion, with ``subtract_camera`` → magnitude in px → foreground threshold (SkyReels-A1 Eq. 6) → mean over each 8×8 cell → mean
over the frames of each latent.
The loss weight itself (Eq. 7) is a cheap function of that field. :mod:`faceloom.shards._reading.motion_weight` computes it
when it is needed, so that its variant can change without computing flow again.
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
from pydantic import Field

from faceloom.config import Section
from faceloom.curation.flow._camera import estimate_camera_flow, undo_camera_motion, zero_border_flow
from faceloom.curation.flow._pair_flow import iter_pair_flows
from faceloom.curation.flow._raft import _convolve_in_bfloat16, _optimise_raft_layers
from faceloom.curation.flow._raft import load_raft as load_raft
from faceloom.curation.flow._raft import torchvision_name as torchvision_name  # its former place
from faceloom.host.device import Device, computes_bfloat16, repeatable_inference, torch_device

if TYPE_CHECKING:
    import torch

CELL = 8
"""Pixels of the frame per latent pixel, along each side (CogVideoX VAE)."""

STRIDE = 4
"""Frames per latent frame. The causal VAE gives the first frame a latent of its own."""

RAFT_MULTIPLE = 8
RAFT_MINIMUM = 128
"""RAFT's input sides are multiples of 8, and at least this long because of its four-level correlation pyramid."""

_CUDNN_BATCH = 65_536
"""cuDNN's grid sampler refuses a batch of this size. RAFT gives it one entry for each cell of each pair."""

_QUICK_BATCH_PX = 160_000
"""With ``quick``, weights are several times as large. Reading them pays only for a batch of about this many pixels."""


class FlowConfig(Section):
    """How optical flow is estimated. All settings but ``device`` can change the result, ``threads`` only in its last bits."""

    model: Literal["raft-small", "raft-large", "raft-small-torchvision", "raft-large-torchvision", "none"] = (
        "raft-large"
    )
    """Size of the RAFT network. ``none``: no flow; `faceloom add` can compute it later. ``…-torchvision`` is
    torchvision's port under a fingerprint of its own; an error says when it is needed."""
    scale: float = Field(default=1.0, gt=0, le=1)
    """Factor by which frames are shrunk for RAFT. The flow is scaled back to the full frame."""
    iterations: int = Field(default=12, ge=1)
    """Iterations of RAFT per pair of frames. Fewer are faster and less exact."""
    every: int = Field(default=1, ge=1, le=STRIDE, exclude_if=lambda every: every == 1)
    """RAFT sees every so many frames. Above 1, cheaper methods divide its flow among the pairs in between. That is better
    for faces that hardly move, and a little worse for quick motion."""
    subtract_camera: bool = Field(default=False, exclude_if=lambda subtract: not subtract)
    """Whether the camera's motion is subtracted, where the background shows it reliably. Off, the flow is the paper's."""
    coarse: bool = Field(default=False, exclude_if=lambda coarse: not coarse)
    """Saves CPU time: the foreground is found at RAFT's size, and the flow of frames that RAFT skips is refined less."""
    device: Device = "auto"
    """``auto`` uses a GPU if torch finds one."""
    dtype: Literal["auto", "fp32", "bf16", "tf32"] = Field(default="auto", exclude_if=lambda dtype: dtype == "auto")
    """Number format of RAFT's convolutions. ``auto`` is bf16 on processors that compute it natively (AMX, AVX512-BF16), and
    fp32 on others and on GPUs. The flow then differs by about 0.01 px between processors; set fp32 for equal results.
    ``tf32`` uses the tensor cores of Ampere and later GPUs, and means fp32 elsewhere."""
    quick: bool = Field(default=False, exclude_if=lambda quick: not quick)
    """In fp32 on a CPU, RAFT convolves with fewer multiplications, and takes small frames in larger batches. The flow
    differs only by rounding."""
    batch_pairs: int = Field(default=4, ge=1)
    """Pairs of frames per batch. More pairs take more memory."""
    threads: int = Field(default=1, ge=1)
    """CPU threads of torch in a flow worker. On a CPU, the last bits of the flow depend on their number."""


@dataclass(frozen=True)
class ForegroundStats:
    """The threshold of Eq. 6 for one pair of frames, and statistics of the flow above it, all in px of the frame."""

    tau: float
    mean: float  # over the foreground pixels; 0 when there are none
    p995: float  # of F over all pixels, background zeros included
    maximum: float


@dataclass(frozen=True)
class FlowResult:
    """Foreground flow of one sample, in px of its frames."""

    flow: np.ndarray  # float16 [13, 60, 90]: F pooled over cells and grouped to latent frames; 0 in bars
    pairs: np.ndarray  # float32 [48, 4]: tau, mean, p99.5, max of each pair
    p995: float  # 99.5th percentile of the unpooled F over all content pixels of all pairs


class FlowEstimator:
    """RAFT with its authors' published weights, run through torchvision's modules.

    For one config, device, kind of processor and set of library versions, the same frames give the same bits. On the CPU this
    needs a fixed number of threads, so :meth:`pairs` refuses to run with a number other than ``config.threads``. Raises
    :class:`UserError` if the weights do not fit the model, or if CUDA is requested but absent.
    """

    dtype: Literal["fp32", "bf16", "tf32"]
    """The number format that is used."""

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
        self._quick = config.quick and (self.device.type, self.dtype) == ("cpu", "fp32")
        if self._quick:
            from faceloom.curation.flow._quick_raft import optimise_raft_for_cpu

            _optimise_raft_layers(self._raft, bfloat16=False)
            optimise_raft_for_cpu(self._raft)
        elif config.every > 1:  # this changes the last bits, and older datasets keep theirs
            _optimise_raft_layers(self._raft, self.dtype == "bf16")
        elif self.dtype == "bf16":
            _convolve_in_bfloat16(self._raft)

    def pairs(self, frames: np.ndarray) -> Iterator[np.ndarray]:
        """Flow from each frame to the next, in order.

        ``frames`` is uint8 [T, H, W, 3] RGB. Yields T−1 arrays float32 [H, W, 2]: (dx, dy) in px of the given frames, x to
        the right, y down, at the pixel of the earlier frame. It includes the camera's motion.
        """
        for own, camera in self._split_pairs(frames, None):
            yield _to_full_size(own if camera is None else own + camera, *frames.shape[1:3])

    def _split_pairs(
        self, frames: np.ndarray, faces: np.ndarray | None
    ) -> Iterator[tuple[np.ndarray, np.ndarray | None]]:
        """Split the flow of each pair into what is kept and the camera's, if any. Both have RAFT's size and px.

        ``faces`` [T, N, 2] are landmarks in px of ``frames``.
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
            frames = np.stack([_shrink(frame, size, self.config.coarse) for frame in frames])
        cameras: list[np.ndarray | None] = [None] * (len(frames) - 1)
        if self.config.subtract_camera:
            for at, (before, after) in enumerate(pairwise(cv2.cvtColor(each, cv2.COLOR_RGB2GRAY) for each in frames)):
                cameras[at] = estimate_camera_flow(
                    before, after, None if faces is None else faces[at] / (width, height)
                )
        if self.config.every > 1:
            flows = self._refined(frames, cameras)
        else:
            both = zip(self._run_raft(frames), cameras, strict=True)
            flows = (flow if camera is None else flow - camera for flow, camera in both)
        for flow, camera in zip(flows, cameras, strict=True):
            yield flow if camera is None else zero_border_flow(flow, camera), camera

    def _refined(self, frames: np.ndarray, cameras: Sequence[np.ndarray | None]) -> Iterator[np.ndarray]:
        """As :meth:`_run_raft` minus ``cameras``, but RAFT sees only some frames. No step spans two latent frames."""
        last = len(frames) - 1
        seen = [at for at in range(last + 1) if at in (0, last) or (at - 1) % STRIDE % self.config.every == 0]
        height, width = frames.shape[1:3]
        greys = [cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in frames]
        flows = self._run_raft(np.stack([_pad(frames[at]) for at in seen]))
        for (start, stop), flow in zip(pairwise(seen), flows, strict=True):
            own = flow
            steadied = greys[start + 1 : stop + 1]
            # Subtracted afterwards, shake would leave its opposite on plain areas, where it cannot be seen.
            for at, camera in enumerate(cameras[start:stop]):
                if camera is not None:
                    own = own - _pad(camera)
                    steadied[at] = undo_camera_motion(greys[start + at], steadied[at], camera)
            step = [*map(_pad, greys[start : stop + 1])]
            for each in iter_pair_flows(own, step, [*map(_pad, steadied)], coarse=self.config.coarse):
                yield each[:height, :width]

    def _run_raft(self, frames: np.ndarray) -> Iterator[np.ndarray]:
        """The flow of each pair of ``frames``, at their size."""
        import torch

        height, width = frames.shape[1:3]
        carried: torch.Tensor | None = None
        least = _QUICK_BATCH_PX // (_round_up_raft_side(height) * _round_up_raft_side(width)) if self._quick else 1
        batch = max(self.config.batch_pairs, least)
        for start in range(0, len(frames) - 1, batch):
            with repeatable_inference(tf32=self.dtype == "tf32"):
                images = self._preprocess_frames(frames[start : start + batch + 1])
                # Each frame is the second of one pair and the first of the next. Its features are computed once.
                fresh = self._raft.feature_encoder(images if carried is None else images[1:])
                features = fresh if carried is None else torch.cat([carried, fresh])
                carried = features[-1:]
                flow = raft_flow(self._raft, images[:-1], features[:-1], features[1:], self.config.iterations)
                # Cut off the padding at the right and the bottom.
                array = flow[:, :, :height, :width].permute(0, 2, 3, 1).cpu().numpy()
            yield from array

    def _preprocess_frames(self, frames: np.ndarray) -> "torch.Tensor":
        """Frames as input for RAFT: float32 [T, 3, H', W'] in [−1, 1], with edges repeated up to a valid size."""
        import torch

        images = torch.from_numpy(np.ascontiguousarray(frames)).to(self.device).permute(0, 3, 1, 2).float() / 127.5 - 1
        right, bottom = (_round_up_raft_side(side) - side for side in frames.shape[2:0:-1])
        return torch.nn.functional.pad(images, (0, right, 0, bottom), mode="replicate")


def raft_flow(
    raft: Any, images: "torch.Tensor", first: "torch.Tensor", second: "torch.Tensor", iterations: int
) -> "torch.Tensor":
    """Flow float32 [N, 2, H, W] of N pairs, from ``images`` [N, 3, H, W] of the first frames and encoded features of both.

    Computes the same as torchvision's ``RAFT.forward``, but upsamples only the last of the iterated estimates and leaves the
    feature encoder to the caller. This saves a tenth (small) to a fifth (large) of the time.
    """
    import torch
    from torchvision.models.optical_flow._utils import make_coords_grid, upsample_flow

    raft.corr_block.build_pyramid(first, second)
    context = raft.context_encoder(images)
    size = raft.update_block.hidden_state_size
    hidden, context = torch.split(context, [size, context.shape[1] - size], dim=1)
    hidden = torch.tanh(hidden)
    context = torch.relu(context)
    origin = make_coords_grid(len(images), *first.shape[-2:], device=images.device)
    target = origin
    # Only where cuDNN must be avoided, because torch's own sampler may round differently.
    too_many = origin[:, 0].numel() >= _CUDNN_BATCH
    for _ in range(iterations):
        with torch.backends.cudnn.flags(enabled=False) if too_many else nullcontext():
            correlation = raft.corr_block.index_pyramid(centroids_coords=target)
        hidden, delta = raft.update_block(hidden, context, correlation, target - origin)
        target = target + delta
    mask = None if raft.mask_predictor is None else raft.mask_predictor(hidden)
    upsampled: torch.Tensor = upsample_flow(flow=target - origin, up_mask=mask)
    return upsampled


def foreground(magnitude: np.ndarray) -> tuple[np.ndarray, ForegroundStats]:
    """Foreground flow of one pair (SkyReels-A1 Eq. 6): F = [|f| > τ]·|f|, where τ is the mean of |f|.

    ``magnitude`` is float32 [H, W] in px, of the content only, because bars would lower τ. Returns F, of the same shape, and
    its statistics.
    """
    tau = float(magnitude.mean(dtype=np.float64))
    moving = magnitude > tau
    F = np.where(moving, magnitude, np.float32(0))
    mean = float(F.sum(dtype=np.float64) / max(1, np.count_nonzero(moving)))
    return F, ForegroundStats(tau, mean, float(np.quantile(F, 0.995)), float(F.max()))


def pool(F: np.ndarray) -> np.ndarray:
    """Mean of each 8×8 cell: [H, W] → [H/8, W/8]. Raises ``ValueError`` if a side is not a multiple of 8."""
    height, width = F.shape
    if height % CELL or width % CELL:
        raise ValueError(f"a {height}×{width} frame does not split into {CELL}×{CELL} cells")
    cells: np.ndarray = F.reshape(height // CELL, CELL, width // CELL, CELL).mean(axis=(1, 3))
    return cells


def group_49_to_13(pooled: np.ndarray) -> np.ndarray:
    """Maps of pairs [48, h, w] → maps of latents [13, h, w], grouped like the frames in the causal VAE.

    Pair i belongs to its earlier frame i. The last frame has no successor and uses the pair before it. Latent 0 is frame 0,
    and latent k is the mean of frames 4k−3 … 4k. Works for any number of pairs that is divisible by 4.
    """
    if len(pooled) % STRIDE:
        raise ValueError(f"{len(pooled)} pairs do not split into latents of {STRIDE} frames")
    by_frame = np.concatenate([pooled, pooled[-1:]])
    later = by_frame[1:].reshape(-1, STRIDE, *pooled.shape[1:]).mean(axis=1)
    return np.concatenate([by_frame[:1], later])


def clip_flow(
    frames: np.ndarray,
    valid_x0x1: tuple[int, int],
    n_valid: int,
    estimator: FlowEstimator,
    points_px: np.ndarray | None = None,
) -> FlowResult:
    """Foreground flow of a sample's video.

    ``frames`` is uint8 [49, 480, 720, 3] RGB. The content lies in columns x0 ≤ x < x1; the rest is black bars. RAFT, τ and
    all statistics see only the content, so bars change nothing inside it. Outside it the flow is 0, even within a cell that
    the content's edge divides. Only the first ``n_valid`` ≥ 2 frames belong to the clip. The flow between the repeats that
    follow is 0 by definition and is in no statistic. ``p995`` is an exact quantile (linear interpolation) over the content
    pixels of all pairs of the clip's own frames, with zeros for the background. The landmarks ``points_px`` [49, N, 2] keep
    the person from being taken for the background that shows the camera's motion.
    """
    x0, x1 = valid_x0x1
    count, height, width = len(frames) - 1, *frames.shape[1:3]
    if not 0 <= x0 < x1 <= width:
        raise ValueError(f"content columns {x0}..{x1} do not lie within a frame {width} px wide")
    if not 2 <= n_valid <= len(frames):
        raise ValueError(f"n_valid is {n_valid}, not between 2 and the number of frames, {len(frames)}")
    pooled = np.zeros((count, height // CELL, width // CELL), np.float32)
    pairs = np.zeros((count, 4), np.float32)
    full = np.zeros((height, width), np.float32)
    faces = None if points_px is None else points_px - (x0, 0)
    for i, speed in enumerate(_measure_speeds(frames[:n_valid, :, x0:x1], faces, estimator)):
        if i == 0:
            content = np.empty((n_valid - 1, *speed.shape), np.float32)
        content[i], stats = foreground(speed)
        if speed.shape == (height, x1 - x0):
            full[:, x0:x1] = content[i]
            pooled[i] = pool(full)
        else:
            full[:, x0:x1] = cv2.resize(content[i], (x1 - x0, height))
            pooled[i] = cv2.resize(full, (width // CELL, height // CELL), interpolation=cv2.INTER_AREA)
        pairs[i] = stats.tau, stats.mean, stats.p995, stats.maximum
    p995 = float(np.quantile(content, 0.995, overwrite_input=True))
    return FlowResult(group_49_to_13(pooled).astype(np.float16), pairs, p995)


def _measure_speeds(frames: np.ndarray, faces: np.ndarray | None, estimator: FlowEstimator) -> Iterator[np.ndarray]:
    """Yield the magnitude of each pair's flow, in px of ``frames``: float32, at their size, or at RAFT's with ``coarse``."""
    height, width = frames.shape[1:3]
    is_ours = isinstance(estimator, FlowEstimator)  # a caller's own needs only ``pairs``
    if is_ours and (estimator.config.subtract_camera or estimator.config.coarse):
        for own, _ in estimator._split_pairs(frames, faces):
            flow = own if estimator.config.coarse else _to_full_size(own, height, width)
            dx = flow[..., 0] * (width / flow.shape[1])
            dy = flow[..., 1] * (height / len(flow))
            yield np.sqrt(dx * dx + dy * dy)
        return
    for flow in estimator.pairs(frames):
        dx = flow[..., 0]
        dy = flow[..., 1]
        # Older datasets keep their last bits.
        yield np.sqrt(dx * dx + dy * dy) if is_ours and estimator._quick else np.hypot(dx, dy)


def _shrink(frame: np.ndarray, size: tuple[int, int], coarse: bool) -> np.ndarray:
    if coarse and 2 * size[1] < len(frame) <= 4 * size[1]:  # OpenCV is much quicker at halving than at other ratios
        frame = cv2.resize(frame, (2 * size[0], 2 * size[1]))
    return np.asarray(cv2.resize(frame, size, interpolation=cv2.INTER_AREA))


def _pad(image: np.ndarray) -> np.ndarray:
    bottom, right = (_round_up_raft_side(side) - side for side in image.shape[:2])
    return np.asarray(cv2.copyMakeBorder(image, 0, bottom, 0, right, cv2.BORDER_REPLICATE))


def _round_up_raft_side(side: int) -> int:
    return max(RAFT_MINIMUM, math.ceil(side / RAFT_MULTIPLE) * RAFT_MULTIPLE)


def _to_full_size(flow: np.ndarray, height: int, width: int) -> np.ndarray:
    small_height, small_width = flow.shape[:2]
    if (small_height, small_width) == (height, width):
        return np.ascontiguousarray(flow)
    stretch = np.array([width / small_width, height / small_height], np.float32)
    resized: np.ndarray = cv2.resize(flow, (width, height), interpolation=cv2.INTER_LINEAR)
    resized *= np.tile(stretch, (width, 1))  # NumPy is slow on rows of two numbers
    return resized
