"""Decides how an animation uses memory, before any of its model is loaded.

The figures were computed, not measured on a GPU: they are the largest sum of tensors that live at the same time when
CogVideoX's networks run in bfloat16 on torch's meta device, for a window of 49 pictures of 480×720. Attention counts as its
fused kernel works, which makes no matrix of tokens by tokens.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:  # `faceloom doctor` wants a plan without importing torch
    from faceloom.animation.checkpoint import Found

GIB = 2**30

Offload = Literal["blocks"] | bool
"""What is moved between main memory and GPU: ``True``, every network; ``blocks``, each block of the transformer."""

STEP = 2.8 * GIB
"""What a denoising step needs besides the weights, with guidance."""
ENCODE = 6.3 * GIB
"""What the guider needs to encode 49 drawings."""
DECODE = {False: 14.8 * GIB, True: 3.8 * GIB}
"""What the VAE needs to decode 49 pictures, as a whole and in tiles."""
_ROOM = 1.0 * GIB
"""An allowance for what was not computed: the workspaces of kernels, and gaps between tensors."""
_BLOCK_SHARE = 0.05
"""One of the transformer's 42 blocks, and its layers outside of blocks."""
_BF16 = 2


@dataclass(frozen=True)
class Sizes:
    """Bytes of a model's weights on a GPU. The defaults are those of SkyReels-A1's release."""

    transformer: float = 10.42 * GIB
    """With the projector of face tokens."""
    vae: float = 0.40 * GIB
    guider: float = 0.20 * GIB
    image_encoder: float = 1.60 * GIB
    """SigLIP, which runs in float32."""


@dataclass(frozen=True)
class MemoryPlan:
    """How an animation uses the memory of the device that it runs on."""

    offload: Offload
    tiling: bool
    """Whether the VAE decodes in tiles."""
    sizes: Sizes = Sizes()
    cpu: bool = False
    """Whether the model runs on the CPU. It is in float32 then."""
    free: float | None = None
    """Bytes of memory that the plan was made for: what was free of a GPU's, or all that this machine has."""
    dtype: str = "bf16"
    """Precision of the transformer on a GPU: ``bf16``, ``fp16`` or ``fp32``. VAE and guider always have 16 bits there."""

    @property
    def needed(self) -> float:
        """Bytes that it needs at its peak."""
        sizes = self.sizes
        # The codec `pixels` has no VAE, and next to no work.
        encode, decode = (ENCODE, DECODE[self.tiling]) if sizes.vae else (0.0, 0.0)
        if self.cpu:
            weights = 2 * (sizes.transformer + sizes.vae + sizes.guider) + sizes.image_encoder
            return weights + 2 * max(STEP, encode, decode)
        others = sizes.vae + sizes.guider + sizes.image_encoder
        width = 2 if self.dtype == "fp32" else 1
        transformer = width * sizes.transformer
        step = width * STEP
        if self.offload is True:
            # A network leaves the GPU when the next one of `model_cpu_offload_seq` comes. The VAE is the last of them, but
            # encodes the portrait before the others begin, so it stays.
            return _ROOM + max(transformer + sizes.vae + step, others + encode, sizes.vae + decode)
        transformer *= _BLOCK_SHARE if self.offload else 1
        return _ROOM + transformer + others + max(step, encode, decode)

    @property
    def told(self) -> str:
        """What was chosen and why, or that a CPU has too little memory, in one line for the user. Empty if neither."""
        if self.free is None or (self.cpu and self.needed <= self.free):
            return ""
        if self.cpu:
            return f"this machine has {gib(self.free)} of memory, so the system may stop this command: {self.remedy}"
        kept = {
            False: "the whole model stays on the GPU",
            True: "only the active network is on the GPU",
            "blocks": "only the active transformer block is on the GPU",
        }
        done = kept[self.offload] + (", and frames are decoded in tiles" if self.tiling else "")
        if self.dtype == "fp16":
            done += "; this GPU has no fused attention for bf16, and if fp16 overflows, set load.dtype=fp32"
        return f"{gib(self.free)} of GPU memory are free, and {gib(self.needed)} are needed in {self.dtype}: {done}"

    @property
    def remedy(self) -> str:
        """What to do if memory ran out: settings that need less of it, and how much they need."""
        less = [plan for plan in plans(self.sizes, cpu=self.cpu, dtype=self.dtype) if plan.needed < self.needed]
        if not less:
            where = "this machine" if self.cpu else "the GPU"
            return f"the model needs {gib(self.needed)}, and no setting needs less: end other programs on {where}"
        ways = ", or ".join(f"{plan._settings} ({gib(plan.needed)})" for plan in dict.fromkeys((less[0], less[-1])))
        return f"the model needs {gib(self.needed)}; set {ways}"

    @property
    def _settings(self) -> str:
        moved = {False: [], True: ["load.offload=true"], "blocks": ["load.offload=blocks"]}[self.offload]
        return " and ".join([*moved, *(["load.tiling=true"] if self.tiling else [])])


def plan_memory(
    free: float,
    sizes: Sizes | None = None,
    offload: Literal["auto"] | Offload = "auto",
    tiling: Literal["auto"] | bool = "auto",
    dtype: str = "bf16",
) -> MemoryPlan:
    """Choose how a model with weights of these ``sizes`` runs on a GPU with ``free`` bytes of free memory.

    ``offload`` and ``tiling`` are decided here if they are ``auto``. The first plan that fits is taken, in this order: save
    nothing; move whole networks to main memory and back, which takes seconds for each window of 49 frames; decode in tiles
    as well, which changes the frames slightly; move block by block, which takes seconds for each denoising step. If none
    fits, the last is taken.
    """
    allowed = [
        plan
        for plan in plans(sizes or Sizes(), dtype=dtype)
        if offload in ("auto", plan.offload) and tiling in ("auto", plan.tiling)
    ]
    return replace(next((plan for plan in allowed if plan.needed <= free), allowed[-1]), free=free)


def plans(sizes: Sizes, *, cpu: bool = False, dtype: str = "bf16") -> Iterator[MemoryPlan]:
    """Yield all plans for a GPU, or for the CPU, in the order in which they are tried."""
    ways: tuple[tuple[Offload, bool], ...] = ((False, False), (False, True))
    if not cpu:
        ways = ((False, False), (True, False), (False, True), (True, True), ("blocks", False), ("blocks", True))
    for offload, tiling in ways:
        yield MemoryPlan(offload, tiling, sizes, cpu, dtype=dtype)


def sizes_of(found: "Found") -> Sizes:
    """The sizes of a checkpoint, read from the headers of its files."""
    from faceloom.training.networks.pretrained import Weights

    if found.vae is None:
        return Sizes(transformer=_BF16 * found.parameters, vae=0.0, guider=0.0, image_encoder=0.0)
    vae, guider = (Weights(folder).shapes for folder in (found.vae, found.guider))
    return Sizes(
        transformer=_BF16 * found.parameters,
        vae=_BF16 * sum(map(math.prod, vae.values())),
        # The release stores a whole VAE there, but only its encoder is loaded.
        guider=_BF16 * sum(math.prod(shape) for name, shape in guider.items() if name.startswith("encoder.")),
    )


def gib(size: float) -> str:
    """``size`` in bytes, for the user."""
    return f"{size / GIB:.1f} GiB"
