"""Reads annotation files as they come, with byte-order marks, other encodings, ragged rows and list literals.

Nothing in them is evaluated.
"""

import ast
from collections.abc import Collection, Iterator
from pathlib import Path

from faceloom.curation.manifest.adapters.entries import LeftOut
from faceloom.errors import UserError
from faceloom.inputs.delimited import Delimited, is_text, read_lines
from faceloom.inputs.tables import plain
from faceloom.storage.location import AnyPath, location

NOT_UTF8 = "a row that is not UTF-8; save the file as UTF-8"
RAGGED = "a row with more or fewer cells than the header"
UNREADABLE = "a row that cannot be read as CSV"


def text_lines(path: AnyPath, name: str) -> Iterator[tuple[int, str] | LeftOut]:
    """The lines of a text file that are not blank, with their numbers from 1. A line that is not UTF-8 is left out.

    ``name`` is the file's name in a :class:`LeftOut`. Raises :class:`UserError` if the file cannot be read.
    """
    path = location(path)
    try:
        for number, line in enumerate(read_lines(path), 1):
            if not is_text(line):
                yield LeftOut(f"{name}:{number}", NOT_UTF8)
            elif line.strip():
                yield number, line.strip()
    except OSError as error:
        raise _cannot_read(path, error) from None


def csv_rows(path: AnyPath, name: str, needed: Collection[str]) -> Iterator[tuple[int, dict[str, str]] | LeftOut]:
    """The rows of a CSV file with a header, by column, with the number of the line on which each begins. Cells are stripped.

    The columns of ``needed`` have these names, however the file spells them. A row that cannot be told apart from its
    neighbours with certainty is left out. ``name`` is the file's name in a :class:`LeftOut`. Raises :class:`UserError` if the
    file cannot be read, or if its header lacks a column of ``needed``.
    """
    path = location(path)
    wanted = {plain(column): column for column in needed}
    try:
        table = Delimited(
            path,
            lambda headings: len(wanted) if wanted.keys() <= {plain(heading) for heading in headings} else 0,
            strict=False,
        )
        if not table.headings:
            found = {plain(heading) for heading in table.first.split(",")}
            missing = ", ".join(column for key, column in wanted.items() if key not in found) or ", ".join(needed)
            raise UserError(
                f"{path} has no column {missing} (its header: {table.first[:120]!a}); download the file again"
            )
        columns = [wanted.get(plain(heading), heading) for heading in table.headings]
        for line, cells in table.rows():
            if cells is None:
                yield LeftOut(f"{name}:{line}", UNREADABLE)
            elif not all(map(is_text, cells)):
                yield LeftOut(f"{name}:{line}", NOT_UTF8)
            elif len(cells) != len(columns):
                yield LeftOut(f"{name}:{line}", RAGGED)
            else:
                yield line, dict(zip(columns, cells, strict=True))
    except OSError as error:
        raise _cannot_read(path, error) from None


def list_literal(text: str) -> list[object]:
    """The list that a cell spells as a Python literal; no code is run. Raises ``ValueError`` if the cell is anything else."""
    try:
        value = ast.literal_eval(text)
    except (ValueError, SyntaxError, TypeError, MemoryError, RecursionError):
        raise ValueError("not a list literal") from None
    if not isinstance(value, list):
        raise ValueError("not a list literal")
    return value


def _cannot_read(path: Path, error: OSError) -> UserError:
    return UserError(f"cannot read {path}: {error.strerror}; fix its permissions or download it again")
