"""Count the floating-point operations of the model analytically, and look up the peak rates of GPUs.

A multiplication and an addition count as two operations. Only matrix products are counted (weights, attention and
convolutions), because norms, activations and the rotary embedding are less than a thousandth of the total.
"""

import copy
import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Literal

import torch
from torch import Tensor, nn
from torch.nn.attention import SDPBackend, sdpa_kernel
from torch.utils.flop_counter import FlopCounterMode

from faceloom.shards.schema import FACE_TOKENS, LATENT_FRAMES
from faceloom.training.networks.model import PortraitModel

_PEAK_BF16_FLOPS = {
    "B200": 2250e12,
    "H200": 989e12,
    "H100 PCIe": 756e12,
    "H100 NVL": 835e12,
    "H100": 989e12,
    "H800 PCIe": 756e12,
    "H800": 989e12,
    "H20": 148e12,
    "A100": 312e12,
    "A800": 312e12,
    "A40": 149.7e12,
    "A10": 125e12,
    "A10G": 70e12,
    "A6000": 154.8e12,
    "L40": 181e12,
    "L40S": 362e12,
    "L4": 121e12,
    "RTX 5090": 209.5e12,
    "RTX 4090": 165.2e12,
    "RTX 3090": 71e12,
}
"""The peak operations per second of each GPU model in bfloat16."""


def peak_flops(device_name: str, dtype: Literal["fp32", "bf16"]) -> float | None:
    """Return the operations per second that a GPU's vendor states for dense bfloat16 matrix products with float32 sums.

    Args:
        device_name: torch's name for the GPU (``NVIDIA A800-SXM4-80GB``), or a part of it (``A800``).

    Returns:
        The rate, or None for an unknown device and for float32, whose peak depends on whether TF32 is allowed.
    """
    if dtype != "bf16":
        return None
    # "A10" must not be found in "A100" or "A10G".
    matching_names = [
        name for name in _PEAK_BF16_FLOPS if re.search(rf"(?<!\w){name}(?!\w)", device_name, re.IGNORECASE)
    ]
    return _PEAK_BF16_FLOPS[max(matching_names, key=len)] if matching_names else None


@dataclass(frozen=True)
class Flops:
    """The floating-point operations of the model for one sample."""

    tokens: int
    """The length of the transformer's sequence, which has the face tokens and the video tokens."""
    weights: Mapping[str, int]
    """The forward operations of each weight of the transformer and the face projector, by parameter name."""
    attention: int
    """The forward operations of the products between tokens, in all blocks."""
    guider: int
    """The forward operations of the landmark guider, or 0 if the landmarks are already encoded."""
    guider_parameters: tuple[str, ...]
    """The names of the guider's parameters."""

    @property
    def forward(self) -> int:
        """The operations of one forward pass through the whole model."""
        return sum(self.weights.values()) + self.attention + self.guider

    def training(self, trained: Callable[[str], bool]) -> int:
        """Return the operations of one sample's forward and backward pass, without recomputation.

        A product with a weight costs the same again for the gradient of its input, and once more for the gradient of
        the weight if that is trained. In attention, both operands always need a gradient. Frozen weights thus cost 2×
        their forward pass, and attention 3×. This assumes that gradients reach the first layer, as in all three stages
        of SkyReels-A1; training only late layers takes less. A trained guider costs 3× its forward pass, and a frozen
        one 1×.

        Args:
            trained: Returns whether the parameter with the given name is trained.
        """
        all_weight_flops = sum(self.weights.values())
        trained_weight_flops = sum(flops for name, flops in self.weights.items() if trained(name))
        guider_factor = 3 if any(map(trained, self.guider_parameters)) else 1
        return 2 * all_weight_flops + trained_weight_flops + 3 * self.attention + guider_factor * self.guider

    def count_recomputed(
        self, trained: Callable[[str], bool], attention_fraction: float, everything_fraction: float
    ) -> int:
        """Return the operations that the backward pass repeats if only some transformer blocks keep their activations.

        Args:
            trained: Returns whether the parameter with the given name is trained. A trained guider is always recomputed.
            attention_fraction: The fraction of blocks that keep at least the output of their attention.
            everything_fraction: The fraction of blocks that keep all their activations.
        """
        guider_flops = self.guider if any(map(trained, self.guider_parameters)) else 0
        block_weight_flops = sum(flops for name, flops in self.weights.items() if "transformer_blocks." in name)
        return guider_flops + round(
            (1 - attention_fraction) * self.attention + (1 - everything_fraction) * block_weight_flops
        )


