"""Parse the notations for times that occur in video lists: timecodes, values with units, and ranges.

Plain seconds and clock times are left to :mod:`faceloom.tables.cell_values`.
"""

import re

from faceloom.ingest.lists.headings import has_only_time_words, parse_time_heading, parse_time_unit
from faceloom.tables.cell_values import seconds

TIMECODE_PATTERN = re.compile(r"(\d\d?)[:;]([0-5]\d)[:;]([0-5]\d)[:;](\d{2,3})")
"""Matches an SMPTE timecode. Its groups are the hours, minutes, seconds and frames."""
BARE_NUMBER_PATTERN = re.compile(r"\+?[\d.,]*\d([eE][+-]?\d+)?")
"""Matches a non-negative number without a unit."""
SLICE_PATTERN = re.compile(r"(\d+):(\d+)")
"""Matches a range in Python's slice notation, such as ``10:250``. Unless the column counts frames, that is a clock time."""
_NUMBER_REGEX = r"(\d+(?:\.\d+)?) ?"
_TIME_WITH_UNITS_PATTERN = re.compile(
    rf"(?:PT)?(?=\d)(?:{_NUMBER_REGEX}[hH时時] ?)?(?:{_NUMBER_REGEX}(?:min|[mM分'′]) ?)?"
    rf"(?:{_NUMBER_REGEX}(?:sec|[sS秒\"″]) ?)?(?:{_NUMBER_REGEX}ms)?"
)
"""Matches a time such as ``1h 2m 3s``. Its optional groups are the hours, minutes, seconds and milliseconds."""
_RANGE_SEPARATOR_PATTERN = re.compile(r"\s*(?:-*>|[-–—~〜→]+|\.{2,3}|\b(?:to|bis)\b)\s*")
"""Matches what stands between a start and an end, such as ``-``, ``-->``, ``..`` or ``to``."""


def parse_time_s(text: str, *, comma_is_decimal: bool) -> float:
    """Parse a time such as ``90.5``, ``1:30``, ``1m30s``, ``1500 ms`` or ``PT1M30S`` into seconds.

    Args:
        text: The cell's text.
        comma_is_decimal: Whether the ambiguous ``1,500`` is read as 1.5. Otherwise it is refused.

    Raises:
        ValueError: If the text is not a time, or is negative.
    """
    if time_match := _TIME_WITH_UNITS_PATTERN.fullmatch(text):
        hours, minutes, secs, millis = (float(part or 0) for part in time_match.groups())
        return hours * 3600 + minutes * 60 + secs + millis / 1000
    return seconds(text, comma_is_decimal=comma_is_decimal)


