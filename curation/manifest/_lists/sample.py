"""Some rows of a list, to judge its columns by their values."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from faceloom.curation.manifest._lists.headings import UNITS_PER_SECOND, parse_time_unit
from faceloom.curation.manifest._lists.notation import BARE_NUMBER_PATTERN, parse_rough_time, parse_time_ranges
from faceloom.curation.manifest._lists.videos import RowVideoFinder
from faceloom.inputs.tables import BadCell, Row

_VALUES = 100
"""How many values of each column are looked at."""
_OPENED = 8
"""How many videos are opened to compare a column with their lengths."""
_DEPTH = 4


def flatten_row(row: Row) -> Row:
    """The row with a further cell for each nested key, under a heading such as ``duration.start_sec``."""
    nested = dict(_nested(row.cells, "", _DEPTH))
    return replace(row, cells={**nested, **row.cells}) if nested else row


def _nested(cells: Mapping[str, Any], above: str, depth: int) -> Iterator[tuple[str, Any]]:
    for key, cell in cells.items():
        if isinstance(cell, dict) and depth:
            yield from _nested(cell, f"{above}{key}.", depth - 1)
        elif above:
            yield f"{above}{key}", cell


def get_cell_text(row: Row, heading: str) -> str:
    """The cell as text, whatever it holds; "" if it has no value."""
    cell = row.cells.get(heading)
    try:
        return str(cell or "") if isinstance(cell, list | dict) else row.text(heading)
    except BadCell:
        return str(cell)


def is_mostly_true(truths: Iterable[object]) -> bool:
    """Whether at least half are true, and at least one. A few bad cells must not change what a column is."""
    counts = Counter(map(bool, truths))
    return counts[True] >= max(1, counts[False])


class ColumnPreview:
    """The rows with the first values of each column, however far down they are.

    ``top`` are the headings of the columns that hold no objects, and ``nested`` those of the keys in the others.
    """

    def __init__(self, headings: Sequence[str], rows: Iterable[Row]) -> None:
        self.rows: list[Row] = []
        wanted = Counter(dict.fromkeys(headings, _VALUES))
        for row in rows:
            if filled := [heading for heading in row.cells if heading in wanted and get_cell_text(row, heading)]:
                self.rows.append(flatten_row(row))
                wanted -= Counter(filled)
            if not wanted:
                break
        self._filled: dict[str, list[Row]] = {}
        for row in self.rows:
            for heading in row.cells:
                if get_cell_text(row, heading):
                    self._filled.setdefault(heading, []).append(row)
        self.top = [
            h for h in headings if not is_mostly_true(isinstance(row.cells[h], dict) for row in self.get_filled_rows(h))
        ]
        self.nested = [heading for heading in self._filled if heading not in headings]

    def get_filled_rows(self, heading: str) -> list[Row]:
        """The rows that have a value in the column."""
        return self._filled.get(heading, [])[:_VALUES]

    def texts(self, heading: str) -> list[str]:
        """The values of the column."""
        return [get_cell_text(row, heading) for row in self.get_filled_rows(heading)]

    def has_times(self, heading: str) -> bool:
        """Whether the values can be times in a video. Dates cannot, also as 20240131 or as seconds since 1970."""
        most = 1e7 * UNITS_PER_SECOND.get(parse_time_unit(heading), 1)
        return is_mostly_true(
            (value := parse_rough_time(text)) is not None and value < most for text in self.texts(heading)
        )

    def has_bare_numbers(self, heading: str) -> bool:
        """Whether the values are numbers without a unit."""
        return is_mostly_true(map(BARE_NUMBER_PATTERN.fullmatch, self.texts(heading)))

    def has_ranges(self, heading: str) -> bool:
        """Whether the cells hold a start and a later end."""
        found = (parse_time_ranges(row.cells[heading]) for row in self.get_filled_rows(heading))
        return is_mostly_true(
            any((parse_rough_time(start) or 0) < (parse_rough_time(end) or 0) for start, end in each) for each in found
        )

    def pair_with_durations(self, heading: str, videos: RowVideoFinder) -> list[tuple[float, float]]:
        """The first values, or ends of ranges, each with the length of its video in seconds, where that is known."""
        found = []
        for row in self.get_filled_rows(heading)[:_OPENED]:
            spans = parse_time_ranges(row.cells[heading])
            value = parse_rough_time(spans[0][1] if spans else get_cell_text(row, heading))
            if value is not None and (length := videos.header(row).duration_s):
                found.append((value, length))
        return found

    def is_file_length(self, heading: str, videos: RowVideoFinder, tolerance_s: float) -> bool:
        """Whether the values are known to be the lengths of the whole videos."""
        known = self.pair_with_durations(heading, videos)
        rate = UNITS_PER_SECOND.get(parse_time_unit(heading), 1)
        return bool(known) and all(abs(value / rate - length) < tolerance_s for value, length in known)

    def get_joint_values(self, *headings: str) -> list[list[float]]:
        """The rough values of these columns in the rows that have all of them."""
        rows = (
            [parse_rough_time(get_cell_text(row, heading)) for heading in headings]
            for row in self.get_filled_rows(headings[0])
        )
        return [[value or 0.0 for value in row] for row in rows if None not in row]
