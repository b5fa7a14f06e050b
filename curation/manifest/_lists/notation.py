"""Ways to write times in a list that ``cell_values`` does not read: timecodes, units in the cell, and ranges."""

import re

from faceloom.curation.manifest._lists.headings import has_only_time_words, parse_time_heading, parse_time_unit
from faceloom.inputs.cell_values import seconds

TIMECODE_PATTERN = re.compile(r"(\d\d?)[:;]([0-5]\d)[:;]([0-5]\d)[:;](\d{2,3})")
BARE_NUMBER_PATTERN = re.compile(r"\+?[\d.,]*\d([eE][+-]?\d+)?")
"""A number without a unit."""
SLICE_PATTERN = re.compile(r"(\d+):(\d+)")
"""A span as Python writes it. Only where frames are counted is that no clock time."""
_N = r"(\d+(?:\.\d+)?) ?"
_WITH_UNITS = re.compile(
    rf"(?:PT)?(?=\d)(?:{_N}[hH时時] ?)?(?:{_N}(?:min|[mM分'′]) ?)?(?:{_N}(?:sec|[sS秒\"″]) ?)?(?:{_N}ms)?"
)
_UNTIL = re.compile(r"\s*(?:-*>|[-–—~〜→]+|\.{2,3}|\b(?:to|bis)\b)\s*")


def parse_time_s(text: str, *, comma_is_decimal: bool) -> float:
    """As :func:`faceloom.inputs.cell_values.seconds`, and also ``1m30s``, ``1500 ms`` or ``PT1M30S``."""
    if found := _WITH_UNITS.fullmatch(text):
        hours, minutes, rest, milli = (float(part or 0) for part in found.groups())
        return hours * 3600 + minutes * 60 + rest + milli / 1000
    return seconds(text, comma_is_decimal=comma_is_decimal)


def parse_timecode_s(text: str, fps: float, origin: str | None = None) -> float:
    """The seconds from ``origin``, the timecode of a video's first frame, to an SMPTE timecode. Raises ``ValueError``.

    A timecode that lies before ``origin`` counts from zero. A semicolon in either means drop-frame.
    """
    nominal = round(fps)
    drop = ";" in f"{text}{origin}"
    if drop and nominal not in (30, 60):
        raise ValueError(f"is a drop-frame timecode, which does not exist at {fps:g} fps")
    if drop or abs(fps - nominal / 1.001) < 0.005:
        fps = nominal / 1.001
    dropped = nominal // 15 if drop else 0

    def count(timecode: str) -> int:
        hours, minutes, rest, frames = map(int, re.split("[:;]", timecode))
        if frames >= nominal or (minutes % 10 and not rest and frames < dropped):
            raise ValueError(f"is not a timecode at {fps:.5g} fps; give its rate in a column fps")
        minutes += 60 * hours
        return (60 * minutes + rest) * nominal + frames - dropped * (minutes - minutes // 10)

    frame = count(text)
    first = count(origin) if origin else 0
    return (frame - first if frame >= first else frame) / fps


def parse_rough_time(text: str) -> float | None:
    """About the number or the seconds in ``text``; None if it cannot be a time in a video."""
    if found := TIMECODE_PATTERN.fullmatch(text):
        text = "{}:{}:{}.{}".format(*found.groups())
    try:
        return parse_time_s(text, comma_is_decimal=True)
    except ValueError:
        return None


def parse_time_ranges(cell: object) -> list[tuple[str, str]]:
    """The starts and ends in ``0:05-0:42``, ``[5, 42]``, ``{"start": 5, "end": 42}`` or several of them; none otherwise."""
    if isinstance(cell, list) and all(isinstance(each, dict) for each in cell):
        pairs = list(map(_start_and_end, cell))
    elif not isinstance(cell, str | list):
        return []
    elif _UNTIL.search(text := re.sub(r"['\"]", "", " ".join(str(cell).split()))):
        joined = re.sub(r" (?=[a-z])", "", _UNTIL.sub("-", text.strip("[]() ")))
        pairs = [
            each.split("-")
            for each in (
                re.split(r"[,;|]? +|[;|]|,(?=[\d:.]+-)(?!\d{3}-)", joined) if joined.count("-") > 1 else [joined]
            )
        ]
    else:
        inner = re.findall(r"[\[(]([^\[\]()]*)[\])]", text) if text.startswith(("[", "(")) else []
        pairs = [re.split(r"[,;] ?| ", each.strip()) for each in inner]
        if not pairs and parse_rough_time(text) is None:
            pairs = [re.split(r" ?[,;] ?| ", text)]
    if all(len(pair) == 2 and None not in map(parse_rough_time, pair) for pair in pairs):
        return [(start, end) for start, end in pairs]
    return []


def _start_and_end(row: dict[str, object]) -> list[str]:
    found = {
        column.part: f"{cell}{'ms' if column.unit == 'ms' else ''}"
        for key, cell in row.items()
        if (column := parse_time_heading(key)) and column.unit in ("", "s", "ms")
    }
    if not found.keys() & {"start", "end"}:  # ActivityNet: {"segment": [5, 42]}
        inner = [
            pair
            for key, cell in row.items()
            if has_only_time_words(key) and not parse_time_unit(key)
            for pair in parse_time_ranges(cell)
        ]
        return list(inner[0]) if len(inner) == 1 else []
    return [found.get("start", ""), found.get("end", "")]
