"""Reads the tables that users give: CSV with any separator, Excel, JSON and Parquet, with columns found by their names.

A command says which columns it knows, and which other names people give them. A cell is read as meant, or a :class:`BadCell`
names file, line and column. :mod:`faceloom.inputs.cell_values` reads numbers, times and paths.
"""

import re
import unicodedata
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from itertools import islice
from pathlib import Path
from typing import Any, TypeVar

from faceloom._text.cells import MISSING_VALUE_TEXTS, SPREADSHEET_ERROR
from faceloom._text.cells import plain as plain
from faceloom.errors import UserError
from faceloom.inputs._json_rows import VIDEO_LIST_HEADINGS, NumberedRows, open_json_rows
from faceloom.inputs._paired_lines import find_paired_file, pair_lines
from faceloom.inputs._workbooks import ARCHIVE_HINT, iter_workbook_rows
from faceloom.inputs.cell_values import is_missing
from faceloom.inputs.delimited import Delimited, is_text, read_lines
from faceloom.storage.location import AnyPath, is_remote, location
from faceloom.storage.storage_errors import scrubbed

T = TypeVar("T")

Columns = Mapping[str, Sequence[str]]
"""The columns that a command knows: name → other names for it. Letter case, spaces, ``_``, ``-`` and dots do not matter."""

MOST_MIB = 64
MOST_ROWS = 100_000
"""Largest size and number of rows of a table that is held in memory."""

_ALIKE = 0.85
"""From which similarity on a heading is taken for a misspelt one. 1 is equality. ``state`` and ``start`` have 0.8."""
_INDEX = re.compile(r"|unnamed\d+|level\d+|indexlevel\d+")
"""Headings of the row numbers that pandas saves, as :func:`plain` writes them."""
_INVISIBLE = "\u200b\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069\ufeff"
"""Characters that Windows and web pages copy together with a path."""
_JSON = re.compile(r'\s*(\{\s*("|$)|\[\s*(\{|$))')


class NoHeader(UserError):
    """A table in which a column that is needed was not found."""


class BadCell(UserError):
    """A cell that cannot be read as meant. ``where`` is its place and its text, ``reason`` says what is wrong with it."""

    def __init__(self, table: AnyPath, line: int, column: str, text: str, reason: str) -> None:
        table = location(table)
        text = scrubbed(text.encode(errors="surrogatepass").decode(errors="replace"))[:80]
        shown = "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)
        self.where = f"{table.name}:{line} {column}" + (f" '{shown}'" if text else "")
        self.reason = reason
        super().__init__(f"{table}, line {line}, column {column}" + (f": '{shown}' {reason}" if text else f" {reason}"))


@dataclass(frozen=True, slots=True)
class Row:
    """A row: its cells by the names of the command, and those of other columns by their headings.

    ``line`` is the line on which the row begins or, in a Parquet file or a JSON document, its number from 1.
    """

    table: "Table"
    line: int
    cells: Mapping[str, Any]

    def text(self, column: str) -> str:
        """The cell as one line of text; "" if it has no value, or if there is no such column."""
        cell = self.cells.get(column)
        if is_missing(cell):
            return ""
        if isinstance(cell, list | dict | bytes):
            raise self.bad(column, "is not a text")
        text = str(cell).strip().strip(_INVISIBLE).strip()
        if text in MISSING_VALUE_TEXTS:
            return ""
        if SPREADSHEET_ERROR.fullmatch(text):
            raise self.bad(column, "is an error of the spreadsheet; fix the formula")
        if not text.isprintable() and any(unicodedata.category(character) in ("Cc", "Cs") for character in text):
            raise self.bad(column, "holds a line break or another control character; remove it")
        return text

    def read(self, column: str, parse: Callable[[str], T]) -> T | None:
        """What ``parse`` makes of the cell; None if the cell has no value. Its ``ValueError`` says what is wrong."""
        text = self.text(column)
        try:
            return parse(text) if text else None
        except (ValueError, UserError) as error:
            raise self.bad(column, str(error)) from None

    def bad(self, column: str, reason: str) -> BadCell:
        """The error that ``column`` of this row cannot be read."""
        cell = self.cells.get(column)
        heading = self.table.taken.get(column, column)
        return BadCell(self.table.path, self.line, heading, "" if cell is None else str(cell), reason)