def parse_timecode_s(text: str, fps: float, origin: str | None = None) -> float:
    """Convert an SMPTE timecode to seconds from the start of the video.

    A semicolon in either timecode means drop-frame counting.

    Args:
        text: The timecode, as ``HH:MM:SS:FF``.
        fps: The frame rate.
        origin: The timecode of the video's first frame. If it is None or later than ``text``, counting starts at zero.

    Raises:
        ValueError: If a timecode does not exist at this frame rate.
    """
    nominal_fps = round(fps)
    is_drop_frame = ";" in f"{text}{origin}"
    if is_drop_frame and nominal_fps not in (30, 60):
        raise ValueError(f"is a drop-frame timecode, which does not exist at {fps:g} fps")

    # Use the exact NTSC rate, such as 30/1.001 for 29.97. Drop-frame counting skips 2 numbers a minute at 30 fps, and 4
    # at 60.
    if is_drop_frame or abs(fps - nominal_fps / 1.001) < 0.005:
        fps = nominal_fps / 1.001
    dropped_per_minute = nominal_fps // 15 if is_drop_frame else 0

    def count_frames(timecode: str) -> int:
        """Return a timecode's frame index. Drop-frame counting skips numbers in every minute except each tenth."""
        hours, minutes, secs, frames = map(int, re.split("[:;]", timecode))
        if frames >= nominal_fps or (minutes % 10 and not secs and frames < dropped_per_minute):
            raise ValueError(f"is not a timecode at {fps:.5g} fps; specify its frame rate in a column fps")
        minutes += 60 * hours
        return (60 * minutes + secs) * nominal_fps + frames - dropped_per_minute * (minutes - minutes // 10)

    frame = count_frames(text)
    origin_frame = count_frames(origin) if origin else 0
    return (frame - origin_frame if frame >= origin_frame else frame) / fps


def parse_rough_time(text: str) -> float | None:
    """Return the approximate value of a cell, or None if it cannot be a time within a video.

    A plain number is returned as it is, and other notations are converted to seconds. The frames of a timecode are read
    as decimals, so no frame rate is needed.
    """
    if timecode_match := TIMECODE_PATTERN.fullmatch(text):
        text = "{}:{}:{}.{}".format(*timecode_match.groups())
    try:
        return parse_time_s(text, comma_is_decimal=True)
    except ValueError:
        return None


def parse_time_ranges(cell: object) -> list[tuple[str, str]]:
    """Return the ``(start, end)`` texts of the ranges in a cell, or [] unless all its items are ranges of times.

    A cell may hold one or several ranges, written like ``0:05-0:42``, ``[5, 42]`` or ``[{"start": 5, "end": 42}]``. The
    last form must be a parsed list, not text.
    """
    if isinstance(cell, list) and all(isinstance(item, dict) for item in cell):
        pairs = list(map(_read_range_object, cell))
    elif not isinstance(cell, str | list):
        return []
    elif _RANGE_SEPARATOR_PATTERN.search(text := re.sub(r"['\"]", "", " ".join(str(cell).split()))):
        # Reduce each separator to a hyphen, and attach units to their numbers. Then split the ranges from each other.
        # A bare comma separates two ranges only if a start and a hyphen follow. Three digits after it are taken for
        # milliseconds, as in the subtitle time 00:01,500-00:02,000.
        compact_text = re.sub(r" (?=[a-z])", "", _RANGE_SEPARATOR_PATTERN.sub("-", text.strip("[]() ")))
        pairs = [
            range_text.split("-")
            for range_text in (
                re.split(r"[,;|]? +|[;|]|,(?=[\d:.]+-)(?!\d{3}-)", compact_text)
                if compact_text.count("-") > 1
                else [compact_text]
            )
        ]
    else:
        # Without a separator, look for pairs in brackets, and then for two values such as "5, 42".
        bracket_texts = re.findall(r"[\[(]([^\[\]()]*)[\])]", text) if text.startswith(("[", "(")) else []
        pairs = [re.split(r"[,;] ?| ", bracket_text.strip()) for bracket_text in bracket_texts]
        if not pairs and parse_rough_time(text) is None:
            pairs = [re.split(r" ?[,;] ?| ", text)]
    if all(len(pair) == 2 and None not in map(parse_rough_time, pair) for pair in pairs):
        return [(start, end) for start, end in pairs]
    return []


def _read_range_object(range_object: dict[str, object]) -> list[str]:
    """Return the ``[start, end]`` texts of an object such as ``{"start": 5, "end": 42}``.

    A missing side is "", and the result is empty if the object does not hold one range.
    """
    text_by_part = {
        column.bound: f"{cell}{'ms' if column.unit == 'ms' else ''}"
        for key, cell in range_object.items()
        if (column := parse_time_heading(key)) and column.unit in ("", "s", "ms")
    }
    if not text_by_part.keys() & {"start", "end"}:  # ActivityNet writes {"segment": [5, 42]}.
        inner_ranges = [
            pair
            for key, cell in range_object.items()
            if has_only_time_words(key) and not parse_time_unit(key)
            for pair in parse_time_ranges(cell)
        ]
        return list(inner_ranges[0]) if len(inner_ranges) == 1 else []
    return [text_by_part.get("start", ""), text_by_part.get("end", "")]
