"""Opens the table of ``measure --table``, which may also be a bare list of names."""

import json
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from faceloom.inputs._caption_tables import NAME_HEADINGS
from faceloom.inputs.delimited import is_text, read_lines
from faceloom.inputs.tables import NoHeader, Table
from faceloom.managing._matching import UserTableRow

BARE = "name"
"""Stands for the heading that a bare list lacks."""


def open_table(path: Path) -> Table | list[UserTableRow]:
    """A table with a column of names, or the entries of a bare list. Raises :class:`UserError`."""
    with suppress(OSError):  # the table says what is wrong
        if path.is_file() and (names := _read_array(path)):
            return [UserTableRow(line, {BARE: name.strip()}, ()) for line, name in enumerate(names, 1)]
    try:
        return Table(path, {"clip_id": NAME_HEADINGS}, ["clip_id"], "--table", by_heading=True)
    except NoHeader:
        entries = list(_read_list(path)) if path.is_file() else []
        if not entries or not all(is_text(name := each.names[BARE]) and "\0" not in name for each in entries):
            raise make_no_header_error(path) from None
        return entries


def make_no_header_error(path: Path) -> NoHeader:
    """The error for a table in which no names were found."""
    return NoHeader(
        f"{path} has no column clip_id or video, and none of its lines is the name of a video of this dataset; if it "
        "has several columns, name them in its first line: video,split"
    )


def _read_array(path: Path) -> list[str]:
    """The texts, if the file is a JSON array of such."""
    lines = read_lines(path, split_long=True)
    text = ""
    while len(text) < 2 and (line := next(lines, None)) is not None:
        text += line.strip()
    with suppress(ValueError, RecursionError):
        if text[:1] == "[" and text[1:].lstrip()[:1] == '"':
            names = json.loads(text + "".join(lines))
            return names if all(isinstance(name, str) for name in names) else []
    return []


def _read_list(path: Path) -> Iterator[UserTableRow]:
    for line, text in enumerate(read_lines(path), 1):
        # A spreadsheet adds separators for its empty columns.
        if (name := text.strip().strip(",;").strip()) and not name.startswith("# "):
            yield UserTableRow(line, {BARE: name}, ())
