"""The text of a heading or a cell, without what programs and spreadsheets add to it."""

import re
import unicodedata

MISSING_VALUE_TEXTS = frozenset({"", "nan", "NaN", "<NA>", "NaT", "None", "null", "NULL", "n/a", "N/A", "#N/A"})
"""What programs write into a cell without a value."""
SPREADSHEET_ERROR = re.compile(r"#(REF!|NAME\?|VALUE!|DIV/0!|NUM!|NULL!|#+)")
_TERMINAL_CODE = re.compile(r"\x1b(?:\[[0-?]*[@-~]|\(B|\][^\x07\x1b]*(?:\x07|\x1b\\))")
_FORMULA = re.compile(r"'*[=+\-@\t\r]")
"""What spreadsheets calculate, or what :func:`guarded` made of it."""


def guarded(text: str) -> str:
    """The text for a cell of a CSV file, so that spreadsheets do not take it for a formula: with ``'`` before ``=1+2``."""
    return f"'{text}" if _FORMULA.match(text) else text


def unguarded(text: str) -> str:
    """The text that :func:`guarded` wrote."""
    return text[1:] if text.startswith("'") and _FORMULA.match(text) else text


def plain(heading: str) -> str:
    """A heading without letter case, spaces and punctuation, to compare it with another."""
    return re.sub(r"[\W_]+", "", unicodedata.normalize("NFKC", heading).casefold())


def strip_terminal_codes(text: str) -> str:
    """``text`` without a terminal's codes for colours and the cursor, as a captioner's redirected output has them."""
    return _TERMINAL_CODE.sub("", text)


def to_single_line(text: str) -> str:
    """``text`` with single spaces in place of line breaks, control characters and halves of characters."""
    kept = (" " if unicodedata.category(each) in ("Cc", "Cs") else each for each in text.replace("\ufeff", ""))
    return " ".join("".join(kept).split())
