"""Reads delimited text as spreadsheets and editors save it, and finds out its encoding, header and separator."""

import codecs
import csv
import io
from collections.abc import Callable, Iterator, Sequence
from itertools import chain

from faceloom.errors import UserError
from faceloom.storage.location import AnyPath, location

SEPARATORS = (",", ";", "\t", "|")
_HEADER_LINES = 20
"""A header stands in one of the first lines that are not blank. Titles and details of an export may stand above it."""
_LINE = 1 << 26
"""The longest line and cell, in characters. A row of Panda-70M holds the captions of all clips of a video."""
_MARKS = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),  # begins with the mark of UTF-16
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)


def read_lines(path: AnyPath, newline: str | None = None, *, split_long: bool = False) -> Iterator[str]:
    """The lines of a text in UTF-8, or in UTF-16 or UTF-32 if it begins as one. Other bytes become lone surrogates.

    ``path`` may be a pipe, and ``newline`` is that of :func:`open`. Raises ``OSError``, and :class:`UserError` if the text is
    damaged or has a line too long for the memory. With ``split_long``, such a line comes in pieces.
    """
    path = location(path)
    with path.open("rb") as file:
        text = io.TextIOWrapper(
            file, encoding=_detect_encoding(file.peek(4)), errors="surrogateescape", newline=newline
        )
        number = 0
        try:
            while line := text.readline(_LINE):
                number += 1
                if len(line) == _LINE and not split_long:
                    raise UserError(f"{path}, line {number}: the line has more than {_LINE >> 20} million characters")
                yield line
        except UnicodeDecodeError as error:  # only of UTF-16 and UTF-32
            raise UserError(f"{path} is damaged or cut off ({error.reason}); save it again as UTF-8") from None


def is_text(text: str) -> bool:
    """Whether the text could be decoded. Other bytes are read as lone surrogates."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True


def _detect_encoding(head: bytes) -> str:
    for mark, encoding in _MARKS:
        if head.startswith(mark):
            return encoding
    # Without a mark, a letter of ASCII and a zero byte are the beginning of UTF-16.
    if len(head) > 1 and (head[0] == 0) != (head[1] == 0):
        return "utf-16-be" if head[0] == 0 else "utf-16-le"
    return "utf-8"


class Delimited:
    """An open table. ``headings`` are the cells of its header, stripped, and ``separator`` is what stands between cells.

    ``known`` returns how many columns of a possible header it knows, and 0 if one that it needs is missing. The best line
    among the first ones is the header; if there is none, ``headings`` is empty, and ``first`` shows what is there instead.
    With ``strict``, quotes must be as in a CSV file. Raises ``OSError``, and :class:`UserError` if the file is no text.
    """

    def __init__(self, path: AnyPath, known: Callable[[Sequence[str]], int], *, strict: bool = True) -> None:
        csv.field_size_limit(max(csv.field_size_limit(), _LINE))
        self._strict = strict
        self._lines = read_lines(location(path), newline="")
        self.headings: list[str] = []
        self.separator = ","
        self.first = ""
        best = 0
        after = 0
        seen = 0
        waiting = list[str]()
        for line in self._lines:
            waiting.append(line)
            if not line.strip():
                continue
            seen += 1
            self.first = self.first or line.strip()
            # With the wrong separator, a header of several columns looks like one of fewer.
            rows = {separator: _cells(line, separator) for separator in SEPARATORS}
            separator = max(rows, key=lambda each: (known(rows[each]), len(rows[each])))
            if known(rows[separator]) > best:
                best = known(rows[separator])
                after = len(waiting)
                self.headings = rows[separator]
                self.separator = separator
            if seen == _HEADER_LINES:
                break
        self._above = after
        self._waiting = waiting[after:]

    def rows(self) -> Iterator[tuple[int, list[str] | None]]:
        """The rows below the header, once: the number of the line on which each begins, and its stripped cells.

        Blank lines are skipped. None stands for a row whose quotes are wrong. Bytes that are not text are in the cells as
        lone surrogates (:func:`is_text`).
        """
        reader = csv.reader(
            chain(self._waiting, self._lines),
            delimiter=self.separator,
            skipinitialspace=True,
            strict=self._strict,
        )
        while True:
            line = self._above + reader.line_num + 1
            try:
                cells = next(reader, None)
            except csv.Error:
                yield line, None
                continue
            if cells is None:
                return
            if cells and (len(cells) > 1 or cells[0].strip()):
                yield line, [cell.strip() for cell in cells]


def _cells(line: str, separator: str) -> list[str]:
    """The stripped cells of a line; none if its quotes are wrong."""
    try:
        return [
            cell.strip()
            for cell in next(csv.reader([line], delimiter=separator, skipinitialspace=True, strict=True), [])
        ]
    except csv.Error:
        return []
