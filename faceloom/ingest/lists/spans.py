"""Read the time spans from the rows of a video list, and convert them to seconds.

``layout.times`` maps each part of a span to the column that is used for it, whose ``unit`` is "" if none is stated.
``layout.unused_time_columns`` has the unused time columns. ``layout.named`` maps standard names, such as ``fps``, to
headings.
"""

import math
import re
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from itertools import islice

from faceloom.errors import UserError
from faceloom.ingest.lists.columns import ColumnLayout
from faceloom.ingest.lists.frame_numbers import (
    WRONG_UNIT_FACTOR,
    find_row_in_frames,
    has_only_whole_numbers,
    may_count_frames,
)
from faceloom.ingest.lists.headings import UNITS_PER_SECOND, TimeColumn, format_column_option
from faceloom.ingest.lists.notation import (
    SLICE_PATTERN,
    TIMECODE_PATTERN,
    parse_rough_time,
    parse_time_ranges,
    parse_time_s,
    parse_timecode_s,
)
from faceloom.ingest.lists.sample import ColumnPreview, get_cell_text
from faceloom.tables.cell_values import number
from faceloom.tables.tables import BadCell, Row

_DECIMAL_COMMA_PATTERN = re.compile(r"[\d.]*\d,\d+")
_MAYBE_THOUSANDS_PATTERN = re.compile(r"[1-9]\d{0,2}\.\d{3}")
"""Matches a number such as ``1.500``, whose point may separate thousands."""
_CHECKED_ROWS = 32
"""How many rows are compared with the durations of their videos."""
_LABEL_ADVICE = "keep each time column as a label with --column HEADING=label"

Span = tuple[float, float | None]
"""``(start, end)`` in seconds. An end of None means the end of the video."""


