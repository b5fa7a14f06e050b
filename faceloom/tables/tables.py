"""Read the tables that users pass to commands: CSV with any common separator, Excel, JSON and Parquet.

A command declares the columns that it knows, each with a *name* and the aliases that people use for it. These are
matched against the table's headings. A cell that cannot be read as intended raises a :class:`BadCell`, which names the
file, line and column. :mod:`faceloom.tables.cell_values` parses numbers, times and paths.

Names and aliases are compared in the same way as headings. A *partner file* is the ``prompts.txt`` beside a
``videos.txt``, or the reverse: line n of one belongs to line n of the other.
"""

import re
import unicodedata
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from itertools import islice
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location
from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.urls import is_remote
from faceloom.tables.broken_rows import RowBreakChecker
from faceloom.tables.cell_values import is_missing
from faceloom.tables.delimited import Delimited, is_text, read_lines
from faceloom.tables.json_rows import VIDEO_LIST_HEADINGS, NumberedRows, open_json_rows
from faceloom.tables.paired_lines import find_paired_file, pair_lines
from faceloom.tables.workbooks import ARCHIVE_HINT, iter_workbook_rows
from faceloom.text.cells import MISSING_VALUE_TEXTS, SPREADSHEET_ERROR, plain

Columns = Mapping[str, Sequence[str]]
"""Maps the name of each column that a command knows to its aliases. Letter case, spaces and punctuation are ignored."""

MAX_MIB = 64
"""The maximum file size of a table that is held in memory."""
MAX_ROWS = 100_000
"""The maximum number of rows of a table that is held in memory."""

_MIN_TYPO_SIMILARITY = 0.85
"""The similarity from which a heading is taken for a misspelt name. Equal texts have 1, and ``state`` and ``start``
have 0.8.
"""
_INDEX_HEADING = re.compile(r"|unnamed\d+|level\d+|indexlevel\d+")
"""Matches the headings of the row numbers that pandas saves, after :func:`plain` has normalised them."""
_INVISIBLE_CHARACTERS = "\u200b\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069\ufeff"
"""Characters that Windows and web pages add when a path is copied."""
_JSON_START = re.compile(r'\s*(\{\s*("|$)|\[\s*(\{|$))')
"""Matches a first line that opens a JSON object or an array of objects."""


class NoHeader(UserError):
    """A required column was not found in a table."""


class BadCell(UserError):
    """A cell cannot be read as intended.

    Attributes:
        where: A short description of the cell: the file name, line, column and text.
        reason: What is wrong with it.
    """

    def __init__(self, table: AnyPath, line: int, column: str, text: str, reason: str) -> None:
        table = location(table)
        text = scrubbed(text.encode(errors="surrogatepass").decode(errors="replace"))[:80]
        printable_text = "".join(
            character if character.isprintable() else character.encode("unicode_escape").decode() for character in text
        )
        self.where = f"{table.name}:{line} {column}" + (f" '{printable_text}'" if text else "")
        self.reason = reason
        super().__init__(
            f"{table}, line {line}, column {column}" + (f": '{printable_text}' {reason}" if text else f" {reason}")
        )


@dataclass(frozen=True, slots=True)
class Row:
    """One row of a :class:`Table`.

    Attributes:
        line: The line on which the row begins or, in a Parquet file or a JSON document, its position from 1.
        cells: The values, keyed by the command's name for a known column, and by the heading for any other. If the
            table was opened with ``by_heading``, all are keyed by their headings.
    """

    table: "Table"
    line: int
    cells: Mapping[str, Any]

    def text(self, column: str) -> str:
        """Return a cell as one stripped line of text, or "" if it has no value or there is no such column.

        Raises:
            BadCell: If the cell holds a list, an object, bytes, a spreadsheet error or a control character.
        """
        cell = self.cells.get(column)
        if is_missing(cell):
            return ""
        if isinstance(cell, list | dict | bytes):
            raise self.bad(column, "is not text")
        text = str(cell).strip().strip(_INVISIBLE_CHARACTERS).strip()
        if text in MISSING_VALUE_TEXTS:
            return ""
        if SPREADSHEET_ERROR.fullmatch(text):
            raise self.bad(column, "is a spreadsheet error; fix the formula")
        if not text.isprintable() and any(unicodedata.category(character) in ("Cc", "Cs") for character in text):
            raise self.bad(column, "contains a line break or another control character; remove it")
        return text

    def read[T](self, column: str, parse: Callable[[str], T]) -> T | None:
        """Return the result of ``parse`` for a cell's text, or None if the cell has no value.

        Raises:
            BadCell: If the cell is not text, or if parsing raises a ``ValueError`` or a :class:`UserError`, whose
                message becomes the reason.
        """
        text = self.text(column)
        try:
            return parse(text) if text else None
        except (ValueError, UserError) as error:
            raise self.bad(column, str(error)) from None

    def bad(self, column: str, reason: str) -> BadCell:
        """Create the error which says that this row's cell in ``column`` cannot be read, and why."""
        cell = self.cells.get(column)
        heading = self.table.heading_by_column.get(column, column)
        return BadCell(self.table.path, self.line, heading, "" if cell is None else str(cell), reason)


