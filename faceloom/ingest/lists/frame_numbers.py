"""Decide whether the times in a user's table may be frame numbers, although their headings state no unit."""

import re
from collections.abc import Collection, Iterable

from faceloom.ingest.lists.headings import TimeColumn
from faceloom.ingest.lists.notation import parse_rough_time, parse_time_ranges
from faceloom.ingest.lists.sample import ColumnPreview, get_cell_text
from faceloom.tables.tables import Row

WRONG_UNIT_FACTOR = 5
"""A time of more than this many times its video's duration is taken to be in another unit."""
_LOWEST_USUAL_FPS = 24
_VOX_HEADINGS = {"start", "end", "bbox", "fps", "width", "height", "partition"}
_WHOLE_NUMBER_PATTERN = re.compile(r"\+?\d+(?:[.,]0*)?")
_FRAME_RATE_PATTERN = re.compile(r"(\d+(?:[.,]\d+)?)(?:/([1-9]\d*))?")


def is_vox_metadata(headings: Iterable[str]) -> bool:
    """Return whether a table has the columns of ``vox-metadata.csv``, First Order Motion Model's list of VoxCeleb.

    Its ``start`` and ``end`` count frames. Its ``bbox`` is left, top, right, bottom at the size ``width`` by ``height``.
    """
    return _VOX_HEADINGS.issubset(headings)


def has_only_whole_numbers(preview: ColumnPreview, columns: Iterable[TimeColumn]) -> bool:
    """Return whether some of the columns state no unit, and all readable times in those are bare whole numbers."""
    texts = [
        text
        for column in columns
        if not column.unit
        for row in preview.get_filled_rows(column.heading)
        for text in _list_time_texts(row, column)
        if parse_rough_time(text) is not None
    ]
    return bool(texts) and all(map(_WHOLE_NUMBER_PATTERN.fullmatch, texts))


def find_row_in_frames(preview: ColumnPreview, columns: Collection[TimeColumn], fps_heading: str) -> Row | None:
    """Return a row whose times would make sense as frames at the table's frame rate, or None.

    That takes whole numbers in all rows, and a span of at least a second. So ``1`` to ``4`` at 25 fps means seconds.
    """
    if not has_only_whole_numbers(preview, columns):
        return None
    for row in preview.rows:
        rate_match = _FRAME_RATE_PATTERN.match(get_cell_text(row, fps_heading))
        fps = float(rate_match[1].replace(",", ".")) / int(rate_match[2] or 1) if rate_match else 0
        if 0 < fps <= _measure_longest_span(row, columns):
            return row
    return None


def may_count_frames(row: Row, columns: Collection[TimeColumn]) -> bool:
    """Return whether a row's times, as frames at an unknown rate, could span a second or more."""
    return _measure_longest_span(row, columns) >= _LOWEST_USUAL_FPS


def _measure_longest_span(row: Row, columns: Iterable[TimeColumn]) -> float:
    """Return the length of a row's longest span in the table's own numbers. If it has only a start, return that."""
    values = {
        column.bound: [parse_rough_time(text) or 0 for text in _list_time_texts(row, column)]
        for column in columns
        if not column.unit
    }
    if bounds := values.get("span"):
        return max(end - start for start, end in zip(bounds[::2], bounds[1::2], strict=True))
    start, end, duration = (sum(values.get(part, ())) for part in ("start", "end", "duration"))
    return duration or (end - start if end else start)


def _list_time_texts(row: Row, column: TimeColumn) -> list[str]:
    """Return the text of a time cell or, in a column of spans, the start and the end of each."""
    if column.bound == "span":
        return [text for pair in parse_time_ranges(row.cells.get(column.heading)) for text in pair]
    return [get_cell_text(row, column.heading)]
