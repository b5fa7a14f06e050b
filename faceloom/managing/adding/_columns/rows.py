"""Open the file of ``faceloom measure --table``, which is a table or a *bare list* of names of clips or videos.

A bare list has no header and no values. It is a text file with one name per line, or a JSON array of strings.
"""

import json
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from faceloom.inputs._caption_tables import NAME_HEADINGS
from faceloom.inputs.delimited import is_text, read_lines
from faceloom.inputs.tables import NoHeader, Table
from faceloom.managing._matching import UserTableRow

BARE = "name"
"""The heading that stands in for the one that a bare list lacks."""


def open_table(path: Path) -> Table | list[UserTableRow]:
    """Open ``path`` as a table with a column of names, or else return the entries of a bare list.

    Raise :class:`UserError` if it is neither, or cannot be read.
    """
    with suppress(OSError):  # Opening it as a table reports the error.
        if path.is_file() and (names := _read_json_names(path)):
            return [UserTableRow(line, {BARE: name.strip()}, ()) for line, name in enumerate(names, 1)]
    try:
        return Table(path, {"clip_id": NAME_HEADINGS}, ["clip_id"], "--table", by_heading=True)
    except NoHeader:
        entries = list(_iter_list_entries(path)) if path.is_file() else []
        if not entries or not all(is_text(name := entry.names[BARE]) and "\0" not in name for entry in entries):
            raise make_no_header_error(path) from None
        return entries


def make_no_header_error(path: Path) -> NoHeader:
    """Create the error for a file in which no names of clips or videos were found."""
    return NoHeader(
        f"{path} has no column clip_id or video, and none of its lines is the name of a video of this dataset; if it "
        "has several columns, name them in its first line: video,split"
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
        if (name := text.strip().strip(",;").strip()) and not name.startswith("# "):
            yield UserTableRow(line, {BARE: name}, ())
