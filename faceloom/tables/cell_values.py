"""Parse numbers, times and paths in table cells, as people and spreadsheets write them.

The parsers raise ``ValueError`` for a text that is ambiguous or meaningless. The message is the rest of a sentence that
begins with the cell's text, as in "'1,500' can mean ...", and often says what to write instead.
"""

import math
import os
import re
import unicodedata
from contextlib import suppress
from decimal import Decimal
from pathlib import Path
from urllib.parse import unquote

from faceloom.storage.archives.names import split_member_path
from faceloom.storage.location import location
from faceloom.storage.urls import is_remote

_NUMBER = re.compile(r"[+-]?\d+(\.\d*)?(e[+-]?\d+)?|[+-]?\.\d+(e[+-]?\d+)?", re.IGNORECASE)
_GROUPED = re.compile(r"[+-]?\d{1,3}([.,])\d{3}(?:\1\d{3})*(?!\1)([.,]\d+)?")
"""Matches a number with dots or commas between groups of three digits. It captures the separator and the decimal part."""
_SPACED = re.compile(r"[+-]?[1-9]\d{0,2}([\s'’])\d{3}(?:\1\d{3})*(?:[.,]\d+)?")
"""Matches a number with spaces or apostrophes between groups of three digits, and captures the separator."""
_WHOLE_NUMBER = re.compile(r"\+?(\d+)([.,]0{0,2})?")
_SCIENTIFIC_NOTATION = re.compile(r"\+?(\d)(?:[.,](\d+))?e\+?(\d+)", re.IGNORECASE)
_CLOCK_TIME = re.compile(r"(?:(\d+) days?,? )?(?:(\d+):)?(\d+):(\d\d?(?:[.,]\d+)?)")
"""Matches a time such as ``1:30`` or ``2 days 0:01:30.5``, and captures its days, hours, minutes and seconds."""
_WINDOWS_PATH = re.compile(r"[A-Za-z]:[\\/]|\\\\")


def is_missing(value: object) -> bool:
    """Return whether a cell of a typed table has no value: it is null, or the NaN that pandas writes instead."""
    return value is None or (isinstance(value, float | Decimal) and math.isnan(value))


def ungroup(text: str) -> str:
    """Convert a number such as ``1 200,5`` or ``1'200.5`` to ``1200.5``. Any other text is returned unchanged."""
    return text.replace(match[1], "").replace(",", ".") if (match := _SPACED.fullmatch(text)) else text


def number(text: str, *, comma_is_decimal: bool) -> float:
    """Parse a finite number, which may have thousands separators or a decimal comma.

    Args:
        text: The cell's text.
        comma_is_decimal: Read ``1,500`` as 1.5. Without this flag it is rejected, because it could also mean 1500.
    """
    normalised_text = ungroup(unicodedata.normalize("NFKC", text))

    # Decide what the separators mean. Two kinds of separator, or a repeated one, mark thousands. A single comma as in
    # 1,500 is ambiguous, unless `comma_is_decimal` is set or the number begins with 0. Any other single comma is a
    # decimal comma.
    grouped_match = _GROUPED.fullmatch(normalised_text)
    if grouped_match and (
        grouped_match[2] or normalised_text.count(grouped_match[1]) > 1
    ):  # 1,234.5 and 1.234.567 leave no doubt
        normalised_text = normalised_text.replace(grouped_match[1], "").replace(",", ".")
    elif (
        grouped_match
        and grouped_match[1] == ","
        and not comma_is_decimal
        and not normalised_text.lstrip("+-").startswith("0")
    ):
        raise ValueError(
            "is ambiguous, because the comma could be a decimal comma or a thousands separator; write it with a "
            "decimal point and without commas"
        )
    elif normalised_text.count(",") == 1:
        normalised_text = normalised_text.replace(",", ".")
    if not _NUMBER.fullmatch(normalised_text) or abs(float(normalised_text)) == float("inf"):
        raise ValueError("is not a number")
    return float(normalised_text)


