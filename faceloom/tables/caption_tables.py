"""Read a user's table that assigns captions to files or samples, and work out which of its columns hold what.

A *source key* is the path by which a dataset identifies a source video.
"""

import re
import unicodedata
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path

from faceloom.errors import UserError
from faceloom.tables.json_rows import VIDEO_LIST_HEADINGS, NotOneTable
from faceloom.tables.parallel_columns import find_parallel_columns, list_videos, split_videos
from faceloom.tables.tables import NoHeader, Row, Table
from faceloom.text.captions import CAPTION_HEADINGS, choose_headings, rank_headings
from faceloom.text.cells import plain, unguarded

_FILE_HEADINGS = (
    *("source_key", "file_name", "video_file_name", "video", "video_path", "video_file", "video_name", "path"),
    *("file_path", "file", *VIDEO_LIST_HEADINGS, "target_video", "media_path", "clip_path", "clip_name", "source"),
    *("image_path", "image", "clip_id", "clip", "video_id", "vid", "key", "id", "name"),
)
"""The headings of columns that may name a file or a sample, the most reliable first."""
NAME_HEADINGS = (*_FILE_HEADINGS, "of_clip")
"""The headings that may name a file or a sample in a table that the user passes for an existing dataset.

In a dataset's own tables, ``of_clip`` holds the id of the video or segment from which an additional sample was extracted.
"""
_NUM_INSPECTED_ROWS = 100
"""How many rows at the start of a table are inspected to decide what its columns hold."""
_SPLIT_NAME = re.compile(r"(?<![a-z])(train|test|val|dev)(?:ing|id|idation)?(?![a-z])")
"""Matches the name of a dataset split in a path, and captures its short form."""


class CaptionTable:
    """An open table of captions. A row that lists several videos is split into one row per video, and a row whose list
    is empty is dropped.

    Args:
        path: The table file.
        given: The user passed this table for its captions. If no column looks like captions, those with a caption-like
            heading are then used anyway.

    Attributes:
        headings: The headings of the table, except those of row numbers.
        rows: An iterator over the rows.
        files: The headings of the columns that may name a file or a sample, the most reliable first.
        captions: The headings of the columns to take captions from, the best first. Unless ``given`` is True, the list
            may be empty if ``passed_over`` is not.
        passed_over: The headings of other columns than the best one that may hold captions.

    Raises:
        UserError: If the table cannot be read, has no column of names or none that may hold captions, or has such a
            column twice.
    """

    def __init__(self, path: Path, *, given: bool) -> None:
        name_headings = NAME_HEADINGS if given else _FILE_HEADINGS

        # The headings serve only to find the header, which must have a `source` column, and `--table` is the option
        # that errors mention. With `by_heading`, no column is renamed, so `table.other_headings` lists all but row numbers.
        table = Table(
            path, {"source": name_headings, "caption": CAPTION_HEADINGS}, ["source"], "--table", by_heading=True
        )
        self.headings = table.other_headings
        rows = iter(table)
        first_rows = list(islice(rows, _NUM_INSPECTED_ROWS))
        self.rows: Iterator[Row] = chain(first_rows, rows)
        self.files = choose_name_headings(self.headings, name_headings)

        # `choose_headings` judges columns by their headings and their texts, and `rank_headings` by their headings
        # alone.
        self.captions, self.passed_over = choose_headings(self.headings, [row.cells for row in first_rows])
        if given and not self.captions:
            self.captions = rank_headings(self.headings)
        if not self.files or not (self.captions or (self.passed_over and not given)):
            raise NoHeader(
                f"{path} has no header with {'caption' if self.files else 'source'} (it has "
                f"{', '.join(self.headings)[:120]!r}); name its columns caption, and clip_id or source"
            )
        if duplicate_headings := [
            heading for heading in (*self.files, *self.captions) if self.headings.count(heading) > 1
        ]:
            raise UserError(f"{path} has several columns {duplicate_headings[0]!r}; make the headings unique")

        # If a column holds lists of videos, split each row into one row per video.
        for heading in (heading for heading in self.files if plain(heading).startswith("video")):
            if rows_with_counts := [(row, len(names)) for row in first_rows if (names := list_videos(row, heading))]:
                # A parallel column has lists with one item per video. Each new row gets its own item from it.
                parallel_headings = find_parallel_columns(rows_with_counts, [heading])
                nonempty_rows = (row for row in self.rows if list_videos(row, heading) != [])
                self.rows = (
                    video_row
                    for row in nonempty_rows
                    for video_row in split_videos(row, heading, parallel_headings, self.captions)
                )
                break

    def list_names(self, row: Row) -> Iterator[tuple[str, str]]:
        """Return an iterator over ``(heading, name)`` for the row's non-empty cells that name a file or a sample.

        Iterating raises :class:`faceloom.tables.tables.BadCell` if such a cell cannot be read.
        """
        return list_names(row, self.files)


