"""Reads the table in an Excel workbook, with its cells as text."""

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
    "If it is an archive of videos, give it in place of a folder, with a name that ends in .zip, .tar or .tgz"
)
MOST_UNPACKED_MIB = 256
_HEADER_ROWS = 20
_DAMAGED = (BadZipFile, zlib.error, OSError, EOFError, LookupError, ValueError, TypeError, SyntaxError)


def iter_workbook_rows(path: Path, known: Callable[[Sequence[str]], int]) -> Iterator[tuple[int, list[str]]]:
    """The header and the rows below it, with their numbers. Without a header, the first row stands in for it.

    ``known`` rates a possible header: 0 for none, 1 for a doubtful one, and more for better ones. Raises
    :class:`UserError` if the file is damaged or too large, or if several visible sheets have a header.
    """
    from openpyxl import load_workbook

    try:
        with path.open("rb") as file:
            unpacked = sum(member.file_size for member in ZipFile(file).infolist()) >> 20
            if unpacked > MOST_UNPACKED_MIB:
                raise UserError(
                    f"{path} unpacks to {unpacked} MiB, and a workbook may have {MOST_UNPACKED_MIB}; save the sheet as "
                    "'CSV UTF-8'"
                )
            with warnings.catch_warnings(action="ignore"):  # about styles and extensions
                values, formulas = (load_workbook(file, read_only=True, data_only=only) for only in (True, False))
            headers = {
                sheet.title: max(top, key=lambda row: known(row[1]))
                for sheet in values.worksheets
                if sheet.sheet_state == "visible"
                and (top := list(islice(_rows(sheet, formulas[sheet.title]), _HEADER_ROWS)))
            }
            rated = {title: known(cells) for title, (_, cells) in headers.items()}
            titles = [title for title in rated if rated[title] > 1] or [title for title in rated if rated[title]]
            if len(titles) > 1:
                told = " and ".join(map(repr, titles))
                raise UserError(f"{path} has tables in the sheets {told}; join them, or hide all but one")
            for title in titles or list(headers)[:1]:
                yield from (row for row in _rows(values[title], formulas[title]) if row[0] >= headers[title][0])
    except _DAMAGED:
        raise UserError(
            f"{path} is not a readable Excel workbook; save the sheet as .xlsx or 'CSV UTF-8'. {ARCHIVE_HINT}"
        ) from None


def _rows(values: Any, formulas: Any) -> Iterator[tuple[int, list[str]]]:
    for sheet in (values, formulas):
        sheet.reset_dimensions()  # some programs state too few rows
    for number, (row, written) in enumerate(zip(values.iter_rows(), formulas.iter_rows(), strict=True), 1):
        if any(cells := list(map(_text, row, written))):
            yield number, cells


def _text(cell: Any, written: Any) -> str:
    value = cell.value
    if value is None:
        # A formula that was never calculated must not pass for an empty cell. One that gave "" has the type "str".
        return str(written.value) if written.data_type == "f" and cell.data_type == "n" else ""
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
