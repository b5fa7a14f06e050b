"""Reads numbers, times and paths as people and spreadsheets write them.

Each function raises ``ValueError`` for what could mean two things or nothing. Its message continues "'1,500' …" and says what
to write instead.
"""

import math
import os
import re
import unicodedata
from contextlib import suppress
from decimal import Decimal
from pathlib import Path
from urllib.parse import unquote

from faceloom._text.cells import guarded as guarded
from faceloom._text.cells import unguarded as unguarded
from faceloom.storage._archives.names import split_member_path
from faceloom.storage.location import is_remote, location

_NUMBER = re.compile(r"[+-]?\d+(\.\d*)?(e[+-]?\d+)?|[+-]?\.\d+(e[+-]?\d+)?", re.IGNORECASE)
_GROUPED = re.compile(r"[+-]?\d{1,3}([.,])\d{3}(?:\1\d{3})*(?!\1)([.,]\d+)?")
_SPACED = re.compile(r"[+-]?[1-9]\d{0,2}([\s'’])\d{3}(?:\1\d{3})*(?:[.,]\d+)?")
_WHOLE = re.compile(r"\+?(\d+)([.,]0{0,2})?")
_ROUNDED = re.compile(r"\+?(\d)(?:[.,](\d+))?e\+?(\d+)", re.IGNORECASE)
_CLOCK = re.compile(r"(?:(\d+) days?,? )?(?:(\d+):)?(\d+):(\d\d?(?:[.,]\d+)?)")
_WINDOWS = re.compile(r"[A-Za-z]:[\\/]|\\\\")


def is_missing(value: object) -> bool:
    """Whether a cell of a typed table has no value: null, or the "not a number" that pandas makes of it."""
    return value is None or (isinstance(value, float | Decimal) and math.isnan(value))


def ungroup(text: str) -> str:
    """``1 200,5`` or ``1'200.5`` as ``1200.5``; any other text as it is."""
    return text.replace(found[1], "").replace(",", ".") if (found := _SPACED.fullmatch(text)) else text


def number(text: str, *, comma_is_decimal: bool) -> float:
    """A finite number. ``comma_is_decimal`` says how to read ``1,500``, which else could be 1.5 or 1500."""
    plain = ungroup(unicodedata.normalize("NFKC", text))
    grouped = _GROUPED.fullmatch(plain)
    if grouped and (grouped[2] or plain.count(grouped[1]) > 1):  # 1,234.5 and 1.234.567 leave no doubt
        plain = plain.replace(grouped[1], "").replace(",", ".")
    elif grouped and grouped[1] == "," and not comma_is_decimal and not plain.lstrip("+-").startswith("0"):
        raise ValueError("can mean a fraction or thousands; write it with a decimal point and without commas")
    elif plain.count(",") == 1:
        plain = plain.replace(",", ".")
    if not _NUMBER.fullmatch(plain) or abs(float(plain)) == float("inf"):
        raise ValueError("is not a number")
    return float(plain)


def whole(text: str) -> int:
    """A whole number of 0 or more, also as pandas (``7.0``) and spreadsheets (``1.2E+01``) write it if no digit is lost."""
    plain = ungroup(unicodedata.normalize("NFKC", text))
    if found := _WHOLE.fullmatch(plain):
        return int(found[1])
    if found := _ROUNDED.fullmatch(plain):
        digits = found[2] or ""
        exponent = int(found[3])
        if exponent <= len(digits) and not digits[exponent:].strip("0"):
            return int(found[1] + digits[:exponent])
        raise ValueError("may have been rounded by a spreadsheet; write all its digits")
    raise ValueError("is not a whole number of 0 or more")


def seconds(text: str, *, comma_is_decimal: bool) -> float:
    """A time as seconds: ``90``, ``90.5``, ``1:30``, ``0:01:30.500``, also with ``s`` or as pandas writes a duration."""
    if clock := _CLOCK.fullmatch(text):
        days, hours, minutes, rest = (float((part or "0").replace(",", ".")) for part in clock.groups())
        if rest >= 60 or (clock[2] and minutes >= 60):
            raise ValueError("has 60 or more seconds or minutes; write hh:mm:ss.fff")
        return ((days * 24 + hours) * 60 + minutes) * 60 + rest
    if ":" in text:
        raise ValueError("is not a time; write seconds, mm:ss or hh:mm:ss.fff")
    found = number(re.sub(r"\s*s(ec(onds?)?)?$", "", text), comma_is_decimal=comma_is_decimal)
    if found < 0:
        raise ValueError("is before the beginning of the video")
    return found


def truth(text: str) -> bool:
    """``True``, ``false``, ``1`` or ``0``, also as the fraction that pandas makes of it."""
    known = {"true": True, "1": True, "1.0": True, "false": False, "0": False, "0.0": False}
    if text.lower() not in known:
        raise ValueError("is neither true nor false")
    return known[text.lower()]


def file_path(text: str, folder: Path) -> Path:
    """The file that a cell names: relative to ``folder``, below the home folder (``~``), absolute, or behind a URL.

    If there is no file of exactly that name, one is taken whose name differs only in what systems change: backslashes, the
    Unicode form of accents, or the escapes of a ``file://`` URL.
    """
    if _WINDOWS.match(text):
        raise ValueError(
            "is a Windows path; write where the file is on this machine, for example relative to the table's folder"
        )
    if inside := split_member_path(text):
        return location(f"{file_path(inside[0], folder)}!/{inside[1]}")
    where = location(text)
    if is_remote(where):
        return where
    if is_remote(folder):
        return where if where.is_absolute() else folder / where.as_posix().replace("\\", "/")
    exact = folder / where
    if os.path.exists(exact):  # noqa: PTH110 - raises nothing on a closed folder
        return exact
    tried = str(where)
    with suppress(RuntimeError):  # a name that begins with ~, and is not that of a user
        where = where.expanduser()
    written = str(where)
    slashes = written.replace("\\", "/")
    others = [slashes, unicodedata.normalize("NFC", slashes), unicodedata.normalize("NFD", slashes)]
    if text.lower().startswith("file:"):
        others.append(unquote(written))
    for other in dict.fromkeys(others):
        if other != tried and os.path.exists(folder / other):  # noqa: PTH110
            return folder / other
    return folder / slashes


def local_file(text: str, folder: Path) -> Path:
    """As :func:`file_path`, for a file that must be on this machine."""
    path = file_path(text, folder)
    if is_remote(path):
        raise ValueError("is a URL; copy the file to this machine and name the copy")
    return path
