"""Read datasets' annotation files, coping with byte-order marks, other encodings, ragged rows and list literals.

A row that cannot be used is yielded as a :class:`LeftOut`, so that it is reported. Nothing in these files is executed.
"""

import ast
from collections.abc import Collection, Iterator
from pathlib import Path

from faceloom.curation.manifest.entries import LeftOut
from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location
from faceloom.tables.delimited import Delimited, is_text, read_lines
from faceloom.text.cells import plain

NOT_UTF8 = "a row that is not UTF-8; save the file as UTF-8"
RAGGED = "a row with more or fewer cells than the header"
UNREADABLE = "a row that cannot be read as CSV"


def text_lines(path: AnyPath, name: str) -> Iterator[tuple[int, str] | LeftOut]:
    """Yield ``(line number, stripped text)`` for each non-blank line of a text file, counting from 1.

    A line that is not valid UTF-8 yields a :class:`LeftOut` instead.

    Args:
        path: The file to read.
        name: What a :class:`LeftOut` calls the file.

    Raises:
        UserError: If the file cannot be read.
    """
    path = location(path)
    try:
        for line_number, line in enumerate(read_lines(path), 1):
            if not is_text(line):
                yield LeftOut(f"{name}:{line_number}", NOT_UTF8)
            elif line.strip():
                yield line_number, line.strip()
    except OSError as error:
        raise _make_read_error(path, error) from None


def csv_rows(path: AnyPath, name: str, needed: Collection[str]) -> Iterator[tuple[int, dict[str, str]] | LeftOut]:
    """Yield ``(line number, stripped cells by column)`` for each row of a CSV file with a header.

    The number is that of the line on which the row begins. A row yields a :class:`LeftOut` instead if it cannot be
    separated from its neighbours with certainty, is not valid UTF-8, or has the wrong number of cells.

    Args:
        path: The file to read.
        name: What a :class:`LeftOut` calls the file.
        needed: The required columns. The rows use these names, whatever case and punctuation the file has.

    Raises:
        UserError: If the file cannot be read, or if its header lacks a required column.
    """
    path = location(path)
    required_by_plain_name = {plain(column): column for column in needed}
    try:
        # The reader takes the best-scoring of the first lines as the header. A line that lacks a required column scores
        # 0, and cannot be the header. ``strict=False`` tolerates quotes that break the CSV rules.
        table = Delimited(
            path,
            lambda headings: (
                len(required_by_plain_name)
                if required_by_plain_name.keys() <= {plain(heading) for heading in headings}
                else 0
            ),
            strict=False,
        )

        # No line qualified, so compare the first non-blank line with the required columns to name the missing ones.
        if not table.headings:
            header_names = {plain(heading) for heading in table.first.split(",")}
            missing_text = ", ".join(
                column for key, column in required_by_plain_name.items() if key not in header_names
            ) or ", ".join(needed)
            raise UserError(
                f"{path} has no column {missing_text} (its header: {table.first[:120]!a}); download the file again"
            )

        columns = [required_by_plain_name.get(plain(heading), heading) for heading in table.headings]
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
        raise _make_read_error(path, error) from None


def list_literal(text: str) -> list[object]:
    """Parse a cell as a Python list literal, without running any code. Raise ``ValueError`` if it is anything else."""
    try:
        value = ast.literal_eval(text)
    except ValueError, SyntaxError, TypeError, MemoryError, RecursionError:
        raise ValueError("not a list literal") from None
    if not isinstance(value, list):
        raise ValueError("not a list literal")
    return value


def _make_read_error(path: Path, error: OSError) -> UserError:
    """Create the error for an annotation file that cannot be read."""
    return UserError(f"cannot read {path}: {error.strerror}; fix its permissions or download it again")
