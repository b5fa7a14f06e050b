"""Read the file of ``faceloom measure --table`` into entries, the rows that are matched to a dataset.

Besides a table with a header, the file may have one of the forms in which corpora publish their splits:

- A *bare list* has no values. It is a text file with one name per line, or a JSON array of strings.
- A *labelled list* has a name and a label on each line, with a space or a tab between them.
- A JSON object may map the name of each split to an array of names.
"""

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from faceloom.errors import UserError
from faceloom.features.joins.context import ContextColumns
from faceloom.ingest.joins.entries import UserTableRow
from faceloom.ingest.names import strip_name
from faceloom.storage.file_kinds import VIDEO_SUFFIXES
from faceloom.tables.caption_tables import NAME_HEADINGS, choose_name_headings, list_names
from faceloom.tables.delimited import is_text, read_lines
from faceloom.tables.tables import NoHeader, Table
from faceloom.text.encoding import NotUnicode

BARE = "name"
"""The heading that stands in for the one that a list lacks."""
NEEDLESS_IN_MIX = "in a mix, a dataset without any of the listed videos needs the table only if an error asks for it"
_FILE_AND_LABEL_PATTERN = re.compile(
    rf"(.+?(?:{'|'.join(map(re.escape, sorted(VIDEO_SUFFIXES)))}))\s+(.+)", re.IGNORECASE
)
"""Matches a video's file name that is followed by more text."""


class ParsedTable(NamedTuple):
    """The content of a user's table.

    Attributes:
        table: The table, or None for a bare list.
        entries: Its rows. The ``value`` of each is the tuple of its cells, in the order of ``table.other_headings``.
        columns: The columns that say which footage a row means, besides its name: a dataset, folder, person or time
            span. It is None unless the file has a header.
        has_labels: Whether the file is a labelled list.
    """

    table: Table | None
    entries: list[UserTableRow]
    columns: ContextColumns | None = None
    has_labels: bool = False


class _TableWithoutHeader(Table):
    """Supplies the headings for the values of a file that has none, and whose rows have been read already."""

    def __init__(self, path: Path, headings: Sequence[str]) -> None:
        super().__init__(path, {}, (), "--table", by_heading=True)
        self.other_headings = tuple(headings)

    def open(self) -> Iterator[tuple[int, dict[str, Any]]]:
        return iter(())


def read_entries(path: Path, name: str) -> ParsedTable:
    """Read a user's table or list.

    Args:
        name: The name under which the table is stored, from which the columns of a labelled list get theirs.

    Raises:
        UserError: If the file cannot be read, or has no column of names, no rows, or a row without a name.
    """
    with suppress(OSError):  # Opening it as a table reports the error.
        if path.is_file() and (names := _read_json_names(path)):
            return ParsedTable(
                None, [UserTableRow(line, {BARE: strip_name(text)}, ()) for line, text in enumerate(names, 1)]
            )
    try:
        table = Table(path, {"clip_id": NAME_HEADINGS}, ["clip_id"], "--table", by_heading=True)
    except NoHeader:
        return _read_list(path, name)
    if not (headings := choose_name_headings(table.other_headings)):
        return _read_splits(table)

    columns = ContextColumns(table.other_headings, table)
    entries = []
    for row in columns.rows:
        if not (row_names := dict(list_names(row, headings))):
            raise row.bad(headings[0], "is empty or a list; enter one id or one video's name, or remove the row")
        entries.append(
            UserTableRow(row.line, row_names, tuple(map(row.cells.get, table.other_headings)), columns.read(row))
        )
    if not entries:
        raise UserError(f"{path} has no rows")
    return ParsedTable(table, entries, columns)


