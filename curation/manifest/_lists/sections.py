"""Files of ``yt-dlp --download-sections``. They have a video's id in their name, but begin somewhere inside it."""

import json
import math
from contextlib import suppress
from pathlib import Path

DownloadedSection = tuple[float, float]
"""Start and end in the whole video, in seconds."""
_ROUNDED_S = 0.05


def read_section(details: Path) -> DownloadedSection | None:
    """From an ``.info.json``; None for a whole video, and if the file is missing or damaged."""
    with suppress(FileNotFoundError, ValueError, TypeError, AttributeError):
        if b"section_" in (data := details.read_bytes()).replace(b"\0", b""):  # parsing all formats would take longer
            start, end = map(json.loads(data).get, ("section_start", "section_end"))
            return (float(start or 0), float(end or math.inf)) if start or end else None
    return None


def shift_span(section: DownloadedSection, t0_s: float, t1_s: float | None) -> tuple[float, float | None] | None:
    """A span of the whole video as a span of the file; None if the ``section`` lacks some of it. No span means all."""
    start, end = section
    if (t0_s, t1_s) == (0, None):
        return 0.0, None
    if t0_s < start - _ROUNDED_S or t0_s >= end or (t1_s or 0) > end + _ROUNDED_S:
        return None
    return max(0.0, round(t0_s - start, 6)), t1_s and round(t1_s - start, 6)