def has_caption_column(path: Path, *, if_unreadable: bool) -> bool:
    """Return whether a table's header announces captions, or ``if_unreadable`` if it cannot be read."""
    columns = {"source": _FILE_HEADINGS, "caption": CAPTION_HEADINGS}
    try:
        # A header is recognised by either column.
        for required in columns:
            with suppress(NoHeader, NotOneTable):
                table = Table(path, columns, [required], "--table", by_heading=True)
                # A single JSON object that names no file describes the corpus itself.
                names_files = bool(choose_name_headings(table.other_headings, _FILE_HEADINGS))
                if not names_files and path.suffix.lower() == ".json" and len([*islice(table, 2)]) == 1:
                    return False
                return has_caption_heading(table.other_headings)
    except UserError, OSError:
        return if_unreadable
    return False


def has_caption_heading(headings: Sequence[str]) -> bool:
    """Return whether one of a table's headings denotes captions. A ``description`` beside a ``title`` does not."""
    has_title = "title" in map(plain, headings)
    return any(not (has_title and plain(heading) == "description") for heading in rank_headings(headings))


def choose_name_headings(headings: Sequence[str], name_headings: Sequence[str] = NAME_HEADINGS) -> list[str]:
    """Return those of a table's ``headings`` that may name a file or a sample, in the order of ``name_headings``."""
    return [heading for name in map(plain, name_headings) for heading in headings if plain(heading) == name]


def list_names(row: Row, headings: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield ``(heading, name)`` for each of these headings under which the row has a single name.

    Raises:
        BadCell: If a cell cannot be read as text.
    """
    for heading in headings:
        if isinstance(cell := row.cells.get(heading), dict):  # a Video feature of Hugging Face datasets
            cell = cell.get("path")

        # A temporary row gives the unwrapped cell the usual checks. `unguarded` removes the apostrophe that keeps a
        # spreadsheet from evaluating a text as a formula.
        if not isinstance(cell, list | bytes) and (text := Row(row.table, row.line, {heading: cell}).text(heading)):
            yield heading, unguarded(text)


def crosses_splits(table: str, name: str, video: str) -> bool:
    """Return whether a name in a table and a video belong to different dataset splits, judging by their folders.

    Each split, such as train or test, may have its own ``0.mp4``, so equal file names do not prove a match.

    Args:
        table: The path of the table.
        name: The video's name or path as the table gives it.
        video: The path of the video that the name might refer to.
    """
    paths = f"{table}/{name}", video
    table_splits, video_splits = (_SPLIT_NAME.findall(path.rpartition("/")[0].lower()) for path in paths)

    # The innermost split in the table's path and the name counts. Without a split on both sides, nothing conflicts.
    return bool(table_splits and video_splits) and table_splits[-1] not in video_splits


def normalise_source_path(text: str) -> str:
    """Spell a path as source keys do: in Unicode NFC, with forward slashes, and without quotes or a leading ``./``."""
    return unicodedata.normalize("NFC", text.strip('"').replace("\\", "/").removeprefix("./"))