def split_off_labels(path: Path, name: str, lines: Sequence[UserTableRow]) -> ParsedTable:
    """Read the lines of a bare list as a labelled list.

    With ``NAME`` for the table's name, the column ``NAME`` is true for each listed video, as with a bare list, and
    ``NAME_label`` has the label. If the label were stored in ``NAME``, a condition such as ``NOT NAME``, which is meant
    to exclude the listed videos, would let those with the label 0 through.
    """
    entries = []
    for entry in lines:
        text = entry.names[BARE]
        if match := _FILE_AND_LABEL_PATTERN.fullmatch(text):
            video, *label = match.groups()
        else:
            video, *label = [text] if _is_video_file(text) else text.rsplit(maxsplit=1)
        entries.append(UserTableRow(entry.line, {BARE: video}, ("true", "".join(label))))
    return ParsedTable(_TableWithoutHeader(path, (name, f"{name}_label")), entries, has_labels=True)


def _read_list(path: Path, name: str) -> ParsedTable:
    """Read a text file without a header. It is a labelled list if a label follows the file name of any video."""
    entries = list(_iter_list_entries(path)) if path.is_file() else []
    texts = [entry.names[BARE] for entry in entries]
    if line := next((entry.line for entry in entries if not is_text(entry.names[BARE])), 0):
        raise UserError(f"{path}, line {line}: {NotUnicode(line)}") from None
    if not texts or any("\0" in text for text in texts):
        raise make_no_header_error(path) from None
    if any(
        _FILE_AND_LABEL_PATTERN.fullmatch(text) and not _is_video_file(text)
        for text in texts
        if " " in text or "\t" in text
    ):
        return split_off_labels(path, name, entries)
    return ParsedTable(None, entries)


def _read_splits(table: Table) -> ParsedTable:
    """Read a JSON object such as ``{"train": [...], "test": [...]}``, which is one row of lists, as a column ``split``.

    Keys without a list, such as a version, are ignored. Messages count the names instead of lines.
    """
    rows = [row.cells for row in islice(table, 2)]
    lists = {split: cell for split, cell in rows[0].items() if isinstance(cell, list)} if len(rows) == 1 else {}
    pairs = [(video, split) for split, videos in lists.items() for video in videos]
    if not pairs or not all(type(video) in (str, int) for video, _ in pairs):
        raise make_no_header_error(table.path)
    entries = [
        UserTableRow(line, {BARE: strip_name(str(video))}, (split,)) for line, (video, split) in enumerate(pairs, 1)
    ]
    return ParsedTable(_TableWithoutHeader(table.path, ["split"]), entries)


def _is_video_file(text: str) -> bool:
    """Return whether a text ends with the extension of a video."""
    return f".{text.rpartition('.')[2].lower()}" in VIDEO_SUFFIXES


def make_no_header_error(path: Path) -> NoHeader:
    """Create the error for a file in which no names of samples or videos were found."""
    return NoHeader(
        f"{path} has no clip_id or video column, and none of its lines is the name of a video in this dataset; "
        f"{NEEDLESS_IN_MIX}; if the file has several columns, add a header line such as: video,split"
    )


def _read_json_names(path: Path) -> list[str]:
    """Return the strings in a file that is a JSON array of strings, or an empty list for any other file.

    The whole file is read only if it starts like such an array.
    """
    lines = read_lines(path, split_long=True)
    text = ""
    while len(text) < 2 and (line := next(lines, None)) is not None:
        text += line.strip()
    with suppress(ValueError, RecursionError):
        if text[:1] == "[" and text[1:].lstrip()[:1] == '"':
            names = json.loads(text + "".join(lines))
            return names if all(isinstance(name, str) for name in names) else []
    return []


def _iter_list_entries(path: Path) -> Iterator[UserTableRow]:
    """Yield an entry for each name in a text file, skipping empty lines and comments (``#`` and a space)."""
    for line, text in enumerate(read_lines(path), 1):
        # Strip the separators that a spreadsheet adds for its empty columns.
        if (name := strip_name(strip_name(text).strip(",;"))) and not name.startswith("# "):
            yield UserTableRow(line, {BARE: name}, ())