class Table:
    """An open table, whose format is detected from its content.

    Its rows can be iterated over once. In text files and workbooks, rows without any value are skipped.

    Args:
        path: The file.
        columns: The columns that the command knows, with their aliases.
        needed: The names of the required columns.
        option: The option with which the table was passed, such as ``--batch``, for error messages.
        in_memory: Load all rows into memory at once, and reject a table that is too large for that.
        require_all_cells: In delimited text, require every row to have all cells. If rows could omit cells, an extra
            comma in a path might go unnoticed.
        by_heading: Use the known columns only to find the header. Cells stay keyed by their headings, and the caller
            decides what each column means. A JSON or Parquet table is then not checked for the required columns.

    Raises:
        UserError: If the file cannot be read, a required column is missing, two headings could be the same column, or a
            heading seems misspelt.
    """

    def __init__(
        self,
        path: AnyPath,
        columns: Columns,
        needed: Collection[str],
        option: str,
        *,
        in_memory: bool = False,
        require_all_cells: bool = False,
        by_heading: bool = False,
    ) -> None:
        path = location(path)
        self.path = path
        self.comma_is_decimal = False
        """Whether cells are separated by semicolons, as spreadsheets do in locales with a decimal comma."""
        self.heading_by_column: dict[str, str] = {}
        """Maps the name of each known column that was found to its heading in the table."""
        self.other_headings: tuple[str, ...] = ()
        """The headings of all other columns, except those that hold row numbers."""
        self._names = {name: {plain(name), *map(plain, aliases)} for name, aliases in columns.items()}
        self._needed = needed
        self._held = in_memory
        self._full = require_all_cells
        self._by_heading = by_heading
        self._json_rows: Callable[[], NumberedRows] | None = None
        """For a JSON table, the function that iterates over its rows. It is kept so that a document is loaded only once."""
        try:
            if path.is_file():
                self._check_size()
            self._rows = self.open()
            if in_memory:
                rows = list(islice(self._rows, MAX_ROWS + 1))
                if len(rows) > MAX_ROWS:
                    raise UserError(f"{path} has more than {MAX_ROWS} rows; split it into several tables")
                self._rows = iter(rows)
        except OSError as error:
            raise UserError(f"cannot read {path}: {error.strerror}; pass another table with {option}") from None

    def __iter__(self) -> Iterator[Row]:
        return (Row(self, line, cells) for line, cells in self._rows)

    def rewind(self) -> None:
        """Restart the iteration at the first row. This does not work for a pipe."""
        self._rows = self.open()

    def _check_size(self) -> None:
        """Raise :class:`UserError` if the table is to be held in memory, and its file is too large for that."""
        mib = self.path.stat().st_size / 2**20
        if self._held and mib > MAX_MIB:
            raise UserError(
                f"{self.path} has {mib:.0f} MiB, but the limit for a table is {MAX_MIB} MiB; split it into several "
                "tables"
            )

    def open(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Detect the file's format, read its header, and return an iterator over ``(line, cells)`` for its rows."""
        if self.path.is_file():  # A pipe can be read only once, so it is assumed to hold delimited text.
            with self.path.open("rb") as file:
                head = file.read(4)

            # These are the magic numbers of Parquet, of ZIP (and so of .xlsx), and of Microsoft's older compound files.
            if head == b"PAR1":
                return self._open_parquet()
            if head == b"PK\3\4":
                return self._open_workbook()
            if head == b"\xd0\xcf\x11\xe0":
                raise UserError(f"{self.path} is an old or encrypted workbook; save it as .xlsx without a password")
            if _JSON_START.match(next(filter(str.strip, read_lines(self.path, split_long=True)), "")):
                return self._open_json()
        return self._text()

    def _text(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Open the file as delimited text, and return its numbered rows.

        With ``by_heading``, a list of videos or captions without a header is paired with its partner file instead.
        """
        table = Delimited(self.path, self._score_headings)
        if not table.headings and self._by_heading and (partner := find_paired_file(self.path)):
            self._match_headings(["video", "prompt"])
            return iter(pair_lines(self.path, partner))
        if not table.headings:
            self._raise_no_header(table.first)
        if not all(map(is_text, table.headings)):
            self._raise_no_header("".join(table.headings))
        names = self._match_headings(table.headings)
        self.comma_is_decimal = table.separator == ";"
        return self._iter_delimited_rows(table, names)

    def _iter_delimited_rows(self, table: Delimited, names: list[str]) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield ``(line, cells)`` for each non-empty row, after checking its quoting, its number of cells and its
        encoding.

        Args:
            table: The open text file.
            names: The key for the cells of each column, or "" to drop the column.
        """
        # The table ends at its last non-empty heading, so trailing separators do not count as columns.
        width = max(i for i, heading in enumerate(table.headings, 1) if heading)
        name_headings = {alias for name in self._needed for alias in self._names[name]}
        name_positions = [i for i, heading in enumerate(table.headings) if plain(heading) in name_headings]
        checker = RowBreakChecker(table.separator, width, name_positions)
        for line, cells in table.rows():
            if cells is None:
                raise UserError(
                    f"{self.path}, line {line}: a quote is not closed, or text follows a closing quote; inside a "
                    "quoted value, write each quote twice"
                )
            if problem := checker.find_problem(cells, table.row_lines):
                raise UserError(f"{self.path}, line {line}: {problem}")
            has_too_few_cells = self._full and len(cells) < width and any(cells)
            if has_too_few_cells or any(cells[width:]):
                raise UserError(
                    f"{self.path}, line {line}: the row has {len(cells)} cells, and the header has {width}; put quotes "
                    f"around values that contain {table.separator!r} or a line break"
                )
            for heading, cell in zip(table.headings, cells, strict=False):
                if not is_text(cell):
                    reason = "shows that the file is not Unicode; save it as UTF-8 (in Excel: 'CSV UTF-8')"
                    raise BadCell(self.path, line, heading, cell, reason)
            if any(cells):
                yield line, {name: cell for name, cell in zip(names, cells, strict=False) if name}

    def _open_workbook(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Open the file as an Excel workbook, and return its numbered rows."""
        rows = iter_workbook_rows(self.path, self._score_headings)
        _, headings = next(rows, (0, list[str]()))
        if not self._score_headings(headings):
            self._raise_no_header(", ".join(headings))
        names = self._match_headings(headings)
        num_columns = max(i for i, heading in enumerate(headings, 1) if heading)

        def name_cells(line: int, cells: list[str]) -> dict[str, Any]:
            if any(cells[num_columns:]):
                raise UserError(f"{self.path}, line {line}: a cell has no heading; add a heading to its column")
            return {name: cell for name, cell in zip(names, cells, strict=False) if name}

        return ((line, name_cells(line, cells)) for line, cells in rows)

    def _open_json(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Open the file as JSON or JSON Lines, and return its numbered rows. The headings are the keys of all rows
        together.
        """
        iter_rows = self._json_rows = self._json_rows or open_json_rows(self.path, self._score_headings)
        headings = list(dict.fromkeys(heading for _, row in iter_rows() for heading in row))
        if not self._by_heading and not self._score_headings(headings):
            self._raise_no_header(", ".join(headings))
        names = dict(zip(headings, self._match_headings(headings), strict=True))
        return ((line, {names[heading]: cell for heading, cell in row.items()}) for line, row in iter_rows())

    def _open_parquet(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Open the file as Parquet, and return its numbered rows."""
        import pyarrow as pa
        import pyarrow.parquet as pq

        try:
            headings = pq.read_schema(self.path).names
        except pa.ArrowException as error:
            raise UserError(f"{self.path} is not a readable Parquet file: {error}; save it again") from None
        if not self._by_heading and not self._score_headings(headings):
            self._raise_no_header(", ".join(headings))
        names = self._match_headings(headings)

        def iter_rows() -> Iterator[tuple[int, dict[str, Any]]]:
            line = 0
            with pq.ParquetFile(self.path) as file:
                for batch in file.iter_batches(4096):
                    for cells in zip(*(column.to_pylist() for column in batch.columns), strict=True):
                        line += 1
                        yield line, {name: cell for name, cell in zip(names, cells, strict=True) if name}

        return iter_rows()

    def _score_headings(self, headings: Sequence[str]) -> int:
        """Score a possible header: 2 for each known column that it has, or 0 in total if a required column is missing.

        A column that is only matched by a heading such as ``videos`` scores 1.
        """
        plain_headings = {plain(heading) for heading in headings}
        found_names = {name for name, aliases in self._names.items() if plain_headings & aliases}
        if not found_names.issuperset(self._needed):
            return 0
        # A word such as "Videos" may also be a title, or a line of a summary, so it is weaker evidence of a header.
        reliable_headings = plain_headings.difference(map(plain, VIDEO_LIST_HEADINGS))
        return len(found_names) + sum(not aliases.isdisjoint(reliable_headings) for aliases in self._names.values())

    def _match_headings(self, headings: Sequence[str]) -> list[str]:
        """Match the headings to the known columns, and set :attr:`heading_by_column` and :attr:`other_headings`.

        Returns:
            The key for the cells of each column: the command's name for a known column, "" for row numbers, and
            otherwise the heading.

        Raises:
            UserError: If several headings match one column, or if a heading looks like the misspelt name of a missing
                column.
        """
        plain_headings = [plain(heading) for heading in headings]
        names = list(headings)
        known_columns = {} if self._by_heading else self._names

        # A heading that equals the column's name takes priority over its aliases.
        for name, aliases in known_columns.items():
            positions = [i for i, heading in enumerate(plain_headings) if heading == plain(name)]
            positions = positions or [i for i, heading in enumerate(plain_headings) if heading in aliases]
            if len(positions) > 1:
                heading_list = " and ".join(f"{headings[i]!r}" for i in positions)
                raise UserError(
                    f"{self.path}: the columns {heading_list} could both be {name}; rename all but one of them"
                )
            for i in positions:
                names[i] = name
                self.heading_by_column[name] = headings[i]
        unknown_positions = [i for i, name in enumerate(names) if self.heading_by_column.get(name) != headings[i]]
        for i in unknown_positions:
            if _INDEX_HEADING.fullmatch(plain_headings[i]):
                names[i] = ""
        self.other_headings = tuple(headings[i] for i in unknown_positions if names[i])
        absent_columns = {
            name: sorted(aliases) for name, aliases in known_columns.items() if name not in self.heading_by_column
        }
        for heading in self.other_headings:
            if match := looks_like(heading, absent_columns):
                raise UserError(
                    f"{self.path}: the column {heading!r} is not recognised, but looks like {match!r}; rename it to "
                    "that, or to a clearly different name if it is something else"
                )
        return names

    def _raise_no_header(self, start: str) -> None:
        """Raise :class:`NoHeader`, quoting how the table begins, or a plain :class:`UserError` if that is not text."""
        if not is_text(start) or "\0" in start:
            raise UserError(f"{self.path} is not UTF-8 text; save it as UTF-8 (in Excel: 'CSV UTF-8'). {ARCHIVE_HINT}")
        required = ", ".join(self._needed)
        optional_names = ", ".join([name for name in self._names if name not in self._needed][:4])
        raise NoHeader(
            f"{self.path} has no header with {required} (it begins with {start[:120]!r}); name the columns in its "
            f"first line: {required}{optional_names and f', and optionally {optional_names}'}"
        )


def download_if_remote(table: Path) -> Path:
    """Return a local table unchanged, or download a remote one to a temporary file with the same name.

    The copy lasts as long as the command. If the table is a list of videos or captions, its partner file is downloaded
    too.
    """
    if not is_remote(table):
        return table
    from faceloom.storage.transfers import current, download

    folder = current().scratch.file()
    folder.mkdir()
    for file in filter(None, (table, find_paired_file(table))):
        download(file, folder / file.name)
    return folder / table.name


def looks_like(heading: str, columns: Columns) -> str | None:
    """Return the column whose name or alias the heading seems to misspell, or None if there is none."""
    names = {plain(spelling): name for name, aliases in columns.items() for spelling in (name, *aliases)}
    letters = plain(heading)

    # The same letters in another order count as a misspelling, whatever their similarity.
    similar_spellings = [spelling for spelling in names if sorted(spelling) == sorted(letters)] or get_close_matches(
        letters, names, 1, _MIN_TYPO_SIMILARITY
    )
    return names[similar_spellings[0]] if similar_spellings else None
