"""Parse the cells of a user's table, and infer whether each column holds text, booleans, integers or other numbers.

Tables often come from spreadsheets, so this allows for decimal commas, separators between thousands, and ids that were
turned into numbers.
"""

import re
import unicodedata
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from faceloom.shards.side_tables.measures import Kind
from faceloom.tables.cell_values import number, ungroup
from faceloom.tables.tables import Row, Table
from faceloom.text.cells import unguarded

MANGLED_ID_MESSAGE = (
    "is not an id of 16 hex digits, because a spreadsheet has turned it into a number; restore the ids from "
    "`faceloom audit sql --csv`, and import that column as text"
)
_NUMBER_LIKE_PATTERN = re.compile(r"[+-]?(inf(inity)?|[\d.,]*\d[\d.,]*(e[+-]?\d+)?)", re.IGNORECASE)
"""Matches text that looks like a number, with any arrangement of points and commas."""
_INTEGER_PATTERN = re.compile(r"[+-]?\d+")
_POINT_THOUSANDS_PATTERN = re.compile(r"[+-]?[1-9]\d{0,2}\.\d{3}(,\d+)?")
"""Matches a number whose point may separate thousands, such as ``1.234`` or ``1.234,5``."""
_DOTTED_PATTERN = re.compile(r"\d+(\.\d+){2,}")
"""Matches three or more groups of digits with points between them."""
_DIGIT_CODE_PATTERN = re.compile(r"0\d+|\d{19,}")
"""Matches digits that an integer may not preserve, because they have a leading zero or are too many for 64 bits."""
_BOOLEAN_WORDS = {"true": True, "false": False, "yes": True, "no": False, "wahr": True, "falsch": False}


def is_mangled_id(name: str, *, is_id: bool) -> bool:
    """Return whether ``name`` looks like a ``clip_id`` that a spreadsheet has turned into a number.

    A number with ``e+`` always counts. Other numbers may be the names of videos.

    Args:
        is_id: Whether the cell is in a column of ids. A number then also counts if it has more than 10 characters, but
            not the 16 of an id.
    """
    return bool(_NUMBER_LIKE_PATTERN.fullmatch(name)) and (
        "e+" in name.lower() or (is_id and len(name) not in (*range(11), 16))
    )


def read_cell_text(row: Row, heading: str) -> str:
    """Return the text of a cell on one line, or an empty string if it has no value.

    Raises:
        BadCell: If the cell holds a list, a mapping or bytes.
    """
    cell = row.cells.get(heading)
    if isinstance(cell, list | dict | bytes):
        raise row.bad(heading, "is not a number, text or a boolean; select the other columns with --column")
    if isinstance(cell, str) and not cell.isprintable():
        row = replace(row, cells={heading: " ".join(cell.split())})
    # Compose accents as a keyboard types them, so that a query finds them. `unguarded` removes the apostrophe that
    # keeps a spreadsheet from reading a cell as a formula.
    return unicodedata.normalize("NFC", unguarded(row.text(heading)))


def parse_column(
    table: Table, heading: str, texts: Sequence[str], lines: Sequence[int], *, as_text: bool
) -> tuple[Kind, list[Any]]:
    """Infer the kind of a column, and parse its cells.

    If at least half of the filled cells are booleans, all must be, and the same holds for numbers. Falling back to text
    would be harmful, since ``10`` would then sort before ``9``. A column of integers stays text if one has a leading
    zero or at least 19 digits.

    Args:
        table: The table that the column is from. Its commas count as decimal if semicolons separate its cells.
        texts: The text of each cell.
        lines: The line number of each cell, for error messages.
        as_text: Keep the column as text, whatever it looks like.

    Returns:
        The kind, and the values, with None for empty cells.

    Raises:
        BadCell: For the first cell that does not fit the kind.
    """
    if as_text:
        return "text", [text or None for text in texts]

    filled_texts = [_normalise_number(text) for text in texts if text]
    kind: Kind = "text"
    parse: Callable[[str], Any] = str
    if 2 * sum(text.lower() in _BOOLEAN_WORDS for text in filled_texts) >= max(1, len(filled_texts)):
        kind = "boolean"
        parse = _parse_boolean
    elif 2 * sum(
        bool(_NUMBER_LIKE_PATTERN.fullmatch(text)) and not _is_date_or_version(text) for text in filled_texts
    ) >= len(filled_texts):
        # With decimal commas, 1.234 is ambiguous, unless another cell shows that the point is a decimal point.
        is_point_ambiguous = table.comma_is_decimal and all(
            _POINT_THOUSANDS_PATTERN.fullmatch(text) for text in filled_texts if text.count(".") == 1
        )
        kind = "number"
        parse = partial(_parse_number, comma_is_decimal=table.comma_is_decimal, is_point_ambiguous=is_point_ambiguous)
        if filled_texts and all(_INTEGER_PATTERN.fullmatch(text) for text in filled_texts):
            kind, parse = (
                ("text", str)
                if any(_DIGIT_CODE_PATTERN.fullmatch(text.lstrip("+-")) for text in filled_texts)
                else ("integer", int)
            )

    values = []
    for text, line in zip(texts, lines, strict=True):
        try:
            values.append(parse(text if kind == "text" else _normalise_number(text)) if text else None)
        except ValueError as error:
            remedy = f"{error}; fix the cell, or read the column as text with --text {heading!r}"
            raise Row(table, line, {heading: text}).bad(heading, remedy) from None
    return kind, values


def _normalise_number(text: str) -> str:
    """Replace a typographic minus, and remove the spaces or apostrophes between the thousands of a number."""
    return ungroup(text.replace("\N{MINUS SIGN}", "-"))


def _is_date_or_version(text: str) -> bool:
    """Return whether ``text`` is a date or a version, such as 04.03.2025 or 1.2.10, and not a number such as 1.234.567."""
    return bool(_DOTTED_PATTERN.fullmatch(text)) and not re.fullmatch(r"\d{1,3}(\.\d{3})+", text)


def _parse_number(text: str, *, comma_is_decimal: bool, is_point_ambiguous: bool) -> float:
    """Parse a number. Raise ``ValueError`` if it is invalid or ambiguous.

    Args:
        is_point_ambiguous: Whether the column leaves open if the point in ``1.234`` marks decimals or thousands.
    """
    if is_point_ambiguous and "," not in text and _POINT_THOUSANDS_PATTERN.fullmatch(text):
        raise ValueError(
            "is ambiguous: in a table with semicolons, the point may be a decimal point or a thousands separator"
        )
    return number(text, comma_is_decimal=comma_is_decimal)


def _parse_boolean(text: str) -> bool:
    """Parse one of :data:`_BOOLEAN_WORDS` in any letter case. Raise ``ValueError`` for other text."""
    if text.lower() not in _BOOLEAN_WORDS:
        raise ValueError("is neither true nor false, unlike most of its column")
    return _BOOLEAN_WORDS[text.lower()]
