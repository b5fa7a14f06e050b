"""Normalise the text of column headings and table cells, and undo what programs and spreadsheets add to it."""

import re
import unicodedata

MISSING_VALUE_TEXTS = frozenset({"", "nan", "NaN", "<NA>", "NaT", "None", "null", "NULL", "n/a", "N/A", "#N/A"})
"""The texts that programs write into a cell that has no value."""
SPREADSHEET_ERROR = re.compile(r"#(REF!|NAME\?|VALUE!|DIV/0!|NUM!|NULL!|#+)")
"""Matches a spreadsheet's error values, such as ``#REF!``."""
_TERMINAL_CODE = re.compile(r"\x1b(?:\[[0-?]*[@-~]|\(B|\][^\x07\x1b]*(?:\x07|\x1b\\))")
_FORMULA = re.compile(r"'*[=+\-@\t\r]")
"""Matches the start of a text that spreadsheets evaluate as a formula, also after :func:`guarded` has escaped it."""


def guarded(text: str) -> str:
    """Escape a text for a CSV cell so that spreadsheets do not evaluate it. For example, ``=1+2`` becomes ``'=1+2``."""
    return f"'{text}" if _FORMULA.match(text) else text


def unguarded(text: str) -> str:
    """Undo :func:`guarded` by removing the apostrophe that it puts before a formula."""
    return text[1:] if text.startswith("'") and _FORMULA.match(text) else text


def plain(heading: str) -> str:
    """Normalise a heading for comparison, by folding its case and removing spaces, underscores and punctuation."""
    return re.sub(r"[\W_]+", "", unicodedata.normalize("NFKC", heading).casefold())


def strip_terminal_codes(text: str) -> str:
    """Remove terminal escape codes for colours and the cursor, which a captioning tool's redirected output may contain."""
    return _TERMINAL_CODE.sub("", text)


def to_single_line(text: str) -> str:
    """Collapse whitespace, control characters and lone surrogates into single spaces, and remove byte order marks."""
    characters = (
        " " if unicodedata.category(character) in ("Cc", "Cs") else character
        for character in text.replace("\ufeff", "")
    )
    return " ".join("".join(characters).split())
