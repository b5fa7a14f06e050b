"""Settings for the filters on image quality."""

from pydantic import Field

from faceloom.config import Section

DINO_FILE = "dinov2-small"
"""The name of the DINOv2 model in ``faceloom/weights/models.toml``."""


class QualityConfig(Section):
    """When footage is frozen, badly exposed or out of focus."""

    still_change: float = Field(0.5, gt=0)
    """Maximum change at which a frame counts as a repeat of the previous one. The change is the mean pixel difference
    (0 to 255) in the cell of a 16 × 9 grid that changes most. Still images score 0.0 to 0.5, even if they are small or
    strongly compressed. If a person barely moves, 3 to 8 % of the frames count as repeats; averaged over the whole
    frame instead, up to 90 % of them would change by less than 0.3."""
    max_frozen_share: float = Field(0.3, ge=0, le=1)
    """Maximum fraction of a window's frames that may repeat the previous frame."""
    min_sharpness: float = Field(30.0, ge=0)
    """Minimum sharpness of the face, measured as the median variance of its Laplacian after scaling to 112 px. Talking
    heads score 120 to 500, even at CRF 35 or at half their size. A blur of 1/50 of the face's size reduces this to
    between 10 and 40."""
    max_held_s: float | None = Field(0.45, ge=0.3)
    """Maximum duration of a freeze frame, in seconds. A window that overlaps a longer one is rejected."""
    max_clipped_share: float | None = Field(0.3, ge=0, le=1)
    """Maximum fraction of the skin in which a colour channel may be clipped (overexposed) for a quarter of a window."""
    min_contrast: float | None = Field(0.42, ge=0, le=1)
    """Minimum contrast: how much darker the shadows are than the highlights, as a fraction. It is the mean of the
    values for the face and for the whole image."""
    max_colour_jump: float | None = Field(0.12, ge=0)
    """Maximum relative change in the ratio of two colour channels of the skin within four analysed frames."""
    repeat_fps: float | None = Field(None, gt=0)
    """The frame rate at which each window is checked against ``video.max_repeated_share``, including frames that are
    already repeated in the source video. A build sets it to the frame rate of its export."""
