"""Read delimited text (CSV and similar) as spreadsheets and editors save it, detecting its encoding, header and
separator.
"""

import csv
import io
from collections.abc import Callable, Iterator, Sequence
from itertools import chain

from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location
from faceloom.text.encoding import detect_encoding

SEPARATORS = (",", ";", "\t", "|")
_HEADER_LINES = 20
"""The header is searched for among this many non-blank lines. A title or the details of an export may stand above it."""
_MAX_LINE_CHARS = 1 << 26
"""The length limit for lines and cells. It is large because a row of Panda-70M holds the captions of all clips of a
video.
"""


def read_lines(path: AnyPath, newline: str | None = None, *, split_long: bool = False) -> Iterator[str]:
    """Yield the lines of a text file in UTF-8, or in UTF-16 or UTF-32 if its first bytes indicate that.

    Bytes that are not valid UTF-8 become lone surrogates, which :func:`is_text` detects.

    Args:
        path: The file, which may be a pipe.
        newline: The argument of the same name of :func:`open`.
        split_long: Yield a line that reaches :data:`_MAX_LINE_CHARS` in pieces, instead of raising an error.

    Raises:
        OSError: If the file cannot be read.
        UserError: If a line is too long, or if a text in UTF-16 or UTF-32 is damaged.
    """
    path = location(path)
    with path.open("rb") as file:
        text = io.TextIOWrapper(file, encoding=detect_encoding(file.peek(4)), errors="surrogateescape", newline=newline)
        line_number = 0
        try:
            while line := text.readline(_MAX_LINE_CHARS):
                line_number += 1
                if len(line) == _MAX_LINE_CHARS and not split_long:
                    raise UserError(
                        f"{path}, line {line_number}: the line has more than {_MAX_LINE_CHARS >> 20} million characters"
                    )
                yield line
        except UnicodeDecodeError as error:  # only UTF-16 and UTF-32 can raise this
            raise UserError(
                f"{path} is not text, or is damaged or truncated ({error.reason}); save it as UTF-8"
            ) from None


def is_text(text: str) -> bool:
    """Return whether a text was decoded completely, so that it has no lone surrogates in place of invalid bytes."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


class Delimited:
    """An open delimited table, whose header is the best-scoring line among the first ones.

    Args:
        path: The file.
        known: Scores a possible header by how many of its columns are known. It returns 0 if a required one is missing.
        strict: Require the quotes in the rows to follow the CSV rules.

    Attributes:
        headings: The stripped cells of the header. The list is empty if no header was found.
        separator: The character between cells.
        first: The first non-blank line, which shows what the file has instead of a header.
        row_lines: The lines from which the row that :meth:`rows` has just yielded was read.

    Raises:
        OSError: If the file cannot be read.
        UserError: If it cannot be read as lines of text.
    """

    def __init__(self, path: AnyPath, known: Callable[[Sequence[str]], int], *, strict: bool = True) -> None:
        csv.field_size_limit(max(csv.field_size_limit(), _MAX_LINE_CHARS))
        self._strict = strict
        self._lines = read_lines(location(path), newline="")
        self.headings: list[str] = []
        self.separator = ","
        self.first = ""
        self.row_lines: list[str] = []
        best_score = 0
        header_line_number = 0
        num_nonblank_lines = 0
        buffered_lines = list[str]()
        for line in self._lines:
            buffered_lines.append(line)
            if not line.strip():
                continue
            num_nonblank_lines += 1
            self.first = self.first or line.strip()
            # With the wrong separator, a header of several columns looks like one of fewer.
            cells_by_separator = {separator: _split_line(line, separator) for separator in SEPARATORS}
            separator = max(
                cells_by_separator,
                key=lambda candidate: (known(cells_by_separator[candidate]), len(cells_by_separator[candidate])),
            )
            if known(cells_by_separator[separator]) > best_score:
                best_score = known(cells_by_separator[separator])
                header_line_number = len(buffered_lines)
                self.headings = cells_by_separator[separator]
                self.separator = separator
            if num_nonblank_lines == _HEADER_LINES:
                break
        self._header_line_number = header_line_number
        self._buffered_lines = buffered_lines[header_line_number:]
        """The lines below the header that were read while searching for it."""

    def rows(self) -> Iterator[tuple[int, list[str] | None]]:
        """Yield each row below the header as the number of its first line and its stripped cells. This can be done only
        once.

        Blank lines are skipped. The cells are None for a row with invalid quoting. Bytes that could not be decoded
        appear as lone surrogates, which :func:`is_text` detects.
        """
        reader = csv.reader(
            self._record_lines(),
            delimiter=self.separator,
            skipinitialspace=True,
            strict=self._strict,
        )
        while True:
            line = self._header_line_number + reader.line_num + 1
            self.row_lines = []
            try:
                cells = next(reader, None)
            except csv.Error:
                yield line, None
                continue
            if cells is None:
                return
            if cells and (len(cells) > 1 or cells[0].strip()):
                yield line, [cell.strip() for cell in cells]

    def _record_lines(self) -> Iterator[str]:
        """Yield the lines below the header, and append each to ``row_lines``."""
        for line in chain(self._buffered_lines, self._lines):
            self.row_lines.append(line)
            yield line


def _split_line(line: str, separator: str) -> list[str]:
    """Return the stripped cells of a line, or an empty list if its quoting is invalid."""
    try:
        return [
            cell.strip()
            for cell in next(csv.reader([line], delimiter=separator, skipinitialspace=True, strict=True), [])
        ]
    except csv.Error:
        return []