class RowSpanReader:
    """Reads the time spans from the rows of one video list, using the time columns of its layout."""

    def __init__(self, layout: ColumnLayout) -> None:
        self._layout = layout
        self._videos = layout.videos
        self._signs: dict[re.Pattern[str], int] = {}
        """The first line with a decimal comma, and the first with a number such as ``1.500``, keyed by their patterns."""

    def read_spans(self, row: Row) -> list[Span]:
        """Return a row's spans. There is one, unless a cell holds several ranges.

        A row without times gives ``(0.0, None)``.

        Raises:
            BadCell: If a time cannot be read, or if a span does not end after its start.
            UserError: If the list mixes decimal commas with numbers such as ``1.500``.
        """
        times = self._layout.times
        if span_column := times.get("span"):
            slice_match = span_column.unit == "frame" and SLICE_PATTERN.fullmatch(
                get_cell_text(row, span_column.heading)
            )
            range_texts = (
                [(slice_match[1], slice_match[2])]
                if slice_match
                else parse_time_ranges(row.cells.get(span_column.heading))
            )
            if not range_texts and get_cell_text(row, span_column.heading):
                raise row.bad(span_column.heading, "is not a time span; write START-END")

            # Put each start and each end into a copy of the row, so that they can be read like ordinary cells.
            row_pairs = [
                [replace(row, cells={**row.cells, span_column.heading: text}) for text in pair] for pair in range_texts
            ]
            return [
                self._read_span(start_row, span_column, end_row, span_column)
                for start_row, end_row in row_pairs or [[row, row]]
            ]
        return [self._read_span(row, times.get("start"), row, times.get("end") or times.get("duration"))]

    def check_against_videos(self, preview: ColumnPreview) -> str | None:
        """Compare the spans of the first rows with their videos' durations, and return a warning or None.

        Raises:
            UserError: If times without a unit are whole numbers that may be frames or milliseconds.
        """
        layout = self._layout
        if not layout.times:
            return None

        # A table that has separate columns of frames does not count frames in these columns too.
        fps_heading = layout.named.get("fps")
        has_frame_columns = any(column.is_frame_position for column in layout.unused_time_columns)
        if (
            fps_heading
            and not has_frame_columns
            and (row_in_frames := find_row_in_frames(preview, layout.times.values(), fps_heading))
        ):
            raise UserError(
                f"{layout.path}, line {row_in_frames.line}: the times are whole numbers beside a frame rate, so they "
                f"may be frames or seconds; {self._format_unit_advice()}"
            )

        are_whole_numbers = has_only_whole_numbers(preview, layout.times.values())
        if are_whole_numbers and not has_frame_columns:
            self._refuse_unchecked_unit(preview.rows)
        warnings = (self._check_row(row, are_whole_numbers=are_whole_numbers) for row in preview.rows[:_CHECKED_ROWS])

        # A later row may still show that the unit is wrong, so whole numbers are checked beyond the first warning.
        return next(filter(None, list(warnings) if are_whole_numbers else warnings), None)

    def _refuse_unchecked_unit(self, rows: Sequence[Row]) -> None:
        """Raise :class:`UserError` if whole numbers may be frames, and no video's duration can show whether they are."""
        layout = self._layout
        doubtful_rows = (row for row in rows if may_count_frames(row, layout.times.values()))
        row = next(filter(self._videos.is_out_of_reach, islice(doubtful_rows, _CHECKED_ROWS)), None)
        if row and not any(self._videos.header(checked_row).duration_s for checked_row in rows[:_CHECKED_ROWS]):
            raise UserError(
                f"{layout.path}, line {row.line}: the times are whole numbers without a unit, and cannot be checked "
                f"against a video that is remote or in an archive; {self._format_unit_advice(needs_fps=True)}"
            )

    def _check_row(self, row: Row, *, are_whole_numbers: bool) -> str | None:
        """Return a warning if a row's last span lies beyond its video. Raise :class:`UserError` if its unit is in doubt."""
        try:
            t0_s, t1_s = self.read_spans(row)[-1]
        except BadCell:
            return None
        header = self._videos.header(row)
        latest_s = t1_s or t0_s

        # A known section from `yt-dlp --download-sections` does not have the duration of the whole video.
        if not (duration_s := header.duration_s) or latest_s < duration_s or self._videos.list_sections(row):
            return None

        # A span that ends beyond its file, but is as long as it, says where the file was extracted from.
        place = f"{self._layout.path.name}:{row.line}"
        is_origin = bool(t0_s) and latest_s > duration_s and abs(duration_s - (latest_s - t0_s)) < 1
        if is_origin and self._videos.has_id(row):
            return (
                f"{place} is as long as its whole file; if the file is from yt-dlp --download-sections, put its "
                f".info.json next to it (--write-info-json), or {_LABEL_ADVICE}"
            )

        message = f"{place} reaches {latest_s:g} s, but its video ends at {duration_s:.1f} s"
        if are_whole_numbers and not is_origin and latest_s > duration_s + 1:
            # As frames, the span would last a second or more.
            may_be_frames = (latest_s - t0_s or t0_s) >= (header.fps or math.inf)
            if may_be_frames or latest_s > WRONG_UNIT_FACTOR * duration_s:
                raise UserError(f"{message}, so the times may not be seconds; {self._format_unit_advice()}")
        return f"{message}; if the videos are already trimmed, {_LABEL_ADVICE}" if t0_s >= duration_s else None

    def _format_unit_advice(self, *, needs_fps: bool = False) -> str:
        """Return the options with which the user can state the unit of the time columns that have none.

        Args:
            needs_fps: Whether the videos' own frame rates are unknown, so that frames also need a column for them.
        """
        columns = [column for column in self._layout.times.values() if not column.unit]
        frame_options, ms_options, seconds_options = (
            " ".join(format_column_option(column.heading, f"{column.bound}_{unit}") for column in columns)
            for unit in ("frame", "ms", "s")
        )
        frame_options = "a column fps and " * (needs_fps and "fps" not in self._layout.named) + frame_options
        return f"for frames, add {frame_options}; for milliseconds, {ms_options}; for seconds, {seconds_options}"

    def _read_span(
        self, start_row: Row, start_column: TimeColumn | None, end_row: Row, end_column: TimeColumn | None
    ) -> Span:
        """Read one span from a start column and an end or duration column, either of which may be absent.

        A missing start is 0, and a missing end is None. An end that is not after the start raises :class:`BadCell`.
        """
        t0_s = (self._read_seconds(start_row, start_column) if start_column else None) or 0.0
        if end_column is None or (t1_s := self._read_seconds(end_row, end_column)) is None:
            return t0_s, None
        if end_column.bound == "duration":
            t1_s += t0_s
        if t1_s <= t0_s:
            raise end_row.bad(end_column.heading, f"is not after the start of the segment ({t0_s:g} s)")
        return t0_s, t1_s

    def _read_seconds(self, row: Row, column: TimeColumn) -> float | None:
        """Read a time cell and convert it from the column's unit to seconds. Return None if the cell is empty."""
        heading = column.heading
        comma_is_decimal = row.table.comma_is_decimal
        text = row.text(heading)
        if not text:
            self._refuse_missing_time(row, column)
            return None
        self._refuse_mixed_decimal_signs(row, text)
        if TIMECODE_PATTERN.fullmatch(text):
            return self._read_timecode_s(row, column)
        if column.unit in ("", "s") or (column.unit == "min" and ":" in text):
            return row.read(heading, partial(parse_time_s, comma_is_decimal=comma_is_decimal))
        num_units = row.read(heading, partial(number, comma_is_decimal=comma_is_decimal)) or 0.0
        if num_units < 0:
            raise row.bad(heading, "is before the beginning of the video")
        if column.unit == "frame":
            # An inclusive column holds the segment's last frame, so the span ends one frame later.
            return (num_units + column.inclusive) / self._read_fps(row, heading)
        return num_units / UNITS_PER_SECOND[column.unit]

    def _read_timecode_s(self, row: Row, column: TimeColumn) -> float | None:
        """Convert a cell with an SMPTE timecode to seconds. A start or an end counts from the video's own first timecode."""
        header = self._videos.header(row)
        origin = None if column.bound == "duration" else header.timecode
        time_s = row.read(
            column.heading, partial(parse_timecode_s, fps=self._read_fps(row, column.heading), origin=origin)
        )
        if column.bound == "start" and time_s and header.duration_s and time_s >= header.duration_s:
            raise row.bad(
                column.heading,
                "is after the end of the video; use the timecodes of the source video, not those of an editing "
                "timeline",
            )
        return time_s

    def _read_fps(self, row: Row, heading: str) -> float:
        """Return a row's frame rate from the list's ``fps`` column or, without that, from the video's header.

        Args:
            row: The row to read.
            heading: The time column that needs the rate. It is named in the error if the header has none.

        Raises:
            BadCell: If no valid rate is available.
        """
        if fps_heading := self._layout.named.get("fps"):
            fps = row.read(fps_heading, partial(_parse_frame_rate, comma_is_decimal=row.table.comma_is_decimal))
            if not fps or fps < 0:
                raise row.bad(fps_heading, "is not a frame rate")
        elif not (fps := self._videos.header(row).fps):
            raise row.bad(heading, "needs a frame rate, but the video is remote, missing or broken; add a column fps")
        return fps

    def _refuse_missing_time(self, row: Row, column: TimeColumn) -> None:
        """Raise :class:`BadCell` if an empty time cell is a spreadsheet error, or an unused column has the time.

        Otherwise, an empty cell means the start or the end of the file.
        """
        if str(row.cells.get(column.heading)).strip() == "#N/A":
            raise row.bad(column.heading, "is a spreadsheet error; fix the formula")
        for spare_column in self._layout.unused_time_columns:
            if self._has_time_instead(row, spare_column, column):
                raise row.bad(
                    column.heading, f"is empty, but {spare_column.heading!r} is not; use one column for all rows"
                )

    def _has_time_instead(self, row: Row, spare_column: TimeColumn, empty_column: TimeColumn) -> bool:
        """Return whether an unused time column holds the time that the row's empty cell lacks.

        A duration counts in place of an end only if the segment would then end more than a second before its video does.
        """
        if spare_column.bound == "span":
            return bool(parse_time_ranges(row.cells.get(spare_column.heading)))
        value = parse_rough_time(get_cell_text(row, spare_column.heading))
        if (
            value
            and (spare_column.bound, empty_column.bound) == ("duration", "end")
            and spare_column.unit in UNITS_PER_SECOND
        ):
            start_column = self._layout.times.get("start")
            end_s = ((start_column and self._read_seconds(row, start_column)) or 0) + value / UNITS_PER_SECOND[
                spare_column.unit
            ]
            return end_s + 1 < (self._videos.header(row).duration_s or 0)
        return bool(value) and spare_column.bound == empty_column.bound

    def _refuse_mixed_decimal_signs(self, row: Row, text: str) -> None:
        """Record a cell's notation, and raise :class:`UserError` after both a decimal comma and a number like ``1.500``.

        In a table with decimal commas, such a number can mean thousands.
        """
        for pattern in (_DECIMAL_COMMA_PATTERN, _MAYBE_THOUSANDS_PATTERN):
            if pattern.fullmatch(text):
                self._signs.setdefault(pattern, row.line)
        if len(self._signs) == 2:
            raise UserError(
                f"{row.table.path}: line {self._signs[_DECIMAL_COMMA_PATTERN]} has a decimal comma, so the dot in a "
                f"number in line {self._signs[_MAYBE_THOUSANDS_PATTERN]} could be a decimal point or a thousands "
                "separator; write all numbers with decimal points and without thousands separators"
            )


def _parse_frame_rate(text: str, *, comma_is_decimal: bool) -> float:
    """Parse a frame rate written as ``25``, ``25 fps`` or, as ffprobe does, ``30000/1001``."""
    if ratio_match := re.fullmatch(r"(\d{1,9})/([1-9]\d{0,8})", text):
        return int(ratio_match[1]) / int(ratio_match[2])
    return number(text.removesuffix("fps").strip(), comma_is_decimal=comma_is_decimal)
