"""The limits that ``faceloom app``, the web demo, puts on uploads and jobs."""

from pydantic import Field

from faceloom.config import Section


class AppConfig(Section):
    """Limits for uploads, and for the time spent on them."""

    max_mb: int = Field(200, ge=1)
    """Maximum size of an uploaded file in MB."""
    max_seconds: float = Field(60.0, gt=0)
    """Maximum length of a driving video in seconds."""
    max_megapixels: float = Field(36.0, gt=0)
    """Maximum size of a portrait, or of a frame of a driving video, in millions of pixels."""
    preview_deadline_s: float = Field(120.0, gt=0)
    """Seconds allowed for reading one file and finding the face."""
    deadline_s: float = Field(7200.0, gt=0)
    """Seconds allowed for making one video."""
    waiting: int = Field(16, ge=1)
    """Jobs that may wait; further requests are refused."""
