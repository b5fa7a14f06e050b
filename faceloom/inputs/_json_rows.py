"""Finds the rows of a table in JSON Lines or in a JSON document."""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from faceloom._text.cells import plain
from faceloom.errors import UserError
from faceloom.inputs.delimited import is_text, read_lines

VIDEO_LIST_HEADINGS = ("videos", "video_paths", "video_files")
"""Headings for the videos of a row. In a document, such a key may also hold the rows, or count them."""
KEY_HEADING = "key"
"""The heading for the keys of an object whose values are the rows."""
MOST_DOCUMENT_MIB = 2048
_JSON_LINES = "write one JSON object per line (in pandas: to_json(orient='records', lines=True))"
_OF_CAPTIONS = re.compile("caption|prompt|^metadata", re.IGNORECASE)
"""In a file of such a name, an object may map videos to their captions, as diffusion-pipe's does."""

NumberedRows = Iterable[tuple[int, dict[str, Any]]]


class OutOfMemory(UserError):
    """A document that may be readable on another machine, or at another time."""


def open_json_rows(path: Path, known: Callable[[Sequence[str]], int]) -> Callable[[], NumberedRows]:
    """A function that gives the rows with their lines or, in a document, their numbers from 1.

    A document is held in memory. Its rows are the objects in an array or in an object, at the top or one level down.
    ``known`` says whether keys are those of a row. Raises :class:`UserError`.
    """
    with suppress(MemoryError):  # the message is made once the half-read document is freed
        return _find_rows(path, known)
    raise OutOfMemory(
        f"{path} has {path.stat().st_size >> 20:,} MiB, and memory ran out: a JSON document is loaded whole, and takes "
        f"several times its size; free some memory, or {_JSON_LINES}, which is read line by line"
    )


def _find_rows(path: Path, known: Callable[[Sequence[str]], int]) -> Callable[[], NumberedRows]:
    first, *more = islice(filter(None, map(str.strip, read_lines(path, split_long=True))), 2)
    if more and _object(first.removesuffix(",")) is not None:
        return partial(_lines, path)
    if path.stat().st_size >> 20 > MOST_DOCUMENT_MIB:
        raise UserError(f"{path} has more than {MOST_DOCUMENT_MIB} MiB; {_JSON_LINES}")
    try:
        document = json.loads(path.read_bytes())
    except json.JSONDecodeError as error:
        raise UserError(
            f"{path}, line {error.lineno}: not valid JSON ({error.msg}); fix it, or {_JSON_LINES}"
        ) from None
    except (ValueError, RecursionError):
        raise UserError(f"{path} is not valid JSON in UTF-8; {_JSON_LINES}") from None
    rows = _members(document) if isinstance(document, list) else _rows_in(document, known, path)
    if not rows:
        raise UserError(f"{path} is not an array of objects only; {_JSON_LINES}")
    return partial(enumerate, rows, 1)


def _rows_in(document: dict[str, Any], known: Callable[[Sequence[str]], int], path: Path) -> list[dict[str, Any]]:
    def is_row(row: dict[str, Any]) -> bool:
        return bool(known([*row, *(key for cell in row.values() if isinstance(cell, dict) for key in cell)]))

    if known([key for key in document if plain(key) not in map(plain, VIDEO_LIST_HEADINGS)]):
        return [document]
    found = {key: rows for key, value in document.items() if any(map(is_row, rows := _members(value)))}
    if not found and known(list(document)):
        return _members(document) or [document]
    if not found and _OF_CAPTIONS.search(path.name) and all(isinstance(v, str | list) for v in document.values()):
        return [{"video": name, "caption": cell} for name, cell in document.items()]
    if len(found) > 1:
        told = " and ".join(map(repr, islice(found, 3)))
        raise UserError(f"{path} has tables under {told}; join them, or save each in a file of its own")
    return next(iter(found.values()), None) or _members(document) or [document]


def _members(value: object) -> list[dict[str, Any]]:
    """The objects in an array or object that holds nothing else."""
    if isinstance(value, list) and all(isinstance(row, dict) for row in value):
        return value
    if isinstance(value, dict) and all(isinstance(row, dict) for row in value.values()):
        return [{KEY_HEADING: key, **row} for key, row in value.items()]
    return []


def _lines(path: Path) -> Iterator[tuple[int, dict[str, Any]]]:
    for line, text in enumerate(read_lines(path), 1):
        if not text.strip():
            continue
        row = _object(text)
        if row is None or not is_text(text):
            raise UserError(f"{path}, line {line}: not a JSON object in UTF-8; {_JSON_LINES}")
        yield line, row


def _object(text: str) -> dict[str, Any] | None:
    try:
        found = json.loads(text)
    except (ValueError, RecursionError):
        return None
    return found if isinstance(found, dict) else None
