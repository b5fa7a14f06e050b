"""Reads the time spans of a row, in seconds."""

import re
from dataclasses import replace
from functools import partial

from faceloom.curation.manifest._lists.columns import ColumnLayout
from faceloom.curation.manifest._lists.headings import UNITS_PER_SECOND, TimeColumn, format_column_option
from faceloom.curation.manifest._lists.notation import (
    SLICE_PATTERN,
    TIMECODE_PATTERN,
    parse_rough_time,
    parse_time_ranges,
    parse_time_s,
    parse_timecode_s,
)
from faceloom.curation.manifest._lists.sample import ColumnPreview, get_cell_text
from faceloom.errors import UserError
from faceloom.inputs.cell_values import number
from faceloom.inputs.tables import BadCell, Row

_DECIMAL_COMMA = re.compile(r"[\d.]*\d,\d+")
_MAYBE_THOUSANDS = re.compile(r"[1-9]\d{0,2}\.\d{3}")
_CHECKED_ROWS = 32
_FAR = 5
"""A time that is this many times the length of its video has another unit."""

Span = tuple[float, float | None]


class RowSpanReader:
    """The spans in the rows of one list."""

    def __init__(self, layout: ColumnLayout) -> None:
        self._layout = layout
        self._videos = layout.videos
        self._signs: dict[re.Pattern[str], int] = {}
        """The first line with a decimal comma, and that with a number such as 1.500."""

    def read_spans(self, row: Row) -> list[Span]:
        """The spans of a row. Only a cell with several ranges has more than one. Raises :class:`BadCell`."""
        times = self._layout.times
        if both := times.get("span"):
            sliced = both.unit == "frame" and SLICE_PATTERN.fullmatch(get_cell_text(row, both.heading))
            found = [(sliced[1], sliced[2])] if sliced else parse_time_ranges(row.cells.get(both.heading))
            if not found and get_cell_text(row, both.heading):
                raise row.bad(both.heading, "is not a time span; write START-END")
            rows = [[replace(row, cells={**row.cells, both.heading: text}) for text in pair] for pair in found]
            return [self._span(first, both, last, both) for first, last in rows or [[row, row]]]
        return [self._span(row, times.get("start"), row, times.get("end") or times.get("duration"))]

    def check_against_videos(self, sample: ColumnPreview) -> str | None:
        """A warning if the first rows do not fit their videos. Raises :class:`UserError` if an inferred unit is wrong."""
        layout = self._layout
        if not layout.times:
            return None
        unstated = [column for column in layout.times.values() if not column.unit]
        texts = [text for column in unstated for text in sample.texts(column.heading)]
        whole = bool(texts) and not any(re.search(r":|\.\d*[1-9]", text) for text in texts)
        frames, milli, secs = (
            " ".join(format_column_option(c.heading, f"{c.part}_{u}") for c in unstated) for u in ("frame", "ms", "s")
        )
        units = f"for frames, add {frames}; for milliseconds, {milli}; for seconds, {secs}"
        compared = False
        for row in sample.rows[:_CHECKED_ROWS]:
            try:
                t0_s, t1_s = self.read_spans(row)[-1]
            except BadCell:
                continue
            length = self._videos.header(row).duration_s
            compared |= bool(length)
            last = t1_s or t0_s
            if self._videos.list_sections(row):
                continue
            if length and t0_s and last > length and abs(length - (last - t0_s)) < 1 and self._videos.has_id(row):
                return (
                    f"{layout.path.name}:{row.line} is as long as its whole file; if it is from yt-dlp --download-sections, "
                    "put its .info.json beside it (--write-info-json), or keep each time with --column HEADING=label"
                )
            if length and (t0_s >= length or (whole and last > length + 1)):
                remedy = units if whole else "if the videos are cut already, keep each time with --column HEADING=label"
                told = (
                    f"{layout.path.name}:{row.line} reaches {last:g} s, but its video ends at {length:.1f} s; {remedy}"
                )
                if whole and last > _FAR * length and any(column.heading in layout.inferred for column in unstated):
                    raise UserError(told)
                return told
        if whole and "fps" in layout.named and not compared:
            return f"{layout.path.name}: whole numbers beside a frame rate were read as seconds; {units}"
        return None

    def _span(self, first: Row, start: TimeColumn | None, last: Row, end: TimeColumn | None) -> Span:
        t0_s = (self._seconds(first, start) if start else None) or 0.0
        if end is None or (t1_s := self._seconds(last, end)) is None:
            return t0_s, None
        if end.part == "duration":
            t1_s += t0_s
        if t1_s <= t0_s:
            raise last.bad(end.heading, f"is not after the start of the clip ({t0_s:g} s)")
        return t0_s, t1_s

    def _seconds(self, row: Row, column: TimeColumn) -> float | None:
        heading = column.heading
        comma = row.table.comma_is_decimal
        text = row.text(heading)
        if not text:
            self._refuse_gap(row, column)
            return None
        self._refuse_both_signs(row, text)
        if TIMECODE_PATTERN.fullmatch(text):
            return self._timecode(row, column)
        if column.unit in ("", "s") or (column.unit == "min" and ":" in text):
            return row.read(heading, partial(parse_time_s, comma_is_decimal=comma))
        count = row.read(heading, partial(number, comma_is_decimal=comma)) or 0.0
        if count < 0:
            raise row.bad(heading, "is before the beginning of the video")
        if column.unit == "frame":
            return (count + column.inclusive) / self._rate(row, heading)
        return count / UNITS_PER_SECOND[column.unit]

    def _timecode(self, row: Row, column: TimeColumn) -> float | None:
        header = self._videos.header(row)
        origin = None if column.part == "duration" else header.timecode
        found = row.read(column.heading, partial(parse_timecode_s, fps=self._rate(row, column.heading), origin=origin))
        if column.part == "start" and found and header.duration_s and found >= header.duration_s:
            raise row.bad(
                column.heading, "is after the end of the video; give timecodes of the source, not of a timeline"
            )
        return found

    def _rate(self, row: Row, heading: str) -> float:
        if fps := self._layout.named.get("fps"):
            rate = row.read(fps, partial(_frame_rate, comma_is_decimal=row.table.comma_is_decimal))
            if not rate or rate < 0:
                raise row.bad(fps, "is not a frame rate")
        elif not (rate := self._videos.header(row).fps):
            raise row.bad(heading, "needs a frame rate, but the video is remote, missing or broken; add a column fps")
        return rate

    def _refuse_gap(self, row: Row, column: TimeColumn) -> None:
        """An empty cell means the start or end of the file, unless there is a sign that a time is missing."""
        if str(row.cells.get(column.heading)).strip() == "#N/A":
            raise row.bad(column.heading, "is an error of the spreadsheet; fix the formula")
        for spare in self._layout.spare:
            if self._fills_gap(row, spare, column):
                raise row.bad(column.heading, f"is empty, but {spare.heading!r} is not; use one column for all rows")

    def _fills_gap(self, row: Row, spare: TimeColumn, empty: TimeColumn) -> bool:
        if spare.part == "span":
            return bool(parse_time_ranges(row.cells.get(spare.heading)))
        value = parse_rough_time(get_cell_text(row, spare.heading))
        if value and (spare.part, empty.part) == ("duration", "end") and spare.unit in UNITS_PER_SECOND:
            start = self._layout.times.get("start")
            end_s = ((start and self._seconds(row, start)) or 0) + value / UNITS_PER_SECOND[spare.unit]
            return end_s + 1 < (self._videos.header(row).duration_s or 0)
        return bool(value) and spare.part == empty.part

    def _refuse_both_signs(self, row: Row, text: str) -> None:
        """Refuse ``1.500`` in a table with decimal commas, where it can mean thousands."""
        for sign in (_DECIMAL_COMMA, _MAYBE_THOUSANDS):
            if sign.fullmatch(text):
                self._signs.setdefault(sign, row.line)
        if len(self._signs) == 2:
            raise UserError(
                f"{row.table.path}: line {self._signs[_DECIMAL_COMMA]} has a decimal comma, so a number in line "
                f"{self._signs[_MAYBE_THOUSANDS]} can mean a fraction or thousands; write all numbers without separators of "
                "thousands, and with decimal points"
            )


def _frame_rate(text: str, *, comma_is_decimal: bool) -> float:
    """``25``, ``25 fps`` or, as ffprobe writes it, ``30000/1001``."""
    if found := re.fullmatch(r"(\d{1,9})/([1-9]\d{0,8})", text):
        return int(found[1]) / int(found[2])
    return number(text.removesuffix("fps").strip(), comma_is_decimal=comma_is_decimal)
