"""Map time spans to the files that ``yt-dlp --download-sections`` writes.

Such a file has the id of a whole video in its name, but holds only a *section* of it. Its ``.info.json`` says which.
"""

import json
import math
from contextlib import suppress
from pathlib import Path

DownloadedSection = tuple[float, float]
"""A section's ``(start, end)`` in seconds of the whole video. The end is infinite if none is stated."""
_TOLERANCE_S = 0.05
"""How many seconds a span may extend beyond a section, to allow for rounding."""


def read_section(info_path: Path) -> DownloadedSection | None:
    """Read the section from an ``.info.json``. Return None for a whole video, or if the file is missing or damaged."""
    with suppress(FileNotFoundError, ValueError, TypeError, AttributeError):
        # Search the bytes first, because parsing the file's list of all formats takes longer.
        if b"section_" in (data := info_path.read_bytes()).replace(b"\0", b""):
            start, end = map(json.loads(data).get, ("section_start", "section_end"))
            return (float(start or 0), float(end or math.inf)) if start or end else None
    return None


def shift_span(section: DownloadedSection, t0_s: float, t1_s: float | None) -> tuple[float, float | None] | None:
    """Convert a span of the whole video to seconds within a section's file, or return None if the section lacks some of
    it.

    An end of None stays None, and means the end of the file. The span ``(0, None)`` fits any section.
    """
    start, end = section
    if (t0_s, t1_s) == (0, None):
        return 0.0, None
    if t0_s < start - _TOLERANCE_S or t0_s >= end or (t1_s or 0) > end + _TOLERANCE_S:
        return None
    return max(0.0, round(t0_s - start, 6)), t1_s and round(t1_s - start, 6)