def count_flops(
    shapes: Mapping[str, tuple[int, ...]],
    layers: int,
    grid: tuple[int, int],
    frames: int = LATENT_FRAMES,
    guider: int = 0,
    face_tokens: int = FACE_TOKENS,
) -> Flops:
    """Count a model's operations per sample in closed form.

    CogVideoX-5B on a grid of 60×90 has 18 279 tokens and 3.46e14 operations, half of them in attention.

    Args:
        shapes: The shapes of the model's parameters, by name.
        layers: The number of transformer blocks.
        grid: The height and width of the latents. 2×2 positions make one token.
        frames: The number of latent frames.
        guider: The forward operations of the guider, from :func:`forward_flops`.
        face_tokens: The number of tokens that are added to those of the video.
    """
    num_video_tokens = frames * (grid[0] // 2) * (grid[1] // 2)
    num_tokens = num_video_tokens + face_tokens

    # How often a weight is applied per sample. The first pattern that matches its name counts.
    uses_by_pattern = (
        (r"transformer\.transformer_blocks\.\d+\.norm[12]\.linear\.", 1),
        (r"transformer\.transformer_blocks\.", num_tokens),
        (r"transformer\.patch_embed\.text_proj\.", face_tokens),
        (r"transformer\.patch_embed\.proj\.|transformer\.proj_out\.", num_video_tokens),
        (r"transformer\.(time_embedding|norm_out)\.", 1),
        (r"face\.", face_tokens),
    )
    weights = {}
    guider_parameters = tuple(name for name in shapes if name.startswith("guider."))

    # Each use of a matrix or a kernel costs a multiplication and an addition per entry. Vectors, such as biases, are
    # skipped.
    for name, shape in shapes.items():
        if len(shape) > 1 and name not in guider_parameters:
            num_uses = next(num_uses for pattern, num_uses in uses_by_pattern if re.match(pattern, name))
            weights[name] = 2 * num_uses * math.prod(shape)
    width = shapes["transformer.proj_out.weight"][1]
    attention = layers * 2 * (2 * num_tokens * num_tokens * width)  # queries by keys, and the result by values
    return Flops(num_tokens, weights, attention, guider, guider_parameters)


def count_model_flops(model: PortraitModel, shrink: int, guided: bool) -> Flops:
    """Count the operations of ``model`` per sample.

    Args:
        shrink: The factor by which the latents are downsampled. The guider's drawings are counted at their full size.
        guided: Whether to include the guider, because the training stage encodes drawings itself.
    """
    guider_flops = 0
    if guided and model.guider is not None:
        num_frames, height, width = model.drawing_shape
        drawings = torch.empty(1, 3, num_frames, shrink * height, shrink * width, device="meta")
        guider_flops = forward_flops(copy.deepcopy(model.guider).to("meta"), drawings)
    shapes = {name: tuple(parameter.shape) for name, parameter in model.named_parameters()}
    num_blocks = len(model.transformer.transformer_blocks)
    num_face_tokens = model.transformer.config.max_text_seq_length
    return count_flops(shapes, num_blocks, model.latent_shape[2:], model.latent_shape[0], guider_flops, num_face_tokens)


def forward_flops(module: nn.Module, *inputs: Tensor) -> int:
    """Return the operations of ``module(*inputs)`` according to torch's counter. On the meta device, nothing is computed."""
    # The counter has no formula for the fused attention of CPUs.
    with torch.no_grad(), FlopCounterMode(display=False) as counter, sdpa_kernel(SDPBackend.MATH):
        module(*inputs)
    return int(counter.get_total_flops())
