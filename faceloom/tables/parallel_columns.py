"""Split a table row that lists several videos or time spans into one row for each of these *parts*.

A column is *parallel* if its cells are lists with one item per part. Each new row gets its own item from such a column,
and a copy of the other cells. ``parse_list_cell`` also recognises a list that is written as text, as JSON, pandas or
NumPy write it, and returns None for any other cell.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from typing import Any

from faceloom.tables.tables import Row
from faceloom.text.captions import parse_list_cell
from faceloom.text.cells import plain
from faceloom.text.placeholders import split_text_by_video

_WHOLE_ROW_HEADING = re.compile(
    r"(?:resolution|size|shape|dims?|dimensions|box|crop|roi|range|tags?|keywords|categories|topics|genres|languages)$"
)
"""Matches the headings of lists that usually describe the whole row. Their length may equal the number of parts by
chance.
"""
_IMAGE_SUFFIX = re.compile(r"\.(?:jpe?g|png|webp|bmp)$", re.IGNORECASE)


def list_videos(row: Row, heading: str) -> list[Any] | None:
    """Return the video names in a cell that holds a list, like Data-Juicer's ``videos``.

    Returns None if the cell is not a list of names, or if it lists several images, which are the frames of one video.
    """
    names = parse_list_cell(row.cells.get(heading))
    if names is None or not all(isinstance(name, str | None) for name in names):
        return None
    return None if len(names) > 1 and all(_IMAGE_SUFFIX.search(name or "") for name in names) else names


def find_parallel_columns(rows: Iterable[tuple[Row, int]], excluded_headings: Collection[str]) -> list[str]:
    """Return the headings of the columns whose lists have one item for each part of their row.

    Args:
        rows: Some rows of the table, each with its number of parts.
        excluded_headings: The columns to ignore.
    """
    lists_by_heading = defaultdict[str, list[tuple[list[Any], int]]](list)
    for row, num_parts in rows:
        for heading, cell in row.cells.items():
            if heading not in excluded_headings and (items := parse_list_cell(cell)):
                lists_by_heading[heading].append((items, num_parts))
    return [heading for heading, column_lists in lists_by_heading.items() if _is_parallel(heading, column_lists)]


def _is_parallel(heading: str, lists: list[tuple[list[Any], int]]) -> bool:
    """Return whether a column's lists match their rows' numbers of parts too often for that to be chance.

    Args:
        heading: The column's heading.
        lists: Each non-empty list in the column, with the number of parts of its row.
    """
    matching_lengths = [num_parts for items, num_parts in lists if len(items) == num_parts]
    matching_fraction = len(matching_lengths) / len(lists)
    lengths_vary = len(set(matching_lengths)) > 1

    # Matches at several different lengths are unlikely to be chance, so they count as stronger evidence. A flat list
    # under a heading such as `resolution` needs that evidence, and must match in every row. A list of lists under such
    # a heading is judged like any other column.
    if _WHOLE_ROW_HEADING.search(plain(heading)) and not isinstance(lists[0][0][0], list | tuple | dict):
        return lengths_vary and matching_fraction == 1
    return matching_fraction >= (2 / 3 if lengths_vary else 0.9)  # a few bad cells must not change what a column is


def split_row(row: Row, num_parts: int, parallel_headings: Collection[str]) -> list[Row]:
    """Return one row per part, each with its own item from the parallel columns. A list of another length stays whole."""
    lists = {
        heading: items
        for heading in parallel_headings
        if len(items := parse_list_cell(row.cells.get(heading)) or ()) == num_parts
    }
    if not lists:
        return [row] * num_parts
    return [
        replace(row, cells=_replace_cells(row.cells, {heading: items[part_index] for heading, items in lists.items()}))
        for part_index in range(num_parts)
    ]


def split_videos(
    row: Row, heading: str, parallel_headings: Collection[str], caption_headings: Collection[str]
) -> list[Row]:
    """Return one row for each video that a row lists. An empty list gives one row without a video.

    Args:
        row: The row. It is returned unchanged if its cell is not a list of videos.
        heading: The column that lists the videos.
        parallel_headings: The columns whose lists have one item per video.
        caption_headings: The caption columns. A caption with placeholders for the videos is divided among them.

    Raises:
        BadCell: If the placeholders in a caption do not match the videos.
    """
    if (names := list_videos(row, heading)) is None:
        return [row]
    if not names:
        return [replace(row, cells={**row.cells, heading: None})]

    # Placeholders are tags in angle brackets, as in Data-Juicer, of which the n-th stands for the n-th video. Captions
    # that are lists are left to `split_row`.
    texts = {}
    for caption_heading in caption_headings:
        if isinstance(cell := row.cells.get(caption_heading), str) and "<" in cell and parse_list_cell(cell) is None:
            try:
                texts[caption_heading] = split_text_by_video(cell, len(names))
            except ValueError as error:
                raise row.bad(caption_heading, str(error)) from None
    return [
        replace(
            video_row,
            cells={
                **video_row.cells,
                **{caption_heading: video_texts[video_index] for caption_heading, video_texts in texts.items()},
            },
        )
        for video_index, video_row in enumerate(split_row(row, len(names), [heading, *parallel_headings]))
    ]


def _replace_cells(cells: Mapping[str, Any], replacements: Mapping[str, Any], key_prefix: str = "") -> dict[str, Any]:
    """Return a copy of a row's cells with some values replaced. A heading such as ``stats.score`` names a nested key."""
    return {
        key: _replace_cells(cell, replacements, f"{key_prefix}{key}.")
        if isinstance(cell, dict)
        else replacements.get(f"{key_prefix}{key}", cell)
        for key, cell in cells.items()
    }
