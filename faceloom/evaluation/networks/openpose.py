"""OpenPose's body model and the peaks of its heat maps, which SkyReels-A1's pose score uses.

Cao et al., *OpenPose: Realtime Multi-Person 2D Pose Estimation* (2019). The model and its processing follow
``pytorch-openpose``, as used in SkyReels-A1's ``eval/pose_score.py``. Peaks are not grouped into limbs and persons,
because the score does not use those.
"""

import cv2
import numpy as np
import torch
from numpy.typing import NDArray
from scipy.ndimage import gaussian_filter
from torch import Tensor, nn
from torch.nn import functional

from faceloom.array_types import Frame
from faceloom.evaluation.networks.checkpoints import load_into
from faceloom.host.gpu.device import repeatable_inference
from faceloom.storage.location import AnyPath, location

_NUM_BODY_PARTS = 18
_INPUT_HEIGHT_PX = 368 * 0.5
"""The height to which frames are resized: OpenPose's nominal input size times the one scale that is searched."""
_STRIDE = 8
"""The number of input px per cell of a heat map, along each side."""
_PEAK_THRESHOLD = 0.1
"""The value that a smoothed heat map must exceed at a peak."""
_PAD_LEVEL = 128
"""The grey level with which the input is padded to a multiple of the stride."""
_TRUNK = (
    *((1, 1, 3, 64), (1, 2, 64, 64)),
    *((2, 1, 64, 128), (2, 2, 128, 128)),
    *((3, 1, 128, 256), (3, 2, 256, 256), (3, 3, 256, 256), (3, 4, 256, 256)),
    *((4, 1, 256, 512), (4, 2, 512, 512)),
)
"""The block, the number within it, and the input and output channels of each 3×3 convolution in the trunk.

Blocks 1 to 3 end with pooling.
"""
_BRANCHES = {"L1": 38, "L2": 19}
"""The output channels of each branch. ``L1`` predicts part affinity fields, and ``L2`` heat maps."""
_REFINEMENT_STAGES = range(2, 7)


