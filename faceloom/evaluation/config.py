"""The settings of ``faceloom evaluate``, which scores generated videos."""

from typing import ClassVar, Literal

from pydantic import Field

from faceloom.config import Section
from faceloom.host.gpu.device import Device


class EvaluateConfig(Section):
    """How results are measured and shown."""

    # A configuration file holds these settings under this key.
    part: ClassVar[str | None] = "evaluate"

    held_out_samples: int = Field(64, ge=1)
    """Maximum number of samples that ``--held-out`` uses. It takes those with the lowest ids, which is a reproducible
    random choice."""
    held_out_motion: Literal["self", "other"] = Field("self", exclude_if=lambda motion: motion == "self")
    """What drives each portrait of ``--held-out``. With ``self`` it is the portrait's own video, which is also the
    ground truth. With ``other`` it is another person's video, as in Table 1 of the SkyReels-A1 paper."""
    max_offset: int = Field(2, ge=0)
    """Number of frames by which a result may lag or lead its driving video without a penalty."""
    similarity_frames: int = Field(16, ge=1)
    """Number of evenly spaced frames whose faces are compared with the portrait. More frames are used if fewer than 8
    of them show a face."""
    least_fid_frames: int = Field(2048, ge=2)
    """Minimum number of generated faces, and of real faces, for ``face_fid``. With fewer faces than features (2048),
    the covariance matrices are singular."""
    device: Device = "auto"
    """Device for the models that run in PyTorch. MediaPipe, ArcFace and the face detector always run on the CPU."""
    workers: int | None = Field(None, ge=1)
    """Number of videos that are measured at the same time, each in its own process. Default: one per core."""
    deadline_s: float = Field(3600.0, gt=0)
    """Timeout in seconds for measuring one video. A video that takes longer counts as failed."""
    shown_videos: int = Field(24, ge=0)
    """Number of videos that can be played on the HTML page, starting with the worst ``expression`` score. The tables
    list all videos."""
    shown_seconds: float = Field(20.0, gt=0)
    """Number of seconds from the start of each video that the HTML page includes."""
