"""Reads the values of a user's table, and finds the kind of each column."""

import re
import unicodedata
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from faceloom.inputs.cell_values import number, ungroup, unguarded
from faceloom.inputs.tables import Row, Table
from faceloom.shards._side_tables.measures import Kind

MANGLED_ID_MESSAGE = (
    "is not a clip id of 16 hex digits: a spreadsheet has turned it into a number; restore the ids from "
    "`faceloom audit sql --csv`, and import that column as text"
)
_LIKE_NUMBER = re.compile(r"[+-]?(inf(inity)?|[\d.,]*\d[\d.,]*(e[+-]?\d+)?)", re.IGNORECASE)
_INTEGER = re.compile(r"[+-]?\d+")
_THOUSANDS = re.compile(r"[+-]?[1-9]\d{0,2}\.\d{3}(,\d+)?")
_DOTTED = re.compile(r"\d+(\.\d+){2,}")
_CODE = re.compile(r"0\d+|\d{19,}")
"""Digits that a number would not keep."""
_TRUTHS = {"true": True, "false": False, "yes": True, "no": False, "wahr": True, "falsch": False}


def is_mangled_id(name: str, *, is_id: bool) -> bool:
    """Whether a spreadsheet has made a number of an id. Digits alone may be a video's name, unless the cell ``is_id``."""
    return bool(_LIKE_NUMBER.fullmatch(name)) and (
        "e+" in name.lower() or (is_id and len(name) not in (*range(11), 16))
    )


def read_cell_text(row: Row, heading: str) -> str:
    """A cell on one line; "" if it has no value."""
    cell = row.cells.get(heading)
    if isinstance(cell, list | dict | bytes):
        raise row.bad(heading, "is not a number, a text or a boolean; choose the other columns with --column")
    if isinstance(cell, str) and not cell.isprintable():
        row = replace(row, cells={heading: " ".join(cell.split())})
    # As a keyboard types accents, so that a query finds them.
    return unicodedata.normalize("NFC", unguarded(row.text(heading)))


def parse_column(
    table: Table, heading: str, texts: Sequence[str], lines: Sequence[int], *, as_text: bool
) -> tuple[Kind, list[Any]]:
    """The kind of a column, and its values, with None for empty ``texts``.

    If half of the cells are numbers or booleans, all must be: as text, ``10`` would sort before ``9``. Raises
    :class:`BadCell` for the first one that is not.
    """
    if as_text:
        return "text", [text or None for text in texts]
    given = [_unspell(text) for text in texts if text]
    kind: Kind = "text"
    parse: Callable[[str], Any] = str
    if 2 * sum(text.lower() in _TRUTHS for text in given) >= max(1, len(given)):
        kind = "boolean"
        parse = _truth
    elif 2 * sum(bool(_LIKE_NUMBER.fullmatch(text)) and not _is_dotted(text) for text in given) >= len(given):
        # Other cells may show what the point in 1.234 is.
        doubt = table.comma_is_decimal and all(_THOUSANDS.fullmatch(text) for text in given if text.count(".") == 1)
        kind = "number"
        parse = partial(_number, comma_is_decimal=table.comma_is_decimal, doubt=doubt)
        if given and all(_INTEGER.fullmatch(text) for text in given):
            kind, parse = ("text", str) if any(_CODE.fullmatch(t.lstrip("+-")) for t in given) else ("integer", int)
    values = []
    for text, line in zip(texts, lines, strict=True):
        try:
            values.append(parse(text if kind == "text" else _unspell(text)) if text else None)
        except ValueError as error:
            remedy = f"{error}; fix the cell, or read the column as text with --text {heading!r}"
            raise Row(table, line, {heading: text}).bad(heading, remedy) from None
    return kind, values


def _unspell(text: str) -> str:
    """A number without a typographic minus, and without spaces or apostrophes between its thousands."""
    return ungroup(text.replace("\N{MINUS SIGN}", "-"))


def _is_dotted(text: str) -> bool:
    """Whether it is a date or a version, such as 04.03.2025 or 1.2.10, and not 1.234.567."""
    return bool(_DOTTED.fullmatch(text)) and not re.fullmatch(r"\d{1,3}(\.\d{3})+", text)


def _number(text: str, *, comma_is_decimal: bool, doubt: bool) -> float:
    if doubt and "," not in text and _THOUSANDS.fullmatch(text):
        raise ValueError("can mean a fraction or thousands in a table with semicolons")
    return number(text, comma_is_decimal=comma_is_decimal)


def _truth(text: str) -> bool:
    if text.lower() not in _TRUTHS:
        raise ValueError("is neither true nor false, unlike most of its column")
    return _TRUTHS[text.lower()]
