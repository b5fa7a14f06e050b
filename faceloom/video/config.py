"""Settings for reading source videos, and for encoding the videos of samples."""

from typing import Any, Literal

from pydantic import Field

from faceloom.config import Section


class VideoConfig(Section):
    """How frames are sampled in time (49 frames at 12 fps, as in SkyReels-A1's release)."""

    fps: float = Field(12.0, gt=0)
    """Frame rate of a sample, in frames per second."""
    max_fps: float = Field(16.0, gt=0)
    """Maximum frame rate of a sample. Videos of 3 to 4 s are sampled faster than ``fps``, up to this rate, so that they
    still fill 49 frames."""
    max_repeated_share: float = 0.3
    """Maximum fraction of sampled frames that may repeat the previous frame. Frames repeat if the source video's frame
    rate is below ``fps``."""
    piece_s: float = Field(60.0, ge=0, le=3600)
    """Long videos are split into segments of about this many seconds, which are processed separately, so that several
    workers can share one video. A segment holds a whole number of windows. 0 turns this off."""
    piece_frames: int = Field(0, ge=0, le=100_000)
    """The exact number of analysed frames in a segment, instead of a whole number of windows. A build with ``--reuse``
    sets this if its window length would otherwise produce different segments from those that were analysed. Requires
    ``piece_s``."""
    decomb: bool = True
    """Whether to detect interlacing and telecine from the frames themselves, regardless of the file's flags."""
    vet: bool = True
    """Whether to reject footage that is tagged as slow motion, time-lapse or 3D, is sideways, or has its red and blue
    channels swapped. This also records in the ledger which files declare that they are generated."""


KEPT_MIB = 384
"""The default memory budget for the frames that a :class:`FrameReader` caches. It holds 24 s of 720p at 12 fps."""


class SampleVideoConfig(Section):
    """How the video of a sample is compressed."""

    crf: int = Field(14, ge=0, le=51)
    """The constant rate factor (CRF) of x264. 14 is visually lossless, and higher values produce smaller files."""
    preset: Literal[
        "ultrafast", "superfast", "veryfast", "faster", "fast", "medium", "slow", "slower", "veryslow", "placebo"
    ] = "medium"
    """The x264 preset. Slower presets produce smaller files."""
    quick: bool = Field(False, exclude_if=lambda quick: not quick)
    """Whether to use faster methods for downscaling frames and encoding audio. The resulting files are not
    byte-identical to those of the slower methods."""
    constant_qp: bool = Field(False, exclude_if=lambda constant: not constant)
    """Whether ``crf`` is used as a constant quantiser (QP), for which x264 needs no lookahead. The preset ``ultrafast``
    then also compresses better."""

    @property
    def writer_options(self) -> dict[str, Any]:
        """These settings as keyword arguments of :class:`Mp4Writer`."""
        return {"crf": self.crf, "preset": self.preset, "quick": self.quick, "constant_qp": self.constant_qp}