def whole(text: str) -> int:
    """Parse a non-negative integer. The forms of pandas (``7.0``) and spreadsheets (``1.2E+01``) pass if no digit was
    lost.
    """
    normalised_text = ungroup(unicodedata.normalize("NFKC", text))
    if match := _WHOLE_NUMBER.fullmatch(normalised_text):
        return int(match[1])
    if match := _SCIENTIFIC_NOTATION.fullmatch(normalised_text):
        digits = match[2] or ""
        exponent = int(match[3])
        if exponent <= len(digits) and not digits[exponent:].strip("0"):
            return int(match[1] + digits[:exponent])
        raise ValueError("may have been rounded by a spreadsheet; write all its digits")
    raise ValueError("is not a whole number of 0 or more")


def seconds(text: str, *, comma_is_decimal: bool) -> float:
    """Parse a non-negative time, and return it in seconds.

    The accepted forms include ``90``, ``90.5 s``, ``1:30``, ``0:01:30.500``, and durations as pandas writes them. With
    ``comma_is_decimal``, ``1,500`` is read as 1.5 instead of being rejected as ambiguous.
    """
    if clock_match := _CLOCK_TIME.fullmatch(text):
        days, hours, minutes, second_part = (float((part or "0").replace(",", ".")) for part in clock_match.groups())
        if second_part >= 60 or (clock_match[2] and minutes >= 60):
            raise ValueError("has 60 or more seconds or minutes; write hh:mm:ss.fff")
        return ((days * 24 + hours) * 60 + minutes) * 60 + second_part
    if ":" in text:
        raise ValueError("is not a time; write seconds, mm:ss or hh:mm:ss.fff")
    time_s = number(re.sub(r"\s*s(ec(onds?)?)?$", "", text), comma_is_decimal=comma_is_decimal)
    if time_s < 0:
        raise ValueError("is before the beginning of the video")
    return time_s


def truth(text: str) -> bool:
    """Parse a boolean: ``true`` or ``false`` in any letter case, ``1`` or ``0``, or pandas' ``1.0`` or ``0.0``."""
    values_by_text = {"true": True, "1": True, "1.0": True, "false": False, "0": False, "0.0": False}
    if text.lower() not in values_by_text:
        raise ValueError("is neither true nor false")
    return values_by_text[text.lower()]


def file_path(text: str, folder: Path) -> Path:
    """Return the file that a cell names. The name may be relative to ``folder``, start with ``~``, be absolute, or be a
    URL.

    If no local file has exactly that name, the spellings that other systems produce are tried: backslashes, another
    Unicode form of accents, and the escapes of a ``file://`` URL. The returned file need not exist.

    Raises:
        ValueError: If the text is an absolute Windows path.
    """
    if _WINDOWS_PATH.match(text):
        raise ValueError(
            "is a Windows path; write the file's path on this machine, for example relative to the table's folder"
        )

    # `ARCHIVE!/name` is a file inside an archive. Only the archive's path has to be resolved.
    if archive_and_member := split_member_path(text):
        return location(f"{file_path(archive_and_member[0], folder)}!/{archive_and_member[1]}")
    path = location(text)
    if is_remote(path):
        return path
    if is_remote(folder):
        return path if path.is_absolute() else folder / path.as_posix().replace("\\", "/")
    exact_path = folder / path
    if os.path.exists(exact_path):  # noqa: PTH110 - raises nothing on a closed folder
        return exact_path
    tried_spelling = str(path)
    with suppress(RuntimeError):  # the name begins with ~, but is not that of a user
        path = path.expanduser()
    expanded_spelling = str(path)
    with_slashes = expanded_spelling.replace("\\", "/")
    spellings = [with_slashes, unicodedata.normalize("NFC", with_slashes), unicodedata.normalize("NFD", with_slashes)]
    if text.lower().startswith("file:"):
        spellings.append(unquote(expanded_spelling))
    for spelling in dict.fromkeys(spellings):
        if spelling != tried_spelling and os.path.exists(folder / spelling):  # noqa: PTH110
            return folder / spelling
    return folder / with_slashes


def local_file(text: str, folder: Path) -> Path:
    """Return the file that a cell names, resolved by :func:`file_path`. Raise ``ValueError`` if it is on remote storage."""
    path = file_path(text, folder)
    if is_remote(path):
        raise ValueError("is a URL; download the file to this machine and use its local path")
    return path
