"""Settings for optical flow."""

from typing import Literal

from pydantic import Field

from faceloom.config import Section
from faceloom.host.gpu.device import Device

STRIDE = 4
"""The number of frames per latent frame. The causal VAE gives the first frame a latent of its own."""


class FlowConfig(Section):
    """How optical flow is estimated. All settings but ``device`` can change the result, ``threads`` only in its last bits."""

    model: Literal["raft-small", "raft-large", "raft-small-torchvision", "raft-large-torchvision", "none"] = (
        "raft-large"
    )
    """The RAFT model that computes optical flow. With ``none``, no flow is computed, and `faceloom add` can add it
    later. The ``…-torchvision`` values use torchvision's copy of the weights, which counts as a different model.
    Choose one only if the original weights cannot be downloaded and the error message suggests it."""
    scale: float = Field(default=1.0, gt=0, le=1)
    """Factor by which frames are downscaled for RAFT. The flow is scaled back to the full frame."""
    iterations: int = Field(default=12, ge=1)
    """Number of RAFT iterations per pair of frames. Fewer are faster but less accurate."""
    every: int = Field(default=1, ge=1, le=STRIDE)
    """Run RAFT only on every Nth frame. Above 1, cheaper methods distribute its flow over the frame pairs in between.
    This is more accurate for faces that barely move, and slightly less accurate for fast motion."""
    subtract_camera: bool = True
    """Whether to subtract the camera's motion where it can be estimated reliably from the background. If false, the
    flow is computed as in the SkyReels-A1 paper."""
    coarse: bool = False
    """Whether to save CPU time by finding the foreground at RAFT's input resolution, and by refining the flow of the
    frames that RAFT skips less thoroughly."""
    device: Device = "auto"
    """The device that computes the flow. ``auto`` uses a GPU if torch finds one."""
    dtype: Literal["auto", "fp32", "bf16", "tf32"] = "auto"
    """Precision of RAFT's convolutions. ``auto`` means bf16 on CPUs with native support (AMX, AVX512-BF16), and fp32 on
    other CPUs and on GPUs. The flow then differs by about 0.01 px between processors; set ``fp32`` for identical
    results. ``tf32`` uses the tensor cores of Ampere and later GPUs, and means fp32 elsewhere."""
    quick: bool = False
    """Whether RAFT uses convolutions with fewer multiplications, and larger batches for small frames, when it runs in
    fp32 on a CPU. The flow differs only by rounding errors."""
    batch_pairs: int = Field(default=4, ge=1)
    """Number of frame pairs per batch. Larger batches need more memory."""
    threads: int = Field(default=1, ge=1)
    """Number of CPU threads that torch uses in a flow worker. On a CPU, the least significant bits of the flow depend
    on it."""
