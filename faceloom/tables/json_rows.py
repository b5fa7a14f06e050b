"""Find the rows of a table in a JSON Lines file or in a JSON document.

In JSON, a heading is a key of the row objects.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.tables.delimited import is_text, read_lines
from faceloom.text.cells import plain
from faceloom.text.encoding import NotUnicode, decode_text

VIDEO_LIST_HEADINGS = ("videos", "video_paths", "video_files")
"""The headings under which a row may list several videos.

At the top of a JSON document, such a key may instead hold the rows, or their number.
"""
KEY_HEADING = "key"
"""If the rows are the values of an object, each row gets its key as a further cell under this heading."""
MAX_DOCUMENT_MIB = 2048
"""The maximum size of a JSON document, which has to be loaded whole."""
_JSON_LINES_ADVICE = "write one JSON object per line (in pandas: to_json(orient='records', lines=True))"
_CAPTION_FILE_NAME = re.compile("caption|prompt|^metadata", re.IGNORECASE)
"""Matches the names of files in which an object may map videos directly to their captions, as in diffusion-pipe."""

NumberedRows = Iterable[tuple[int, dict[str, Any]]]
"""Rows, each preceded by its line number or, in a JSON document, by its position from 1."""


class NotOneTable(UserError):
    """A valid JSON document holds no table, or several."""


class OutOfMemory(UserError):
    """Memory ran out while loading a JSON document. It may be readable on another machine, or at another time."""


def open_json_rows(path: Path, score_headings: Callable[[Sequence[str]], int]) -> Callable[[], NumberedRows]:
    """Open a JSON or JSON Lines table, and return a function that iterates over its numbered rows each time it is called.

    A JSON document is held in memory. Its rows are the objects in an array or an object, at the top level or one level
    down.

    Args:
        path: The file.
        score_headings: Returns a non-zero score if the given keys are those of a row.

    Raises:
        UserError: If a document is invalid or too large, or its rows cannot be identified.
    """
    with suppress(MemoryError):  # Build the message outside this block, after the half-loaded document has been freed.
        return _find_rows(path, score_headings)
    raise OutOfMemory(
        f"ran out of memory while loading {path} ({path.stat().st_size >> 20:,} MiB): a JSON document is loaded "
        f"whole, and takes several times its size; free some memory, or {_JSON_LINES_ADVICE}, which is read line by "
        "line"
    )


def _find_rows(path: Path, score_headings: Callable[[Sequence[str]], int]) -> Callable[[], NumberedRows]:
    """Tell JSON Lines from a JSON document, and return a function that iterates over the file's numbered rows."""
    # The file is JSON Lines if its first non-blank line is a whole object and another line follows. A trailing comma is
    # ignored here, so that such a file gets the error for an invalid line.
    first_line, *further_lines = islice(filter(None, map(str.strip, read_lines(path, split_long=True))), 2)
    if further_lines and _parse_object(first_line.removesuffix(",")) is not None:
        return partial(_iter_json_lines, path)
    if path.stat().st_size >> 20 > MAX_DOCUMENT_MIB:
        raise UserError(f"{path} is larger than {MAX_DOCUMENT_MIB} MiB; {_JSON_LINES_ADVICE}")
    try:
        document = json.loads(decode_text(path.read_bytes()))
    except NotUnicode as error:
        raise UserError(f"{path}, line {error.line}: {error}") from None
    except json.JSONDecodeError as error:
        raise UserError(
            f"{path}, line {error.lineno}: not valid JSON ({error.msg}); fix it, or {_JSON_LINES_ADVICE}"
        ) from None
    except ValueError, RecursionError:
        raise UserError(f"{path} is not valid JSON; {_JSON_LINES_ADVICE}") from None
    rows = (
        _list_member_objects(document)
        if isinstance(document, list)
        else _find_rows_in_object(document, score_headings, path)
    )
    if not rows:
        raise NotOneTable(f"{path} is not an array of objects only; {_JSON_LINES_ADVICE}")
    return partial(enumerate, rows, 1)


def _find_rows_in_object(
    document: dict[str, Any], score_headings: Callable[[Sequence[str]], int], path: Path
) -> list[dict[str, Any]]:
    """Return the rows in a JSON document whose top level is an object.

    The object may be a single row, hold the rows under one of its keys, have the rows as its values, or map videos to
    captions.

    Raises:
        UserError: If several of its keys hold rows.
    """

    # An object is a row if it has the required headings, possibly among the keys of a nested object.
    def is_row(row: dict[str, Any]) -> bool:
        return bool(score_headings([*row, *(key for cell in row.values() if isinstance(cell, dict) for key in cell)]))

    # The document is itself one row. A key such as `videos` does not count yet, because it may hold the rows.
    if score_headings([key for key in document if plain(key) not in map(plain, VIDEO_LIST_HEADINGS)]):
        return [document]

    # Find the keys whose values are collections of rows.
    tables = {key: rows for key, value in document.items() if any(map(is_row, rows := _list_member_objects(value)))}

    # No key holds rows, so a key such as `videos` is a heading after all, and the document is one row. But if all its
    # values are objects, these are the rows.
    if not tables and score_headings(list(document)):
        return _list_member_objects(document) or [document]
    if (
        not tables
        and _CAPTION_FILE_NAME.search(path.name)
        and all(isinstance(value, str | list) for value in document.values())
    ):
        # The file's name and values suggest a mapping from videos to captions.
        return [{"video": name, "caption": cell} for name, cell in document.items()]
    if len(tables) > 1:
        key_list = " and ".join(map(repr, islice(tables, 3)))
        raise NotOneTable(f"{path} has tables under {key_list}; merge them, or save each in a separate file")

    # Take the only table, or else the document's values if they are objects, or else the document as one row.
    return next(iter(tables.values()), None) or _list_member_objects(document) or [document]


def _list_member_objects(value: object) -> list[dict[str, Any]]:
    """Return the members of an array or an object if all of them are objects, and otherwise an empty list.

    The members of an object get their key as a cell under :data:`KEY_HEADING`.
    """
    if isinstance(value, list) and all(isinstance(row, dict) for row in value):
        return value
    if isinstance(value, dict) and all(isinstance(row, dict) for row in value.values()):
        return [{KEY_HEADING: key, **row} for key, row in value.items()]
    return []


def _iter_json_lines(path: Path) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield ``(line number, row)`` for each non-blank line. Raise :class:`UserError` if one is not a JSON object."""
    for line, text in enumerate(read_lines(path), 1):
        if not text.strip():
            continue
        if not is_text(text):
            raise UserError(f"{path}, line {line}: {NotUnicode(line)}")
        if (row := _parse_object(text)) is None:
            raise UserError(f"{path}, line {line}: not a JSON object; {_JSON_LINES_ADVICE}")
        yield line, row


def _parse_object(text: str) -> dict[str, Any] | None:
    """Parse a text as a JSON object, or return None if it is not one."""
    try:
        value = json.loads(text)
    except ValueError, RecursionError:
        return None
    return value if isinstance(value, dict) else None
