"""Splits a row that lists several videos or spans, so that each part has its own cells."""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from typing import Any

from faceloom._text.captions import parse_list_cell
from faceloom._text.placeholders import split_text_by_video
from faceloom.inputs.tables import Row, plain

_OF_WHOLE = re.compile(
    r"(?:resolution|size|shape|dims?|dimensions|box|crop|roi|range|tags?|keywords|categories|topics|genres|languages)$"
)
"""Such a list may have as many items as the row has parts by chance."""
_FRAME = re.compile(r"\.(?:jpe?g|png|webp|bmp)$", re.IGNORECASE)


def list_videos(row: Row, heading: str) -> list[Any] | None:
    """The names in a cell that is a list, as Data-Juicer's ``videos``. None for any other, and for a list of frames."""
    names = parse_list_cell(row.cells.get(heading))
    if names is None or not all(isinstance(name, str | None) for name in names):
        return None
    return None if len(names) > 1 and all(_FRAME.search(name or "") for name in names) else names


def find_parallel_columns(rows: Iterable[tuple[Row, int]], others: Collection[str]) -> list[str]:
    """The headings, except ``others``, whose lists have an item for each part. ``rows`` come with their numbers of parts."""
    lists = defaultdict[str, list[tuple[list[Any], int]]](list)
    for row, parts in rows:
        for heading, cell in row.cells.items():
            if heading not in others and (items := parse_list_cell(cell)):
                lists[heading].append((items, parts))
    return [heading for heading, found in lists.items() if _is_parallel(heading, found)]


def _is_parallel(heading: str, lists: list[tuple[list[Any], int]]) -> bool:
    fitting = [parts for items, parts in lists if len(items) == parts]
    share = len(fitting) / len(lists)
    varies = len(set(fitting)) > 1
    if _OF_WHOLE.search(plain(heading)) and not isinstance(lists[0][0][0], list | tuple | dict):
        return varies and share == 1
    return share >= (2 / 3 if varies else 0.9)  # a few bad cells must not change what a column is


def split_row(row: Row, parts: int, parallel: Collection[str]) -> list[Row]:
    """A row for each part, with its own items of the ``parallel`` lists. One of another length stays whole."""
    lists = {each: items for each in parallel if len(items := parse_list_cell(row.cells.get(each)) or ()) == parts}
    if not lists:
        return [row] * parts
    return [replace(row, cells=_put(row.cells, {h: items[at] for h, items in lists.items()})) for at in range(parts)]


def split_videos(row: Row, heading: str, parallel: Collection[str], captions: Collection[str]) -> list[Row]:
    """A row for each video under ``heading``, with its share of the ``captions``. Raises :class:`BadCell`.

    An empty list gives one row without a video.
    """
    if (names := list_videos(row, heading)) is None:
        return [row]
    if not names:
        return [replace(row, cells={**row.cells, heading: None})]
    texts = {}
    for each in captions:
        if isinstance(cell := row.cells.get(each), str) and "<" in cell and parse_list_cell(cell) is None:
            try:
                texts[each] = split_text_by_video(cell, len(names))
            except ValueError as error:
                raise row.bad(each, str(error)) from None
    return [
        replace(own, cells={**own.cells, **{each: shares[at] for each, shares in texts.items()}})
        for at, own in enumerate(split_row(row, len(names), [heading, *parallel]))
    ]


def _put(cells: Mapping[str, Any], new: Mapping[str, Any], above: str = "") -> dict[str, Any]:
    """``cells`` with the ``new`` ones, whose headings may name nested keys, such as ``stats.score``."""
    return {
        key: _put(cell, new, f"{above}{key}.") if isinstance(cell, dict) else new.get(f"{above}{key}", cell)
        for key, cell in cells.items()
    }
