"""The limits that ``faceloom app``, the web demo, puts on uploads and jobs."""

from pydantic import Field

from faceloom.config import Section


class AppConfig(Section):
    """Limits on the size of uploads to ``faceloom app``, and on the time spent processing them."""

    max_mb: int = Field(200, ge=1)
    """Maximum size of an uploaded file in MB."""
    max_seconds: float = Field(60.0, gt=0)
    """Maximum length of a driving video in seconds."""
    max_megapixels: float = Field(36.0, gt=0)
    """Maximum size of a portrait, or of a frame of a driving video, in megapixels."""
    preview_deadline_s: float = Field(120.0, gt=0)
    """Timeout in seconds for reading one file and detecting the face."""
    deadline_s: float = Field(7200.0, gt=0)
    """Timeout in seconds for generating one video."""
    waiting: int = Field(16, ge=1)
    """Maximum number of queued jobs. Further requests are refused."""
