"""Reads a table that gives captions to files or clips."""

import re
import unicodedata
from collections.abc import Iterator, Sequence
from itertools import chain, islice
from pathlib import Path

from faceloom._text.captions import CAPTION_HEADINGS, choose_headings, rank_headings
from faceloom.errors import UserError
from faceloom.inputs._json_rows import VIDEO_LIST_HEADINGS
from faceloom.inputs._row_parts import find_parallel_columns, list_videos, split_videos
from faceloom.inputs.cell_values import unguarded
from faceloom.inputs.tables import NoHeader, Row, Table, plain

_OF_FILES = (
    *("source_key", "file_name", "video_file_name", "video", "video_path", "video_file", "video_name", "path"),
    *("file_path", "file", *VIDEO_LIST_HEADINGS, "target_video", "media_path", "clip_path", "clip_name", "source"),
    *("image_path", "image", "clip_id", "clip", "video_id", "vid", "key", "id", "name"),
)
"""The surest first."""
NAME_HEADINGS = (*_OF_FILES, "of_clip")
"""For a table that is given for a dataset."""
_JUDGED_ROWS = 100
_SPLIT = re.compile(r"(?<![a-z])(train|test|val|dev)(?:ing|id|idation)?(?![a-z])")


class CaptionTable:
    """An open table, with the headings of ``files`` and of ``captions``, the best first, and those ``passed_over``.

    In a table that was ``given`` for its captions, none is doubted. Raises :class:`UserError`.
    """

    def __init__(self, path: Path, *, given: bool, by_form: bool = True) -> None:
        known = NAME_HEADINGS if given else _OF_FILES
        table = Table(path, {"source": known, "caption": CAPTION_HEADINGS}, ["source"], "--table", by_heading=True)
        self.headings = table.others
        rows = iter(table)
        first = list(islice(rows, _JUDGED_ROWS))
        self.rows: Iterator[Row] = chain(first, rows)
        self.files = choose_name_headings(self.headings, known)
        self.captions, self.passed_over = choose_headings(self.headings, [row.cells for row in first], by_form=by_form)
        if given and not self.captions:
            self.captions = rank_headings(self.headings)
        if not self.files or not (self.captions or (self.passed_over and not given)):
            raise NoHeader(
                f"{path} has no header with {'caption' if self.files else 'source'} (it has "
                f"{', '.join(self.headings)[:120]!r}); name its columns caption, and clip_id or source"
            )
        if twice := [each for each in (*self.files, *self.captions) if self.headings.count(each) > 1]:
            raise UserError(f"{path} has several columns {twice[0]!r}; give each its own heading")
        for heading in (each for each in self.files if plain(each).startswith("video")):
            if counted := [(row, len(names)) for row in first if (names := list_videos(row, heading))]:
                parallel = find_parallel_columns(counted, [heading])
                listing = (row for row in self.rows if list_videos(row, heading) != [])
                self.rows = (own for row in listing for own in split_videos(row, heading, parallel, self.captions))
                break

    def list_names(self, row: Row) -> Iterator[tuple[str, str]]:
        """Each heading of ``files`` that has a value in the row, with that. Raises :class:`BadCell`."""
        return list_names(row, self.files)


def choose_name_headings(headings: Sequence[str], known: Sequence[str] = NAME_HEADINGS) -> list[str]:
    """The ``headings`` that may name a file or a clip, the surest first."""
    return [each for name in map(plain, known) for each in headings if plain(each) == name]


def list_names(row: Row, headings: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Each of ``headings`` that has a value in the row, with that. Raises :class:`BadCell`."""
    for heading in headings:
        if isinstance(cell := row.cells.get(heading), dict):  # Hugging Face's Video
            cell = cell.get("path")
        if not isinstance(cell, list | bytes) and (text := Row(row.table, row.line, {heading: cell}).text(heading)):
            yield heading, unguarded(text)


def crosses_splits(table: str, name: str, video: str) -> bool:
    """Whether ``name`` in ``table`` is of another split than ``video``, by their paths. Each may have a ``0.mp4``."""
    places = f"{table}/{name}", video
    written, found = (_SPLIT.findall(each.rpartition("/")[0].lower()) for each in places)
    return bool(written and found) and written[-1] not in found


def normalise_source_path(text: str) -> str:
    """A path as source keys spell it."""
    return unicodedata.normalize("NFC", text.strip('"').replace("\\", "/").removeprefix("./"))
