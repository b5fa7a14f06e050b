"""Decide how an animation uses memory, before its model is loaded.

A plan combines two ways to save memory: *offloading* keeps weights in main memory until they are used, and *tiling*
lets the VAE decode frames in tiles.

The figures were computed, not measured on a GPU. They are the peak total size of live tensors when CogVideoX's models
run in bfloat16 on torch's meta device, for a window of 49 frames of 480×720. Attention is counted as a fused kernel,
which does not materialise the matrix of tokens by tokens.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:  # `faceloom doctor` wants a plan without importing torch
    from faceloom.animation.checkpoint import CheckpointFiles

GIB = 2**30

Offload = Literal["blocks"] | bool
"""What is moved between main memory and the GPU: nothing (False), each whole model (True), or each transformer block."""

STEP = 2.8 * GIB
"""The bytes that a denoising step with guidance needs besides the weights."""
ENCODE = 6.3 * GIB
"""The bytes that the guider needs to encode 49 landmark drawings."""
DECODE = {False: 14.8 * GIB, True: 3.8 * GIB}
"""The bytes that the VAE needs to decode 49 frames, keyed by whether it works in tiles."""
_OVERHEAD_BYTES = 1.0 * GIB
"""An allowance for what was not computed: the workspaces of kernels, and fragmentation."""
_RESIDENT_FRACTION = 0.05
"""The fraction of the transformer that is on the GPU with block offloading: one of 42 blocks, and the layers outside
them.
"""
_BF16_BYTES = 2


@dataclass(frozen=True)
class WeightSizes:
    """The sizes in bytes of a model's weights on a GPU. The defaults are those of SkyReels-A1's published weights."""

    transformer: float = 10.42 * GIB
    """The transformer, including the projector of face tokens."""
    vae: float = 0.40 * GIB
    guider: float = 0.20 * GIB
    image_encoder: float = 1.60 * GIB
    """SigLIP, which runs in float32."""


@dataclass(frozen=True)
class MemoryPlan:
    """A choice of offloading and tiling for an animation, with an estimate of the memory that it needs."""

    offload: Offload
    tiling: bool
    """Whether the VAE decodes in tiles."""
    sizes: WeightSizes = WeightSizes()
    cpu: bool = False
    """Whether the model runs on the CPU, where it uses float32."""
    free_bytes: float | None = None
    """The bytes that the plan was made for: the GPU's free memory, or for the CPU all of the machine's memory. None if
    unknown.
    """
    dtype: str = "bf16"
    """The precision of the transformer on a GPU: ``bf16``, ``fp16`` or ``fp32``. The VAE and the guider use 16 bits
    there.
    """

    @property
    def needed_bytes(self) -> float:
        """The estimated peak memory use in bytes."""
        sizes = self.sizes
        # A model that works on pixels in place of VAE latents needs almost no memory for encoding and decoding.
        encode_bytes, decode_bytes = (ENCODE, DECODE[self.tiling]) if sizes.vae else (0.0, 0.0)

        # The sizes are for 16 bits, so they double in float32. SigLIP's size is for float32 already. The three stages
        # run one after another, so only the largest counts.
        if self.cpu:
            weight_bytes = 2 * (sizes.transformer + sizes.vae + sizes.guider) + sizes.image_encoder
            return weight_bytes + 2 * max(STEP, encode_bytes, decode_bytes)

        other_weight_bytes = sizes.vae + sizes.guider + sizes.image_encoder
        precision_factor = 2 if self.dtype == "fp32" else 1
        transformer_bytes = precision_factor * sizes.transformer
        step_bytes = precision_factor * STEP
        if self.offload is True:
            # A model leaves the GPU when the next one in `model_cpu_offload_seq` arrives. The VAE is the last in that
            # sequence, but it encodes the portrait before the guider and the transformer run, so it stays.
            return _OVERHEAD_BYTES + max(
                transformer_bytes + sizes.vae + step_bytes, other_weight_bytes + encode_bytes, sizes.vae + decode_bytes
            )

        # Here, offloading is either ``blocks`` or off, and the other models stay on the GPU.
        transformer_bytes *= _RESIDENT_FRACTION if self.offload else 1
        return _OVERHEAD_BYTES + transformer_bytes + other_weight_bytes + max(step_bytes, encode_bytes, decode_bytes)

    @property
    def message(self) -> str:
        """A line for the user on what was chosen for a GPU and why, or a warning that a run on the CPU lacks memory.

        It is empty if the available memory is unknown, or if a model on the CPU fits.
        """
        if self.free_bytes is None or (self.cpu and self.needed_bytes <= self.free_bytes):
            return ""
        if self.cpu:
            return (
                f"this machine has {gib(self.free_bytes)} of memory, so the system may kill this command: {self.remedy}"
            )
        offload_texts = {
            False: "the whole model stays on the GPU",
            True: "only the running component is kept on the GPU",
            "blocks": "only the running transformer block is kept on the GPU",
        }
        choice_text = offload_texts[self.offload] + (", and frames are decoded in tiles" if self.tiling else "")
        if self.dtype == "fp16":
            choice_text += "; this GPU has no fused attention for bf16, and if fp16 overflows, set load.dtype=fp32"
        return (
            f"{gib(self.free_bytes)} of GPU memory are free, and {gib(self.needed_bytes)} are needed in "
            f"{self.dtype}: {choice_text}"
        )

    @property
    def remedy(self) -> str:
        """The advice to show if memory runs out: settings that need less of it, and how much they need."""
        smaller_plans = [
            plan
            for plan in iter_memory_plans(self.sizes, cpu=self.cpu, dtype=self.dtype)
            if plan.needed_bytes < self.needed_bytes
        ]
        if not smaller_plans:
            device_text = "this machine" if self.cpu else "the GPU"
            return (
                f"the model needs {gib(self.needed_bytes)}, and no setting reduces that; close other programs on "
                f"{device_text}"
            )

        # Offer the first and the last of the smaller plans: the one that would be tried first, and the last resort.
        # They may be the same.
        options_text = ", or ".join(
            f"{plan.settings_text} ({gib(plan.needed_bytes)})"
            for plan in dict.fromkeys((smaller_plans[0], smaller_plans[-1]))
        )
        return f"the model needs {gib(self.needed_bytes)}; set {options_text}"

    @property
    def settings_text(self) -> str:
        """The config settings that select this plan, as text for the user."""
        offload_settings = {False: [], True: ["load.offload=true"], "blocks": ["load.offload=blocks"]}[self.offload]
        return " and ".join([*offload_settings, *(["load.tiling=true"] if self.tiling else [])])


def plan_memory(
    free: float,
    sizes: WeightSizes | None = None,
    offload: Literal["auto"] | Offload = "auto",
    tiling: Literal["auto"] | bool = "auto",
    dtype: str = "bf16",
) -> MemoryPlan:
    """Choose the offloading and tiling with which a model fits into a GPU's memory.

    The first plan that fits is taken, or the last one if none fits. The order is:

    1. Save nothing.
    2. Move whole models to main memory and back, which takes seconds for each window of 49 frames.
    3. Decode in tiles, which changes the frames slightly: first alone, and then together with moving whole models.
    4. Move the transformer block by block, which takes seconds for each denoising step: first without tiles, and then
       with.

    Args:
        free: The GPU's free memory in bytes.
        sizes: The sizes of the weights. The default is SkyReels-A1's published model.
        offload: A fixed choice, or ``auto`` to decide here.
        tiling: A fixed choice, or ``auto`` to decide here.
    """
    allowed_plans = [
        plan
        for plan in iter_memory_plans(sizes or WeightSizes(), dtype=dtype)
        if offload in ("auto", plan.offload) and tiling in ("auto", plan.tiling)
    ]
    return replace(
        next((plan for plan in allowed_plans if plan.needed_bytes <= free), allowed_plans[-1]), free_bytes=free
    )


def iter_memory_plans(sizes: WeightSizes, *, cpu: bool = False, dtype: str = "bf16") -> Iterator[MemoryPlan]:
    """Yield all plans for a GPU, or for the CPU, in the order in which they are tried."""
    choices: tuple[tuple[Offload, bool], ...] = ((False, False), (False, True))
    if not cpu:
        choices = ((False, False), (True, False), (False, True), (True, True), ("blocks", False), ("blocks", True))
    for offload, tiling in choices:
        yield MemoryPlan(offload, tiling, sizes, cpu, dtype=dtype)


def read_weight_sizes(found: "CheckpointFiles") -> WeightSizes:
    """Return the sizes of a checkpoint's weights, from the headers of its files.

    SigLIP's size is assumed, not read. For a model without a VAE, only the transformer is counted.
    """
    from faceloom.training.networks.pretrained import Weights

    if found.vae is None:
        return WeightSizes(transformer=_BF16_BYTES * found.parameters, vae=0.0, guider=0.0, image_encoder=0.0)
    vae_shapes, guider_shapes = (Weights(folder).shapes for folder in (found.vae, found.guider))
    return WeightSizes(
        transformer=_BF16_BYTES * found.parameters,
        vae=_BF16_BYTES * sum(map(math.prod, vae_shapes.values())),
        # SkyReels-A1's release stores a whole VAE as the guider, but only its encoder is loaded.
        guider=_BF16_BYTES
        * sum(math.prod(shape) for name, shape in guider_shapes.items() if name.startswith("encoder.")),
    )


def gib(size: float) -> str:
    """Format a number of bytes in GiB."""
    return f"{size / GIB:.1f} GiB"
