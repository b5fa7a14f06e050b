"""Preview some rows of a video list, so that its columns can be classified by their values.

A *rough* value is what :func:`parse_rough_time` returns: a plain number as it is, and other notations in seconds.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from faceloom.ingest.lists.headings import UNITS_PER_SECOND, parse_time_unit
from faceloom.ingest.lists.notation import BARE_NUMBER_PATTERN, parse_rough_time, parse_time_ranges
from faceloom.ingest.lists.videos import RowVideoFinder
from faceloom.tables.tables import BadCell, Row

_MAX_VALUES_PER_COLUMN = 100
"""How many values of each column are examined."""
_MAX_OPENED_VIDEOS = 8
"""How many videos are opened to compare a column with their durations."""
_MAX_NESTING_DEPTH = 4
"""How many levels of nested objects are flattened into columns."""


def flatten_row(row: Row) -> Row:
    """Return the row with an extra cell for each nested key, under a heading such as ``duration.start_sec``."""
    nested_cells = dict(_iter_nested_cells(row.cells, "", _MAX_NESTING_DEPTH))
    return replace(row, cells={**nested_cells, **row.cells}) if nested_cells else row


def _iter_nested_cells(cells: Mapping[str, Any], prefix: str, depth: int) -> Iterator[tuple[str, Any]]:
    """Yield ``(dotted heading, value)`` for the values inside the cells that are objects, up to ``depth`` levels down."""
    for key, cell in cells.items():
        if isinstance(cell, dict) and depth:
            yield from _iter_nested_cells(cell, f"{prefix}{key}.", depth - 1)
        elif prefix:
            yield f"{prefix}{key}", cell


def get_cell_text(row: Row, heading: str) -> str:
    """Return a cell as text, even if it holds a list, an object or invalid text. A cell without a value gives ""."""
    cell = row.cells.get(heading)
    try:
        return str(cell or "") if isinstance(cell, list | dict) else row.text(heading)
    except BadCell:
        return str(cell)


def is_mostly_true(truths: Iterable[object]) -> bool:
    """Return whether at least half of the values, and at least one, are true.

    Columns are classified with this vote, so that a few bad cells do not change their meaning.
    """
    counts = Counter(map(bool, truths))
    return counts[True] >= max(1, counts[False])


class ColumnPreview:
    """The rows that hold the first values of each column, however far down the table they are.

    Attributes:
        rows: The selected rows, with their nested keys flattened.
        top: The top-level headings, except those of columns that mostly hold objects.
        nested: The dotted headings of the keys inside objects.
    """

    def __init__(self, headings: Sequence[str], rows: Iterable[Row]) -> None:
        self.rows: list[Row] = []
        num_values_needed = Counter(dict.fromkeys(headings, _MAX_VALUES_PER_COLUMN))
        for row in rows:
            if filled_headings := [
                heading for heading in row.cells if heading in num_values_needed and get_cell_text(row, heading)
            ]:
                self.rows.append(flatten_row(row))
                num_values_needed -= Counter(filled_headings)
            if not num_values_needed:
                break

        self._filled_rows: dict[str, list[Row]] = {}
        for row in self.rows:
            for heading in row.cells:
                if get_cell_text(row, heading):
                    self._filled_rows.setdefault(heading, []).append(row)
        self.top = [
            heading
            for heading in headings
            if not is_mostly_true(isinstance(row.cells[heading], dict) for row in self.get_filled_rows(heading))
        ]
        self.nested = [heading for heading in self._filled_rows if heading not in headings]

    def get_filled_rows(self, heading: str) -> list[Row]:
        """Return the first previewed rows that have a value in the column."""
        return self._filled_rows.get(heading, [])[:_MAX_VALUES_PER_COLUMN]

    def texts(self, heading: str) -> list[str]:
        """Return the first non-empty values of the column, as text."""
        return [get_cell_text(row, heading) for row in self.get_filled_rows(heading)]

    def has_times(self, heading: str) -> bool:
        """Return whether most values could be times within a video.

        Dates cannot. The limit of 10 million seconds also excludes those written as 20240131 or as seconds since 1970.
        """
        max_value = 1e7 * UNITS_PER_SECOND.get(parse_time_unit(heading), 1)
        return is_mostly_true(
            (value := parse_rough_time(text)) is not None and value < max_value for text in self.texts(heading)
        )

    def has_bare_numbers(self, heading: str) -> bool:
        """Return whether most values are numbers without a unit."""
        return is_mostly_true(map(BARE_NUMBER_PATTERN.fullmatch, self.texts(heading)))

    def has_ranges(self, heading: str) -> bool:
        """Return whether most cells hold a range with a start and a later end."""
        ranges_by_row = (parse_time_ranges(row.cells[heading]) for row in self.get_filled_rows(heading))
        return is_mostly_true(
            any((parse_rough_time(start) or 0) < (parse_rough_time(end) or 0) for start, end in ranges)
            for ranges in ranges_by_row
        )

    def pair_with_durations(self, heading: str, videos: RowVideoFinder) -> list[tuple[float, float]]:
        """Return ``(rough value, video duration in seconds)`` for those of the first rows in which both are known.

        For a cell with ranges, the value is the end of the first range.
        """
        pairs = []
        for row in self.get_filled_rows(heading)[:_MAX_OPENED_VIDEOS]:
            spans = parse_time_ranges(row.cells[heading])
            value = parse_rough_time(spans[0][1] if spans else get_cell_text(row, heading))
            if value is not None and (duration_s := videos.header(row).duration_s):
                pairs.append((value, duration_s))
        return pairs

    def is_file_length(self, heading: str, videos: RowVideoFinder, tolerance_s: float) -> bool:
        """Return whether the first values equal the durations of their whole videos, or False if none is known."""
        pairs = self.pair_with_durations(heading, videos)
        units_per_second = UNITS_PER_SECOND.get(parse_time_unit(heading), 1)
        return bool(pairs) and all(
            abs(value / units_per_second - duration_s) < tolerance_s for value, duration_s in pairs
        )

    def get_joint_values(self, *headings: str) -> list[list[float]]:
        """Return the rough values of these columns, as one list for each previewed row in which all can be parsed."""
        rows = (
            [parse_rough_time(get_cell_text(row, heading)) for heading in headings]
            for row in self.get_filled_rows(headings[0])
        )
        return [[value or 0.0 for value in row] for row in rows if None not in row]
