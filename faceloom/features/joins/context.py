"""Find and read the columns of a user's table that narrow down which footage a row describes.

Each row refers to its footage by a *name*: a cell with a video's path or source key, or the id of a sample or segment.
``matching.py`` matches those. This module reads the row's *context*: the dataset, folder or person, which tell videos
with equal names apart, and a time span within the video.

Time columns are recognised and parsed as in a user's list of videos (:mod:`faceloom.ingest.lists`). A *heading* is the
title of a column, and :func:`plain` folds its case and removes its punctuation.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain, islice

from faceloom.errors import UserError
from faceloom.ingest.joins.entries import GroupCell, GroupKind, RowContext
from faceloom.ingest.joins.video_index import VideoIndex
from faceloom.ingest.lists.frame_numbers import (
    WRONG_UNIT_FACTOR,
    find_row_in_frames,
    has_only_whole_numbers,
    is_vox_metadata,
)
from faceloom.ingest.lists.headings import (
    UNITS_PER_SECOND,
    TimeColumn,
    has_only_time_words,
    parse_span_part,
    parse_time_heading,
    parse_time_unit,
)
from faceloom.ingest.lists.notation import (
    BARE_NUMBER_PATTERN,
    TIMECODE_PATTERN,
    parse_time_ranges,
    parse_time_s,
)
from faceloom.ingest.lists.sample import ColumnPreview, get_cell_text, is_mostly_true
from faceloom.tables.cell_values import number
from faceloom.tables.tables import Row
from faceloom.text.cells import plain, unguarded

_GROUP_WORDS: dict[GroupKind, tuple[str, ...]] = {
    "dataset": ("dataset", "corpus", "collection", "sourcedataset"),
    "folder": (
        "folder",
        "subfolder",
        "directory",
        "subdirectory",
        "dir",
        "subdir",
        "videodir",
        "videofolder",
        "parent",
    ),
    "person": ("person", "speaker", "actor", "subject", "identity", "participant"),
}
_KIND_BY_HEADING = {
    word + ending: kind
    for kind, words in _GROUP_WORDS.items()
    for word in words
    for ending in ("", "id", "name", "path")
}
_SUBDIVISION_WORDS = ("shot", "scene", "segment", "chunk", "part", "track", "lane", "face", "camera", "take", "session")
_SUBDIVISION_HEADINGS = {
    word + ending for word in _SUBDIVISION_WORDS for ending in ("", "id", "index", "idx", "number")
}
"""The normalised headings of columns that may select a part of a video, such as ``shot_id``. Their values follow the
user's own numbering and cannot be matched, so :meth:`ContextColumns.list_unused` only reports these columns.
"""
_FPS_HEADINGS = ("fps", "framerate")
# The ledger's own names for the start and the end, which a table has if it was made from a query.
_PART_BY_LEDGER_HEADING = {"t0": "start", "t0s": "start", "t1": "end", "t1s": "end"}
_NO_CONTEXT = RowContext()
_NUM_INSPECTED_ROWS = 1000
"""How many rows at the start of a table are inspected to decide what its columns hold."""


def _format_unit_advice(parts: Collection[str]) -> str:
    """Return the advice to state the unit in the headings of these parts of a span."""
    frame_headings, second_headings = (" and ".join(f"{part}_{unit}" for part in parts) for unit in ("frame", "s"))
    return f"rename the columns to {frame_headings} (with a column fps), or to {second_headings}"


class ContextColumns:
    """The columns of one table that give each row's dataset, folder, person and time span.

    Args:
        headings: The headings of the table, except those of captions.

    Attributes:
        rows: An iterator over all rows. Use it instead of the one that was passed, whose first rows have been read.
        time_headings: The headings of the columns that give the time span.
    """

    def __init__(self, headings: Sequence[str], rows: Iterable[Row]) -> None:
        rows = iter(rows)
        first_rows = list(islice(rows, _NUM_INSPECTED_ROWS))
        self.rows: Iterator[Row] = chain(first_rows, rows)
        self._kind_by_heading = {
            heading: kind for heading in headings if (kind := _KIND_BY_HEADING.get(plain(heading)))
        }
        self._fps_heading = next((heading for heading in headings if plain(heading) in _FPS_HEADINGS), None)
        self._preview = ColumnPreview(headings, first_rows)
        self._times = self._settle_units(self._choose_times(headings), headings)
        # Whether the time columns without a unit hold only whole numbers, which may then be frames and not seconds.
        self._are_whole_numbers = has_only_whole_numbers(self._preview, self._times.values())
        self.time_headings = [column.heading for column in self._times.values()]
        self._other_headings = [
            heading for heading in headings if heading not in (*self._kind_by_heading, *self.time_headings)
        ]

    def read(self, row: Row) -> RowContext:
        """Return what a row says in these columns. Raise :class:`BadCell` if its time span is invalid."""
        if not self._kind_by_heading and not self._times:
            return _NO_CONTEXT
        groups = tuple(
            GroupCell(kind, heading, unguarded(text))
            for heading, kind in self._kind_by_heading.items()
            if not isinstance(row.cells.get(heading), list | dict) and (text := get_cell_text(row, heading))
        )
        return RowContext(groups, self._read_span(row) if self._times else None)

    def find_unit_problem(self, span_s: tuple[float, float], video_s: float) -> str | None:
        """Return why a row's times cannot be seconds in a video of this duration, or None if they may be."""
        latest_s = span_s[1] if math.isfinite(span_s[1]) else span_s[0]
        if self._are_whole_numbers and latest_s > WRONG_UNIT_FACTOR * video_s:
            return (
                f"the row reaches {latest_s:g} s, but its video ends at {video_s:.1f} s, so the times may not be "
                f"seconds; {_format_unit_advice(self._times)}"
            )
        return None

    def list_unused(self, matched_headings: Collection[str], index: VideoIndex) -> list[str]:
        """Return the headings of the other columns that might say which footage a row means.

        Args:
            matched_headings: The headings of the columns by whose cells the rows' videos or samples were found.
        """
        return [
            heading
            for heading in self._other_headings
            if heading not in matched_headings
            and (
                plain(heading) in _SUBDIVISION_HEADINGS
                or (not self._times and self._may_be_time(heading))
                or is_mostly_true(text.casefold() in index.group_names for text in self._preview.texts(heading))
            )
        ]

    def _may_be_time(self, heading: str) -> bool:
        """Return whether a column may give a position in a video. A duration alone gives none."""
        part = column.bound if (column := parse_time_heading(heading)) else parse_span_part(heading)
        return part in ("start", "end", "span") or (not part and has_only_time_words(heading))

    def _choose_times(self, headings: Sequence[str]) -> dict[str, TimeColumn]:
        """Return the columns that give a whole time span, by their part of it, or nothing if there are none."""
        # A column's ``bound`` is the part of a span that it holds: "start", "end", "duration", or "span" for a whole
        # range. ``is_ambiguous`` marks a vague heading, such as `in` or `offset`.
        columns = []
        for heading in headings:
            part = _PART_BY_LEDGER_HEADING.get(plain(heading))
            column = TimeColumn(heading, part, parse_time_unit(heading)) if part else parse_time_heading(heading)
            if (column or has_only_time_words(heading)) and self._preview.has_ranges(heading):
                cells = (row.cells[heading] for row in self._preview.get_filled_rows(heading))
                if all(len(parse_time_ranges(cell)) <= 1 for cell in cells):
                    columns.append(TimeColumn(heading, "span", parse_time_unit(heading)))
            elif column and column.bound != "span" and self._has_readable_times(column):
                columns.append(column)

        # Of several columns for one part, prefer one with values, then a clear heading, then one that needs no frame rate.
        columns = [column for column in columns if column.unit != "frame" or self._fps_heading]
        columns.sort(
            key=lambda column: (not self._preview.texts(column.heading), column.is_ambiguous, column.unit == "frame")
        )
        column_by_part = {column.bound: column for column in reversed(columns)}
        for parts in (("start", "end"), ("start", "duration"), ("span",)):
            # A vague heading such as `offset` may be that of the audio, beside the duration of the whole file.
            if column_by_part.keys() >= set(parts) and not (
                "duration" in parts and column_by_part["start"].is_ambiguous
            ):
                return {part: column_by_part[part] for part in parts}
        return {}

    def _settle_units(self, times: dict[str, TimeColumn], headings: Sequence[str]) -> dict[str, TimeColumn]:
        """Return the time columns with their units. Raise :class:`UserError` if they may be frames as well as seconds."""
        # The times in VoxCeleb's ``vox-metadata.csv`` count frames, although its headings do not say so.
        if is_vox_metadata(headings) and has_only_whole_numbers(self._preview, times.values()):
            return {part: replace(column, unit=column.unit or "frame") for part, column in times.items()}

        # A table that has separate columns of frames does not count frames in these columns too.
        has_frames = any((column := parse_time_heading(heading)) and column.is_frame_position for heading in headings)
        if (
            self._fps_heading
            and not has_frames
            and (row := find_row_in_frames(self._preview, times.values(), self._fps_heading))
        ):
            raise UserError(
                f"{row.table.path}, line {row.line}: the times are whole numbers beside a frame rate, so they may be "
                f"frames or seconds; {_format_unit_advice(times)}"
            )
        return times

    def _has_readable_times(self, column: TimeColumn) -> bool:
        """Return whether a column holds times, and not dates or timecodes. If it is empty, its heading decides."""
        if not (texts := self._preview.texts(column.heading)):
            return not column.is_ambiguous
        return self._preview.has_times(column.heading) and not any(map(TIMECODE_PATTERN.fullmatch, texts))

    def _read_span(self, row: Row) -> tuple[float, float] | None:
        """Return the start and the end of a row in seconds, or None if it is about the whole video."""
        texts = {part: get_cell_text(row, column.heading) for part, column in self._times.items()}
        columns = self._times
        if texts.pop("span", ""):
            column = self._times["span"]
            if len(ranges := parse_time_ranges(row.cells[column.heading])) != 1:
                raise row.bad(column.heading, "is not a single time range; write it like 0:05-0:42")
            texts = dict(zip(("start", "end"), ranges[0], strict=True))
            columns = dict.fromkeys(texts, column)

        times_s = {part: self._parse_time_s(row, columns[part], text) for part, text in texts.items() if text}
        start_s = times_s.get("start", 0.0)
        end_s = times_s.get("end", start_s + times_s.get("duration", math.inf))
        if end_s < start_s:
            raise row.bad(columns["end"].heading, "is before the row's start time; correct the start or the end")

        # Some tools write 0 for both times if there are none.
        return None if start_s == 0 and end_s in (0, math.inf) else (start_s, end_s)

    def _parse_time_s(self, row: Row, column: TimeColumn, text: str) -> float:
        """Convert the text of a time to seconds. The column's unit applies to numbers that have none of their own."""
        comma_is_decimal = row.table.comma_is_decimal
        if column.bound == "end" and text in ("-1", "-1.0", "inf"):
            return math.inf
        is_plain_number = text.replace(".", "", 1).isdecimal()  # This usual case is much quicker to parse.
        try:
            time = float(text) if is_plain_number else parse_time_s(text, comma_is_decimal=comma_is_decimal)
        except ValueError as error:
            raise row.bad(column.heading, f"{error}; if the column is not a time in the video, rename it") from None
        if not is_plain_number and not BARE_NUMBER_PATTERN.fullmatch(text):
            return time
        if column.unit != "frame":
            return time / UNITS_PER_SECOND[column.unit]
        assert self._fps_heading is not None
        fps = row.read(self._fps_heading, lambda cell: number(cell, comma_is_decimal=comma_is_decimal))
        if fps is None or fps <= 0:
            raise row.bad(self._fps_heading, "must be a frame rate, because the row's times are frame numbers")
        # An inclusive column holds the span's last frame, so the span ends one frame later.
        return (time + column.inclusive) / fps
