"""Settings for what counts as footage in a folder, and the advice that is shown when something was not read."""

from pydantic import Field

from faceloom.config import Section


class ListingConfig(Section):
    """What ``faceloom build`` lists. Unlike other settings, these may change after a build has begun."""

    frames_fps: float | None = Field(None, ge=1, le=1000)
    """The frame rate at which folders of numbered frames are read as videos. If it is not set, they are not read."""


PLAIN_LISTING = ListingConfig()
"""The default settings, under which folders of frames are not read."""
FRAMES_FPS_ADVICE = (
    "if they are video frames, specify their frame rate: --set listing.frames_fps=25 (for `faceloom ingest`: "
    "--frames-fps 25)"
)
PHOTOS_ADVICE = "photos are read only by `faceloom build` with --stills N"
RAW_SUFFIXES = (".dng", ".cr2", ".cr3", ".nef", ".nrw", ".arw", ".raf", ".orf", ".rw2", ".pef", ".srw")
"""The suffixes of cameras' RAW photos, which cannot be read."""
RAW_ADVICE = "RAW photos are not read; to use them with --stills, export them as JPEG"
