"""The settings of ``faceloom animate`` and ``faceloom app``.

A *window* is the 49 frames that the model generates at once, and a *seam* is where two windows meet, or where an
animated crop meets the rest of the image. The *release* is SkyReels-A1's published weights and inference code.
"""

from typing import ClassVar, Literal

from pydantic import Field

from faceloom.animation.app_config import AppConfig
from faceloom.animation.driving import Motion
from faceloom.animation.portrait import PortraitConfig
from faceloom.animation.windows import Seams
from faceloom.config import Section
from faceloom.curation.footage.sample_video import SampleVideoConfig
from faceloom.host.device import Device
from faceloom.landmarks.backend import BackendName
from faceloom.runtime.workers import WorkersConfig


class LoadConfig(Section):
    """Where the model runs, and how it saves memory."""

    device: Device = "auto"
    """``auto`` uses a GPU if torch finds one."""
    offload: Literal["auto", "blocks"] | bool = "auto"
    """Keep only the active network in GPU memory, and the others in main memory. ``blocks`` keeps only the active
    transformer block there, which needs the least memory and is slowest. ``auto`` decides by the GPU's free memory."""
    tiling: Literal["auto"] | bool = "auto"
    """Let the VAE work on overlapping tiles, which saves memory. ``auto`` decides by the GPU's free memory, and is off on the
    CPU."""
    siglip_model: str | None = None
    """Folder or id of the SigLIP that made the model's face tokens, if that is not found by itself."""
    adapter: str | None = Field(None, min_length=1, exclude_if=lambda adapter: adapter is None)
    """Folder or URL of an adapter that was trained on the checkpoint, from ``faceloom export --layout adapter``."""
    dtype: Literal["auto", "fp32"] = Field("auto", exclude_if=lambda dtype: dtype == "auto")
    """Precision of the transformer on a GPU. ``auto`` is bf16, or fp16 below compute capability 8.0, as on a T4 or V100.
    ``fp32`` takes twice the memory, and is for a model that overflows in fp16."""


class AnimateConfig(Section):
    """Settings of ``faceloom animate`` and ``faceloom app``, given with ``--config`` and ``--set``."""

    part: ClassVar[str] = "animate"

    steps: int = Field(10, ge=1)
    """Denoising steps."""
    guidance: float = Field(3.0, ge=0)
    """Classifier-free guidance scale for the face; 1 turns it off."""
    seed: int = Field(0, ge=0, lt=2**63)
    """Seed of the noise."""
    fps: int | None = Field(None, ge=1, le=60)
    """Frames per second. By default, the rate that the checkpoint was trained at. For a higher one, frames are
    interpolated."""
    overlap: int = Field(8, ge=0)
    """Minimum number of frames that neighbouring windows share, up to 21."""
    seams: Seams = Field("faded", exclude_if=lambda seams: seams == "faded")
    """How the windows of a long video are joined. ``faded``: their shared frames are cross-faded. ``release``: as in
    SkyReels-A1's own inference, without its frame interpolation."""
    motion: Motion = "relative"
    """``relative``: put the expression and head rotation of the driving video on the portrait; for a model trained in the
    landmark mode ``self`` or ``first``, also the head's changes of place and size. ``self``: use the landmarks of
    the driving video as they are."""
    inertia: float | None = Field(None, ge=0, lt=1, exclude_if=lambda inertia: inertia is None)
    """Smoothing of the head's rotation, with SMIRK's landmarks: the share that each frame takes from the one before. By
    default, 0.3 for SkyReels-A1's release, as in its own inference, and 0 for other checkpoints and for adapters
    trained in the landmark mode ``first``."""
    landmarks: BackendName | None = None
    """``mediapipe`` or ``smirk``. By default, the backend that the checkpoint was trained with."""
    portrait: PortraitConfig = PortraitConfig()
    video: SampleVideoConfig = SampleVideoConfig()
    load: LoadConfig = LoadConfig()
    batch: WorkersConfig = WorkersConfig()
    """The workers of ``--batch``."""
    app: AppConfig = AppConfig()
