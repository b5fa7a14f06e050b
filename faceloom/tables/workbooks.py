"""Read the table in an Excel workbook, converting its cells to text."""

import re
import warnings
import zlib
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime, time, timedelta
from itertools import islice
from pathlib import Path
from typing import Any
from zipfile import BadZipFile, ZipFile

from faceloom.errors import UserError

ARCHIVE_HINT = (
    "If it is an archive of videos, pass it in place of a folder, with a name that ends in .zip, .tar or .tgz"
)
"""Advice for error messages about a file that was read as a table, but may be an archive."""
MAX_UNPACKED_MIB = 256
"""The maximum uncompressed size of a workbook."""
_HEADER_ROWS = 20
"""The header is searched for among this many non-empty rows at the top of each sheet."""
_DAMAGED_FILE_ERRORS = (BadZipFile, zlib.error, OSError, EOFError, LookupError, ValueError, TypeError, SyntaxError)


def iter_workbook_rows(path: Path, score_headings: Callable[[Sequence[str]], int]) -> Iterator[tuple[int, list[str]]]:
    """Yield ``(row number, cells)`` for the header of a workbook's table and for the non-empty rows below it.

    If no visible sheet has a header, the first non-empty row of the first one with content stands in for it.

    Args:
        path: The workbook.
        score_headings: Rates a possible header: 0 for none, 1 for a doubtful one, and more for better ones.

    Raises:
        UserError: If the file is damaged or too large, or if it is unclear which of several visible sheets holds the
            table.
    """
    from openpyxl import load_workbook

    try:
        with path.open("rb") as file:
            unpacked_mib = sum(member.file_size for member in ZipFile(file).infolist()) >> 20
            if unpacked_mib > MAX_UNPACKED_MIB:
                raise UserError(
                    f"{path} unpacks to {unpacked_mib} MiB, but the limit for a workbook is {MAX_UNPACKED_MIB} MiB; "
                    "save the sheet as 'CSV UTF-8'"
                )
            with warnings.catch_warnings(action="ignore"):  # openpyxl warns about styles and extensions
                value_book, formula_book = (
                    load_workbook(file, read_only=True, data_only=data_only) for data_only in (True, False)
                )

            # For each visible sheet, find the best candidate for a header, as its row number and its cells.
            headers = {
                sheet.title: max(top_rows, key=lambda row: score_headings(row[1]))
                for sheet in value_book.worksheets
                if sheet.sheet_state == "visible"
                and (top_rows := list(islice(_iter_sheet_rows(sheet, formula_book[sheet.title]), _HEADER_ROWS)))
            }
            header_scores = {title: score_headings(cells) for title, (_, cells) in headers.items()}

            # Sheets with a doubtful header count only if no sheet has a better one.
            titles = [title for title in header_scores if header_scores[title] > 1] or [
                title for title in header_scores if header_scores[title]
            ]
            if len(titles) > 1:
                title_list = " and ".join(map(repr, titles))
                raise UserError(f"{path} has tables in the sheets {title_list}; merge them, or hide all but one")
            for title in titles or list(headers)[:1]:
                yield from (
                    row
                    for row in _iter_sheet_rows(value_book[title], formula_book[title])
                    if row[0] >= headers[title][0]
                )
    except _DAMAGED_FILE_ERRORS:
        raise UserError(
            f"{path} is not a readable Excel workbook; save the sheet as .xlsx or 'CSV UTF-8'. {ARCHIVE_HINT}"
        ) from None


def _iter_sheet_rows(value_sheet: Any, formula_sheet: Any) -> Iterator[tuple[int, list[str]]]:
    """Yield ``(row number, cells as text)`` for each non-empty row, given one sheet loaded with values and with formulas."""
    for sheet in (value_sheet, formula_sheet):
        sheet.reset_dimensions()  # some programs state too few rows
    for row_number, (row, formula_row) in enumerate(
        zip(value_sheet.iter_rows(), formula_sheet.iter_rows(), strict=True), 1
    ):
        if any(cells := list(map(_format_cell, row, formula_row, strict=False))):
            yield row_number, cells


def _format_cell(cell: Any, formula_cell: Any) -> str:
    """Return a cell's value as text. ``formula_cell`` is the same cell in the workbook that was loaded with formulas."""
    value = cell.value
    if value is None:
        # A formula that was never calculated must not be mistaken for an empty cell, so return its source. A formula
        # whose result is "" has the type "str" instead of "n".
        return str(formula_cell.value) if formula_cell.data_type == "f" and cell.data_type == "n" else ""
    if isinstance(value, datetime):
        return str(value).removesuffix(" 00:00:00")
    if isinstance(value, time):
        value = datetime.combine(datetime.min, value) - datetime.min
    if isinstance(value, timedelta):
        minutes, seconds = divmod(value.total_seconds(), 60)
        clock = f"{minutes // 60:.0f}:{minutes % 60:02.0f}"
        # Excel stores a typed 1:30 as an hour and a half, but shows it as it was typed.
        if not seconds and re.fullmatch(r"\[?h+\]?\\?:mm(;@)?", cell.number_format.lower()):
            return clock
        return f"{clock}:{seconds:06.3f}".removesuffix(".000")
    return str(value).strip()
