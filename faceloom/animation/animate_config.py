"""The settings of ``faceloom animate`` and ``faceloom app``."""

from typing import ClassVar, Literal

from pydantic import Field

from faceloom.animation.app.config import AppConfig
from faceloom.animation.driving_video import Motion
from faceloom.animation.portrait import PortraitConfig
from faceloom.animation.windows import Seams
from faceloom.config import Section
from faceloom.host.gpu.device import Device
from faceloom.landmarks.config import BackendName
from faceloom.runtime.pools.workers import WorkersConfig
from faceloom.video.config import SampleVideoConfig


class LoadConfig(Section):
    """Where the model runs, and how it saves memory."""

    device: Device = "auto"
    """``auto`` uses a GPU if torch finds one."""
    offload: Literal["auto", "blocks"] | bool = "auto"
    """Keep only the component that is running (such as the transformer or the VAE) in GPU memory, and the others in main
    memory. ``blocks`` keeps only the running transformer block on the GPU, which needs the least memory and is slowest.
    ``auto`` chooses according to the free GPU memory."""
    tiling: Literal["auto"] | bool = "auto"
    """Run the VAE on overlapping tiles, which saves memory. ``auto`` chooses according to the free GPU memory, and does not
    tile on the CPU."""
    siglip_model: str | None = None
    """Folder or Hugging Face id of the SigLIP model that computed the face tokens in training. Set it if that model is not
    found automatically."""
    adapter: str | None = Field(None, min_length=1, exclude_if=lambda adapter: adapter is None)
    """Folder or URL of a LoRA adapter that was trained on the checkpoint, written by
    ``faceloom export --layout adapter``."""
    dtype: Literal["auto", "fp32"] = Field("auto", exclude_if=lambda dtype: dtype == "auto")
    """Precision of the transformer on a GPU. ``auto`` is bf16, or fp16 below compute capability 8.0, as on a T4 or V100.
    ``fp32`` takes twice the memory, and is for a model that overflows in fp16."""
    compile: bool = Field(False, exclude_if=lambda compiles: not compiles)
    """Compile the blocks of the transformer, the guider and the VAE with ``torch.compile``. The first video then takes
    minutes longer, unless an earlier run has cached the result, so this is for ``--batch`` and the app. The videos differ
    by rounding. With ``offload=blocks``, the transformer is not compiled."""


class AnimateConfig(Section):
    """Settings of ``faceloom animate`` and ``faceloom app``. Pass them with ``--config`` and ``--set``."""

    part: ClassVar[str] = "animate"

    steps: int = Field(10, ge=1)
    """Number of denoising steps."""
    guidance: float = Field(3.0, ge=0)
    """Classifier-free guidance scale for the face; 1 turns it off."""
    seed: int = Field(0, ge=0, lt=2**63)
    """Random seed for the noise."""
    fps: int | None = Field(None, ge=1, le=60)
    """Frame rate of the result. The default is the rate that the checkpoint was trained at. For a higher rate, the extra
    frames are interpolated."""
    overlap: int = Field(8, ge=0)
    """A long video is generated in chunks of 49 frames. This is the minimum number of frames that neighbouring chunks
    share, up to 21."""
    seams: Seams = Field("faded", exclude_if=lambda seams: seams == "faded")
    """How the chunks of a long video are joined. ``faded``: their shared frames are cross-faded. ``release``: as in
    SkyReels-A1's own inference code, but without its frame interpolation."""
    motion: Motion = "relative"
    """``relative``: transfer the expression and head rotation of the driving video to the portrait. For a model trained
    in the landmark mode ``self`` or ``first``, changes in the head's position and size are transferred too. ``self``: use
    the landmarks of the driving video unchanged."""
    inertia: float | None = Field(None, ge=0, lt=1, exclude_if=lambda inertia: inertia is None)
    """Smoothing of the head's rotation when the landmark backend is ``smirk``: the fraction that each frame takes from
    the previous one. The default is 0.3 for the published SkyReels-A1 weights, as in their own inference code. It is 0 for
    other checkpoints, and for adapters trained in the landmark mode ``first``."""
    landmarks: BackendName | None = None
    """The landmark backend, ``mediapipe`` or ``smirk``. The default is the one that the checkpoint was trained with."""
    portrait: PortraitConfig = PortraitConfig()
    video: SampleVideoConfig = SampleVideoConfig()
    load: LoadConfig = LoadConfig()
    batch: WorkersConfig = WorkersConfig()
    """The Ray workers that ``--batch`` uses."""
    app: AppConfig = AppConfig()
