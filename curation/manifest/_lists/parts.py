"""The parts of a row: Data-Juicer lists several videos in one, and Panda-70M several spans."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from faceloom._text.captions import parse_list_cell, rank_headings
from faceloom.curation.manifest._lists.notation import parse_time_ranges
from faceloom.curation.manifest._lists.sample import ColumnPreview
from faceloom.inputs._row_parts import find_parallel_columns, list_videos, split_videos
from faceloom.inputs.tables import BadCell, Row


class VideoListSplitter:
    """The lists of videos under ``heading``. ``parallel`` are the other columns with an item for each video."""

    def __init__(self, heading: str, sample: ColumnPreview, given: Mapping[str, str]) -> None:
        self._heading = heading
        self._captions = [each for each in given if given[each] == "caption"]
        self._captions += rank_headings(each for each in (*sample.top, *sample.nested) if each not in given)
        counted = [(row, len(names)) for row in sample.rows if (names := list_videos(row, heading))]
        self.parallel = find_parallel_columns(counted, [heading])
        self.are_used = bool(counted)

    def split(self, row: Row) -> list[Row]:
        """A row for each video. Raises :class:`BadCell`."""
        return split_videos(row, self._heading, self.parallel, self._captions)

    def split_readable(self, rows: Sequence[Row]) -> Iterator[Row]:
        """The same for several rows, without the bad ones."""
        for row in rows:
            with suppress(BadCell):
                yield from self.split(row)


def find_span_lists(sample: ColumnPreview, heading: str, others: Sequence[str]) -> list[str]:
    """The columns, except ``others``, with an item for each of the spans under ``heading``."""
    counted = [(row, spans) for row in sample.rows if (spans := len(parse_time_ranges(row.cells.get(heading))))]
    # [[5, 42]] is a list of one span, but [5, 42] is only a span.
    has_lists = any(spans > 1 or len(parse_list_cell(row.cells[heading]) or ()) == 1 for row, spans in counted)
    return find_parallel_columns(counted, [heading, *others]) if has_lists else []