class Table:
    """An open table. Its rows can be iterated over once; those without any value are skipped.

    ``needed`` are the columns that it must have. ``option`` is what the table was given with, such as ``--batch``. With
    ``held``, a table is refused that is too large to be held in memory. With ``full``, every row must have all cells, because
    one that lacks some may have a comma too many in a path. Raises :class:`UserError` if the file cannot be read, if a column
    is missing or can be either of two, or if a heading seems misspelt. With ``by_heading``, ``columns`` only serve to find
    the header, and the caller decides what each column is.
    """

    def __init__(
        self,
        path: AnyPath,
        columns: Columns,
        needed: Collection[str],
        option: str,
        *,
        held: bool = False,
        full: bool = False,
        by_heading: bool = False,
    ) -> None:
        path = location(path)
        self.path = path
        self.comma_is_decimal = False
        """Whether cells are separated by semicolons, as spreadsheets do where the comma is the decimal sign."""
        self.taken: dict[str, str] = {}
        """Name of a column → its heading."""
        self.others: tuple[str, ...] = ()
        """The headings of all other columns but those of row numbers."""
        self._names = {name: {plain(name), *map(plain, also)} for name, also in columns.items()}
        self._needed = needed
        self._held = held
        self._full = full
        self._by_heading = by_heading
        self._objects: Callable[[], NumberedRows] | None = None
        try:
            if path.is_file():
                self._check_size()
            self._rows = self._open()
            if held:
                rows = list(islice(self._rows, MOST_ROWS + 1))
                if len(rows) > MOST_ROWS:
                    raise UserError(f"{path} has more than {MOST_ROWS} rows; split it into several tables")
                self._rows = iter(rows)
        except OSError as error:
            raise UserError(f"cannot read {path}: {error.strerror}; give another table with {option}") from None

    def __iter__(self) -> Iterator[Row]:
        return (Row(self, line, cells) for line, cells in self._rows)

    def rewind(self) -> None:
        """Go back to the first row of a file."""
        self._rows = self._open()

    def _check_size(self) -> None:
        mib = self.path.stat().st_size / 2**20
        if self._held and mib > MOST_MIB:
            raise UserError(
                f"{self.path} has {mib:.0f} MiB, and a table may have {MOST_MIB}; split it into several tables"
            )

    def _open(self) -> Iterator[tuple[int, dict[str, Any]]]:
        if self.path.is_file():  # a pipe can be read only once, and is taken for text
            with self.path.open("rb") as file:
                head = file.read(4)
            if head == b"PAR1":
                return self._parquet()
            if head == b"PK\3\4":
                return self._workbook()
            if head == b"\xd0\xcf\x11\xe0":
                raise UserError(f"{self.path} is an old or encrypted workbook; save it as .xlsx without a password")
            if _JSON.match(next(filter(str.strip, read_lines(self.path, split_long=True)), "")):
                return self._json()
        return self._text()

    def _text(self) -> Iterator[tuple[int, dict[str, Any]]]:
        table = Delimited(self.path, self._known)
        if not table.headings and self._by_heading and (partner := find_paired_file(self.path)):
            self._recognise(["video", "prompt"])
            return iter(pair_lines(self.path, partner))
        if not table.headings:
            self._refuse_header(table.first)
        names = self._recognise(table.headings)
        self.comma_is_decimal = table.separator == ";"
        return self._cells(table, names)

    def _cells(self, table: Delimited, names: list[str]) -> Iterator[tuple[int, dict[str, Any]]]:
        last = max(i for i, heading in enumerate(table.headings, 1) if heading)
        for line, cells in table.rows():
            if cells is None:
                raise UserError(
                    f"{self.path}, line {line}: a quote is not closed, or text follows a closing quote; in a value "
                    "with quotes around it, write each quote twice"
                )
            too_few = self._full and len(cells) < last and any(cells)
            if too_few or any(cells[last:]):
                raise UserError(
                    f"{self.path}, line {line}: the row has {len(cells)} cells, and the header has {last}; put quotes around "
                    f"values that contain {table.separator!r}"
                )
            for heading, cell in zip(table.headings, cells, strict=False):
                if not is_text(cell):
                    reason = "has bytes that are not UTF-8; save the file as UTF-8 (in Excel: 'CSV UTF-8')"
                    raise BadCell(self.path, line, heading, cell, reason)
            if any(cells):
                yield line, {name: cell for name, cell in zip(names, cells, strict=False) if name}

    def _workbook(self) -> Iterator[tuple[int, dict[str, Any]]]:
        rows = iter_workbook_rows(self.path, self._known)
        _, headings = next(rows, (0, list[str]()))
        if not self._known(headings):
            self._refuse_header(", ".join(headings))
        names = self._recognise(headings)
        last = max(i for i, heading in enumerate(headings, 1) if heading)

        def named(line: int, cells: list[str]) -> dict[str, Any]:
            if any(cells[last:]):
                raise UserError(f"{self.path}, line {line}: a cell has no heading; give its column one")
            return {name: cell for name, cell in zip(names, cells, strict=False) if name}

        return ((line, named(line, cells)) for line, cells in rows)

    def _json(self) -> Iterator[tuple[int, dict[str, Any]]]:
        objects = self._objects = self._objects or open_json_rows(self.path, self._known)
        headings = list(dict.fromkeys(heading for _, row in objects() for heading in row))
        if not self._by_heading and not self._known(headings):
            self._refuse_header(", ".join(headings))
        names = dict(zip(headings, self._recognise(headings), strict=True))
        return ((line, {names[heading]: cell for heading, cell in row.items()}) for line, row in objects())

    def _parquet(self) -> Iterator[tuple[int, dict[str, Any]]]:
        import pyarrow as pa
        import pyarrow.parquet as pq

        try:
            headings = pq.read_schema(self.path).names
        except pa.ArrowException as error:
            raise UserError(f"{self.path} is not a readable Parquet file: {error}; save it again") from None
        if not self._by_heading and not self._known(headings):
            self._refuse_header(", ".join(headings))
        names = self._recognise(headings)

        def rows() -> Iterator[tuple[int, dict[str, Any]]]:
            line = 0
            with pq.ParquetFile(self.path) as file:
                for batch in file.iter_batches(4096):
                    for cells in zip(*(column.to_pylist() for column in batch.columns), strict=True):
                        line += 1
                        yield line, {name: cell for name, cell in zip(names, cells, strict=True) if name}

        return rows()

    def _known(self, headings: Sequence[str]) -> int:
        """How many known columns ``headings`` have, in halves; 0 if one that is needed is missing."""
        given = {plain(heading) for heading in headings}
        found = {name for name, also in self._names.items() if given & also}
        if not found.issuperset(self._needed):
            return 0
        surer = given.difference(map(plain, VIDEO_LIST_HEADINGS))  # "Videos" may be a title, or a line of a summary
        return len(found) + sum(not also.isdisjoint(surer) for also in self._names.values())

    def _recognise(self, headings: Sequence[str]) -> list[str]:
        """The name for the cells of each column: the command's, or the heading; "" for row numbers."""
        given = [plain(heading) for heading in headings]
        names = list(headings)
        known = {} if self._by_heading else self._names
        for name, also in known.items():
            found = [i for i, heading in enumerate(given) if heading == plain(name)]
            found = found or [i for i, heading in enumerate(given) if heading in also]
            if len(found) > 1:
                told = " and ".join(f"{headings[i]!r}" for i in found)
                raise UserError(f"{self.path}: the columns {told} could both be {name}; rename all but one of them")
            for i in found:
                names[i] = name
                self.taken[name] = headings[i]
        unknown = [i for i, name in enumerate(names) if self.taken.get(name) != headings[i]]
        for i in unknown:
            if _INDEX.fullmatch(given[i]):
                names[i] = ""
        self.others = tuple(headings[i] for i in unknown if names[i])
        absent = {name: sorted(also) for name, also in known.items() if name not in self.taken}
        for heading in self.others:
            if meant := looks_like(heading, absent):
                raise UserError(
                    f"{self.path}: the column {heading!r} is not known, but looks like {meant!r}; rename it to that, or to "
                    "another name if it is something else"
                )
        return names

    def _refuse_header(self, found: str) -> None:
        if not is_text(found) or "\0" in found:
            raise UserError(f"{self.path} is not a text in UTF-8; save the table as 'CSV UTF-8'. {ARCHIVE_HINT}")
        needed = ", ".join(self._needed)
        optional = ", ".join([name for name in self._names if name not in self._needed][:4])
        raise NoHeader(
            f"{self.path} has no header with {needed} (it begins with {found[:120]!r}); name the columns in its first line: "
            f"{needed}{optional and f', and if you want {optional}'}"
        )


def _download_if_remote(table: Path) -> Path:
    """A local ``table``, or a copy of a remote one under the same name, which lasts as long as the command."""
    if not is_remote(table):
        return table
    from faceloom.storage.transfers import current, download

    folder = current().scratch.file()
    folder.mkdir()
    for file in filter(None, (table, find_paired_file(table))):
        download(file, folder / file.name)
    return folder / table.name


def looks_like(heading: str, columns: Columns) -> str | None:
    """The column of which ``heading`` seems to be a misspelt name."""
    names = {plain(each): name for name, also in columns.items() for each in (name, *also)}
    letters = plain(heading)
    alike = [each for each in names if sorted(each) == sorted(letters)] or get_close_matches(letters, names, 1, _ALIKE)
    return names[alike[0]] if alike else None
