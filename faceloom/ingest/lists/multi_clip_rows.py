"""Handle the rows of a video list that describe several videos or segments at once.

Data-Juicer lists several videos in one row, and Panda-70M several time spans. A *parallel* column holds a list with one
item for each of those videos or spans.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from faceloom.ingest.lists.notation import parse_time_ranges
from faceloom.ingest.lists.sample import ColumnPreview
from faceloom.tables.parallel_columns import find_parallel_columns, list_videos, split_videos
from faceloom.tables.tables import BadCell, Row
from faceloom.text.captions import parse_list_cell, rank_headings


class VideoListSplitter:
    """Splits rows whose cell holds a list of videos into one row per video.

    Args:
        heading: The column of videos.
        preview: Some rows, from which the parallel columns are detected.
        explicit_meanings: Maps headings to their meanings from ``--column``.

    Attributes:
        parallel: The other columns that have one item per video.
        are_used: Whether any previewed row has a non-empty list of videos.
    """

    def __init__(self, heading: str, preview: ColumnPreview, explicit_meanings: Mapping[str, str]) -> None:
        self._heading = heading
        self._captions = [column for column in explicit_meanings if explicit_meanings[column] == "caption"]
        """The headings of the columns that may hold captions."""
        self._captions += rank_headings(
            column for column in (*preview.top, *preview.nested) if column not in explicit_meanings
        )
        rows_with_counts = [(row, len(names)) for row in preview.rows if (names := list_videos(row, heading))]
        self.parallel = find_parallel_columns(rows_with_counts, [heading])
        self.are_used = bool(rows_with_counts)

    def split(self, row: Row) -> list[Row]:
        """Return one row per video, each with its own parallel items and its part of the caption.

        Raises:
            BadCell: If a caption cannot be divided among the videos.
        """
        return split_videos(row, self._heading, self.parallel, self._captions)

    def split_readable(self, rows: Sequence[Row]) -> Iterator[Row]:
        """Yield one row per video for all ``rows``, skipping those that cannot be split."""
        for row in rows:
            with suppress(BadCell):
                yield from self.split(row)


def find_span_lists(preview: ColumnPreview, heading: str, excluded_headings: Sequence[str]) -> list[str]:
    """Return the columns that have one item for each time span in the column ``heading``, apart from the excluded ones."""
    rows_with_counts = [
        (row, num_spans) for row in preview.rows if (num_spans := len(parse_time_ranges(row.cells.get(heading))))
    ]
    # [[5, 42]] is a list of one span, but [5, 42] is only a span.
    has_lists = any(
        num_spans > 1 or len(parse_list_cell(row.cells[heading]) or ()) == 1 for row, num_spans in rows_with_counts
    )
    return find_parallel_columns(rows_with_counts, [heading, *excluded_headings]) if has_lists else []
