"""Detect delimited text whose lines and rows do not agree, although it is valid CSV.

Scripts that join cells without quoting them cause both faults. A line break in a caption then splits its row in two,
and a quotation mark in a caption joins all lines up to the next one into a single cell.

A *name* is a cell that identifies its row, such as a video's path or a sample's id.
"""

import re
from collections.abc import Sequence

_NAME_FORMS = re.compile(
    r"(?P<url>\w+://\S+)|(?P<file>.*[^\s.]\.(?=\d?[a-z])[a-z\d]{2,5})|(?P<number>\d+)|(?P<id>[\w/-]+)",
    re.IGNORECASE | re.ASCII,
)


class RowBreakChecker:
    """Checks the rows of one table, which must be passed in order.

    Args:
        width: The number of columns.
        name_positions: The indices of the columns that may hold names.
    """

    def __init__(self, separator: str, width: int, name_positions: Sequence[int]) -> None:
        self._separator = separator
        self._width = width
        self._name_positions = name_positions
        self._above: Sequence[str] = ()
        """The cells of the previous row."""
        self._is_above_spaced = False
        """Whether the previous row has a space after its first separator."""

    def find_problem(self, cells: Sequence[str], lines: Sequence[str]) -> str | None:
        """Return why a row cannot be trusted and how to fix it, or None.

        Args:
            cells: The row's stripped cells.
            lines: The lines of the file from which they were read.
        """
        if len(lines) > 1 and self._has_swallowed_rows(lines):
            return (
                f"a quote joins {len(lines)} lines into one cell, although they look like separate rows; put quotes "
                "around each value that contains a quote, and write that quote twice"
            )
        if not any(character.isalnum() for cell in cells for character in cell):  # a rule, or Markdown's code fence
            return None
        is_spaced = not lines[0].startswith('"') and lines[0].partition(self._separator)[2].startswith(" ")
        if self._is_fragment(cells, is_spaced=is_spaced):
            return (
                "this line seems to be part of a row that a line break has split; put quotes around values that "
                f"contain line breaks. If it is a row of its own, give it all {self._width} cells, with no space after "
                f"{self._separator!r}"
            )
        self._above = cells
        self._is_above_spaced = is_spaced
        return None

    def _has_swallowed_rows(self, lines: Sequence[str]) -> bool:
        """Return whether the first line of a row and a later one would each be a whole row if quotes meant nothing."""
        first, *others = (line.rstrip("\r\n").split(self._separator) for line in lines)
        if len(first) < self._width:
            return False
        for cells in (cells for cells in others if len(cells) >= self._width):
            for position in self._name_positions:
                name = cells[position].strip()
                form = _classify_name(name)

                # Prose has no tabs. It does have the other separators, but puts a space after them.
                if self._separator == "\t" and name and not first[position].startswith('"'):
                    return True
                is_prose = form != "file" and any(cell.startswith(" ") for cell in cells)
                if form and form == _classify_name(first[position].strip()) and not is_prose:
                    return True
        return False

    def _is_fragment(self, cells: Sequence[str], *, is_spaced: bool) -> bool:
        """Return whether a row seems to be the beginning or the rest of a text with a line break.

        A row is suspect if it has too few cells, or if it has a space after its first separator (``is_spaced``), as
        prose does, while the previous row has none. People omit the last cells of a row if they are empty, so a suspect
        row is still accepted if its name is a file name, or has the same form as the name above it.
        """
        is_short = len(cells) < self._width
        if not is_short and (not is_spaced or self._is_above_spaced):
            return False
        positions = [position for position in self._name_positions if position < len(cells)]
        if not positions:
            return is_short and _has_letters(cells[-1])
        if not self._above or not _has_letters(self._above[-1]):
            return False

        forms = [_classify_name(cells[position]) for position in positions]
        forms_above = [_classify_name(self._above[i]) if i < len(self._above) else None for i in positions]
        if any(form and form in ("file", form_above) for form, form_above in zip(forms, forms_above, strict=True)):
            return False

        # The rest of a sentence can have enough commas to fill all columns, as in "in a car, smiling". Such a full row
        # counts as a fragment only if its name cell is not empty and does not fit: the row above has a file name and
        # this one has none, or the row above has any name and this one has only prose.
        is_unnamed = "file" in forms_above or (any(forms_above) and not any(forms))
        return is_short or (is_unnamed and bool(cells[positions[0]]))


def _classify_name(text: str) -> str | None:
    """Return the form of a name, which is the same for most rows of a table, or None if the text looks like prose."""
    match = _NAME_FORMS.fullmatch(text)
    form = match.lastgroup if match else None
    return f"id of {len(text)} characters" if form == "id" else form


def _has_letters(text: str) -> bool:
    """Return whether a cell may be text, as opposed to a number or a time."""
    return any(map(str.isalpha, text))
