"""The settings of ``faceloom evaluate``, which scores generated videos (the *results*)."""

from typing import ClassVar, Literal

from pydantic import Field

from faceloom.config import Section
from faceloom.host.device import Device


class EvaluateConfig(Section):
    """How results are measured and shown."""

    # A configuration file holds these settings under this key.
    part: ClassVar[str | None] = "evaluate"

    held_out_samples: int = Field(64, ge=1)
    """Most samples that ``--held-out`` takes: those with the lowest ids, which is a random choice that repeats."""
    held_out_motion: Literal["self", "other"] = Field("self", exclude_if=lambda motion: motion == "self")
    """What drives each portrait of ``--held-out``. ``self``: its own video, which is also the truth. ``other``: another
    person's, as in SkyReels-A1's Table 1."""
    max_offset: int = Field(2, ge=0)
    """Frames by which a result may lag or lead its driving video without penalty."""
    similarity_frames: int = Field(16, ge=1)
    """Evenly spaced frames whose faces are compared with the reference; more if under 8 of them show a face."""
    least_fid_frames: int = Field(2048, ge=2)
    """Faces that ``face_fid`` needs on either side. With fewer faces than features (2048), covariances are singular."""
    device: Device = "auto"
    """Device for the networks that run in PyTorch. MediaPipe, ArcFace and the face detector run on the CPU."""
    workers: int | None = Field(None, ge=1)
    """Videos measured at the same time, each in its own process. Default: one per core."""
    deadline_s: float = Field(3600.0, gt=0)
    """Seconds that measuring one video may take. A video that takes longer fails."""
    shown_videos: int = Field(24, ge=0)
    """Number of videos shown on the page, those with the worst expression first. The tables list all videos."""
    shown_seconds: float = Field(20.0, gt=0)
    """Seconds shown of each video on the page, from its beginning."""
