"""Estimate the optical flow between consecutive frames with RAFT, apart from the camera's motion.

A *pair* is two consecutive frames. The flow stays on RAFT's device, unless ``flow.every`` lets OpenCV fill in the pairs
that RAFT skips.
"""

import math
from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import cv2
import numpy as np

from faceloom.curation.flow.camera import estimate_camera_motion, make_camera_flow, undo_camera_motion, zero_border_flow
from faceloom.curation.flow.config import STRIDE, FlowConfig
from faceloom.curation.flow.pair_flow import iter_pair_flows
from faceloom.curation.flow.raft import convolve_in_bfloat16, load_raft, optimise_raft_layers
from faceloom.host.gpu.device import computes_bfloat16, repeatable_inference, torch_device
from faceloom.host.gpu.torch_defaults import WITHOUT_CUDNN

if TYPE_CHECKING:
    import torch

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
        self._is_quick = config.quick and (self.device.type, self.dtype) == ("cpu", "fp32")
        if self._is_quick:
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
            flow = residual_flow if camera_flow is None else residual_flow + camera_flow
            yield resize_flow(flow, *frames.shape[1:3]).contiguous().cpu().numpy()

    def split_pairs(
        self, frames: np.ndarray, faces: np.ndarray | None
    ) -> Iterator[tuple["torch.Tensor", "torch.Tensor | None"]]:
        """Yield, for each pair of frames, the flow without the camera's motion, and the camera's flow.

        Both are float32 ``[h, w, 2]``, at the size at which RAFT runs and in px of that size. The camera's flow is None
        if nothing was subtracted.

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
        motions: list[np.ndarray | None] = [None] * (len(frames) - 1)
        if self.config.subtract_camera:
            for index, (before, after) in enumerate(
                pairwise(cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in frames)
            ):
                motions[index] = estimate_camera_motion(
                    before, after, None if faces is None else faces[index] / (width, height)
                )

        is_interpolated = self.config.every > 1
        flows = self._iter_interpolated_flows(frames, motions) if is_interpolated else self.run_raft(frames)
        for flow, motion in zip(flows, motions, strict=True):
            if motion is None:
                yield flow, None
                continue
            camera_flow = make_camera_flow(motion, len(flow), flow.shape[1], flow.device)
            yield zero_border_flow(flow if is_interpolated else flow - camera_flow, motion), camera_flow

    def _iter_interpolated_flows(
        self, frames: np.ndarray, motions: Sequence[np.ndarray | None]
    ) -> Iterator["torch.Tensor"]:
        """Yield each pair's flow without the camera's motion, running RAFT only on keyframes, every ``config.every``
        frames.

        The flow between two keyframes is divided among the pairs in between. No such step spans two latent frames.
        """
        import torch

        # Latent frames begin at the frames 0, 1, 5, 9, …, so the count to ``config.every`` restarts at 1, 5, 9, …
        last = len(frames) - 1
        keyframes = [
            index for index in range(last + 1) if index in (0, last) or (index - 1) % STRIDE % self.config.every == 0
        ]
        height, width = frames.shape[1:3]
        greys = [cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in frames]
        flows = self.run_raft(np.stack([_pad_for_raft(frames[index]) for index in keyframes]))
        for (start, stop), flow in zip(pairwise(keyframes), flows, strict=True):
            residual_flow = flow.cpu().numpy()
            stabilised = greys[start + 1 : stop + 1]
            # Remove the camera's motion from the frames before dividing the flow. Camera shake cannot be seen on plain
            # areas, so subtracting it afterwards would leave its opposite there.
            for index, motion in enumerate(motions[start:stop]):
                if motion is not None:
                    camera_flow = make_camera_flow(motion, height, width, torch.device("cpu")).numpy()
                    residual_flow = residual_flow - _pad_for_raft(camera_flow)
                    stabilised[index] = undo_camera_motion(greys[start + index], stabilised[index], camera_flow)
            step_greys = [*map(_pad_for_raft, greys[start : stop + 1])]
            for pair_flow in iter_pair_flows(
                residual_flow, step_greys, [*map(_pad_for_raft, stabilised)], coarse=self.config.coarse
            ):
                yield torch.from_numpy(pair_flow[:height, :width])

    def run_raft(self, frames: np.ndarray) -> Iterator["torch.Tensor"]:
        """Yield RAFT's flow, float32 ``[H, W, 2]``, for each pair of consecutive ``frames``, at their size."""
        import torch

        height, width = frames.shape[1:3]
        previous_features: torch.Tensor | None = None
        min_batch_size = (
            _QUICK_BATCH_PX // (round_up_raft_side(height) * round_up_raft_side(width)) if self._is_quick else 1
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
                flows = flow[:, :, :height, :width].permute(0, 2, 3, 1)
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


def resize_flow(flow: "torch.Tensor", height: int, width: int) -> "torch.Tensor":
    """Resize a flow field ``[h, w, 2]`` to ``[height, width, 2]``, and scale its vectors to px of that size."""
    import torch

    small_height, small_width = flow.shape[:2]
    if (small_height, small_width) == (height, width):
        return flow
    scaled = torch.stack([flow[..., 0] * (width / small_width), flow[..., 1] * (height / small_height)])
    return torch.nn.functional.interpolate(scaled[None], (height, width), mode="bilinear")[0].permute(1, 2, 0)