class OpenPoseBody(nn.Module):
    """OpenPose's body model, which maps BGR images ``[N, 3, H, W]`` with values from -0.5 to 0.5 to heat maps."""

    def __init__(self) -> None:
        super().__init__()
        for block, layer_number, in_channels, out_channels in _TRUNK:
            self.add_module(f"conv{block}_{layer_number}", nn.Conv2d(in_channels, out_channels, 3, padding=1))
        self.add_module("conv4_3_CPM", nn.Conv2d(512, 256, 3, padding=1))
        self.add_module("conv4_4_CPM", nn.Conv2d(256, 128, 3, padding=1))
        for branch, out_channels in _BRANCHES.items():
            first_stage_layers = ((128, 128, 3), (128, 128, 3), (128, 128, 3), (128, 512, 1), (512, out_channels, 1))
            for layer_number, (layer_in, layer_out, kernel) in enumerate(first_stage_layers, 1):
                self.add_module(
                    f"conv5_{layer_number}_CPM_{branch}", nn.Conv2d(layer_in, layer_out, kernel, padding=kernel // 2)
                )
            for stage in _REFINEMENT_STAGES:
                # A stage's input is the output of both branches and the features: 38 + 19 + 128 = 185 channels.
                refinement_layers = ((185, 128, 7), *[(128, 128, 7)] * 4, (128, 128, 1), (128, out_channels, 1))
                for layer_number, (layer_in, layer_out, kernel) in enumerate(refinement_layers, 1):
                    self.add_module(
                        f"Mconv{layer_number}_stage{stage}_{branch}",
                        nn.Conv2d(layer_in, layer_out, kernel, padding=kernel // 2),
                    )

    def forward(self, x: Tensor) -> Tensor:
        """Return the heat maps ``[N, 19, H/8, W/8]``: one per body part, and a last one for the background."""
        for block, layer_number, *_ in _TRUNK:
            x = self._layer(f"conv{block}_{layer_number}", x)
            if (block, layer_number) in {(1, 2), (2, 2), (3, 4)}:
                x = functional.max_pool2d(x, 2, 2)
        features = self._layer("conv4_4_CPM", self._layer("conv4_3_CPM", x))
        branch_outputs = [
            self._chain(features, [f"conv5_{n}_CPM_{branch}" for n in range(1, 6)]) for branch in _BRANCHES
        ]
        for stage in _REFINEMENT_STAGES:
            x = torch.cat([*branch_outputs, features], 1)
            branch_outputs = [
                self._chain(x, [f"Mconv{n}_stage{stage}_{branch}" for n in range(1, 8)]) for branch in _BRANCHES
            ]
        # The original code's list of layers without a ReLU names the last layer of L1 twice and omits that of L2. The
        # heat maps therefore pass through a ReLU.
        return functional.relu(branch_outputs[1])

    def _layer(self, name: str, x: Tensor) -> Tensor:
        """Apply the convolution called ``name``, followed by a ReLU."""
        return functional.relu(self.get_submodule(name)(x))

    def _chain(self, x: Tensor, names: list[str]) -> Tensor:
        """Apply the named convolutions in order, with a ReLU after each but the last."""
        for name in names[:-1]:
            x = self._layer(name, x)
        output: Tensor = self.get_submodule(names[-1])(x)
        return output


class OpenPose:
    """A detector of body joints with the weights in ``file``. Creating it raises :class:`UserError` if they do not fit."""

    def __init__(self, file: AnyPath, device: torch.device) -> None:
        self._device = device
        self._model = load_into(OpenPoseBody(), location(file)).to(device).eval()

    def candidates(self, frame: Frame) -> NDArray[np.float64]:
        """Return the candidate joints in a frame (uint8 RGB ``[H, W, 3]``) as x, y in px, ``[P, 2]``.

        They are ordered by body part, and then by row.
        """
        height, width = frame.shape[:2]
        scale = _INPUT_HEIGHT_PX / height
        resized = cv2.resize(frame[..., ::-1], (0, 0), fx=scale, fy=scale, interpolation=cv2.INTER_CUBIC)
        pad_bottom, pad_right = (-side % _STRIDE for side in resized.shape[:2])
        padded = np.pad(resized, ((0, pad_bottom), (0, pad_right), (0, 0)), constant_values=_PAD_LEVEL)
        pixels = torch.from_numpy(padded.astype(np.float32) / 256 - 0.5).permute(2, 0, 1)[None]
        with repeatable_inference():
            heat_maps = self._model(pixels.to(self._device))[0].permute(1, 2, 0).cpu().numpy()

        # Undo the stride, the padding and the scaling.
        heat_maps = cv2.resize(heat_maps, (0, 0), fx=_STRIDE, fy=_STRIDE, interpolation=cv2.INTER_CUBIC)
        heat_maps = heat_maps[: padded.shape[0] - pad_bottom, : padded.shape[1] - pad_right]
        return peaks(cv2.resize(heat_maps, (width, height), interpolation=cv2.INTER_CUBIC))


def peaks(maps: NDArray[np.float32]) -> NDArray[np.float64]:
    """Smooth the heat maps ``[H, W, 19]`` of the body parts, and return their local maxima above 0.1 as x, y, ``[P, 2]``.

    The peaks are ordered by body part, and then by row.
    """
    peaks_per_part = [np.empty((0, 2))]
    for part in range(_NUM_BODY_PARTS):
        smoothed = gaussian_filter(maps[..., part].astype(np.float64), sigma=3)
        padded = np.pad(smoothed, 1)
        neighbours = (padded[:-2, 1:-1], padded[2:, 1:-1], padded[1:-1, :-2], padded[1:-1, 2:])
        is_peak = np.logical_and.reduce([smoothed >= neighbour for neighbour in neighbours]) & (
            smoothed > _PEAK_THRESHOLD
        )
        y, x = np.nonzero(is_peak)
        peaks_per_part.append(np.stack([x, y], axis=1).astype(np.float64))
    return np.concatenate(peaks_per_part)
