"""Floating-point operations of the model, counted rather than measured, and the peak rates of GPUs.

A multiplication and an addition count as two operations. Only matrix products are counted (weights, attention,
convolutions). Norms, activations and the rotary embedding are less than a thousandth of the total.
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

_PEAK_BF16 = {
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


def peak_flops(device_name: str, dtype: Literal["fp32", "bf16"]) -> float | None:
    """Operations per second that the vendors state for dense bfloat16 matrix products with float32 sums.

    ``device_name`` is torch's name (``NVIDIA A800-SXM4-80GB``) or a part of it (``A800``). Returns None for devices that are
    not in the table, and for float32, whose peak depends on whether TF32 is allowed.
    """
    if dtype != "bf16":
        return None
    # "A10" must not be found in "A100" or "A10G".
    found = [name for name in _PEAK_BF16 if re.search(rf"(?<!\w){name}(?!\w)", device_name, re.IGNORECASE)]
    return _PEAK_BF16[max(found, key=len)] if found else None


@dataclass(frozen=True)
class Flops:
    """Operations per sample."""

    tokens: int
    """Tokens in the transformer's sequence: face and video."""
    weights: Mapping[str, int]
    """Forward operations with each weight of the transformer and the face projector, by parameter name."""
    attention: int
    """Forward operations of the products between tokens."""
    guider: int
    """Forward operations of the landmark guider; 0 if landmarks are already encoded."""
    guider_parameters: tuple[str, ...]

    @property
    def forward(self) -> int:
        """Operations of one forward pass through all parts."""
        return sum(self.weights.values()) + self.attention + self.guider

    def training(self, trained: Callable[[str], bool]) -> int:
        """Forward and backward operations of a step that trains the parameters for which ``trained`` returns True.

        A product with a weight costs the same again for the gradient of its input, and once more for the gradient of the
        weight if that is trained. In attention, both operands always need a gradient. Frozen weights thus cost 2× their
        forward pass, and attention 3×. This assumes that gradients reach the first layer, as in all three stages of
        SkyReels-A1; training only late layers takes less. A trained guider costs 3× its forward pass, a frozen one 1×.
        """
        through = sum(self.weights.values())
        of_weights = sum(flops for name, flops in self.weights.items() if trained(name))
        guider = 3 if any(map(trained, self.guider_parameters)) else 1
        return 2 * through + of_weights + 3 * self.attention + guider * self.guider

    def recomputed(self, trained: Callable[[str], bool], *, blocks: bool | Literal["selective"]) -> int:
        """Operations that the backward pass repeats to save memory: the guider's if trained, and the blocks' if ``blocks``.

        ``selective`` blocks do not repeat their attention. Repeated operations take time, but do not count towards MFU.
        """
        return self._count_recomputed(trained, not blocks or blocks == "selective", not blocks)

    def _count_recomputed(self, trained: Callable[[str], bool], attention: float, everything: float) -> int:
        """The same if these shares of the blocks keep their ``attention``, and ``everything``."""
        guider = self.guider if any(map(trained, self.guider_parameters)) else 0
        products = sum(flops for name, flops in self.weights.items() if "transformer_blocks." in name)
        return guider + round((1 - attention) * self.attention + (1 - everything) * products)


def count_flops(
    shapes: Mapping[str, tuple[int, ...]],
    layers: int,
    grid: tuple[int, int],
    frames: int = LATENT_FRAMES,
    guider: int = 0,
    face_tokens: int = FACE_TOKENS,
) -> Flops:
    """Operations of the model whose parameters have these ``shapes``, in closed form.

    ``grid`` is (h, w) of the latents; 2×2 cells make one token. ``frames`` counts latent frames. ``guider`` is the forward
    count of the guider, from :func:`forward_flops`. ``face_tokens`` are added to the tokens of the video. CogVideoX-5B at
    60×90 has 18 279 tokens and 3.46e14 operations, half of them in attention.
    """
    video = frames * (grid[0] // 2) * (grid[1] // 2)
    tokens = video + face_tokens
    uses = (
        (r"transformer\.transformer_blocks\.\d+\.norm[12]\.linear\.", 1),
        (r"transformer\.transformer_blocks\.", tokens),
        (r"transformer\.patch_embed\.text_proj\.", face_tokens),
        (r"transformer\.patch_embed\.proj\.|transformer\.proj_out\.", video),
        (r"transformer\.(time_embedding|norm_out)\.", 1),
        (r"face\.", face_tokens),
    )
    weights = {}
    guider_parameters = tuple(name for name in shapes if name.startswith("guider."))
    for name, shape in shapes.items():
        if len(shape) > 1 and name not in guider_parameters:
            times = next(times for pattern, times in uses if re.match(pattern, name))
            weights[name] = 2 * times * math.prod(shape)
    width = shapes["transformer.proj_out.weight"][1]
    attention = layers * 2 * (2 * tokens * tokens * width)  # queries by keys, and the result by values
    return Flops(tokens, weights, attention, guider, guider_parameters)


def _count_model_flops(model: PortraitModel, shrink: int, guided: bool) -> Flops:
    """Operations of ``model`` per sample, including the guider if the stage is ``guided`` by drawings."""
    guider = 0
    if guided and model.guider is not None:
        frames, height, width = model._drawing_shape
        drawings = torch.empty(1, 3, frames, shrink * height, shrink * width, device="meta")
        guider = forward_flops(copy.deepcopy(model.guider).to("meta"), drawings)
    shapes = {name: tuple(parameter.shape) for name, parameter in model.named_parameters()}
    layers = len(model.transformer.transformer_blocks)
    tokens = model.transformer.config.max_text_seq_length
    return count_flops(shapes, layers, model.latent_shape[2:], model.latent_shape[0], guider, tokens)


def forward_flops(module: nn.Module, *inputs: Tensor) -> int:
    """Operations of ``module(*inputs)`` as torch counts them, call by call. On the meta device, nothing is computed."""
    # The counter has no formula for the fused attention of CPUs.
    with torch.no_grad(), FlopCounterMode(display=False) as counter, sdpa_kernel(SDPBackend.MATH):
        module(*inputs)
    return int(counter.get_total_flops())
