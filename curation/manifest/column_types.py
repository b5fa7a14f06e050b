"""Restore the intended types and values of a manifest's columns after another program has edited the file.

For example, pandas turns integer columns with missing values into floats, writes missing values as texts such as
``nan``, and saves text and durations in types of its own.
"""

import json
import math
from collections.abc import Callable, Mapping
from datetime import timedelta
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.manifest.box_values import parse_box_numbers, validate_box
from faceloom.errors import UserError
from faceloom.tables.cell_values import is_missing, seconds, truth

_NULL_TEXTS = ("", "nan", "NaN", "<NA>", "NaT", "None")
"""The texts that mean null in a nullable column. In other columns only "" does, because a folder may be called ``None``."""
_DEFAULTS: Mapping[str, Any] = {"t0_s": 0.0, "licence": "unknown"}
"""The values that replace nulls in non-nullable columns. The other non-nullable columns need a value in every row."""


def as_meant(rows: pa.RecordBatch, field: pa.Field, place: Callable[[int], str]) -> pa.Array:
    """Return one column of ``rows`` in the manifest's type, with placeholders such as ``nan`` treated as missing values.

    Missing values become the column's default if it has one, and null otherwise. An absent column is filled in the same
    way.

    Args:
        rows: A batch as it is stored in the file.
        field: The column's field in the manifest's schema.
        place: Maps a row's index in the batch to its location, for error messages.

    Raises:
        UserError: If a value cannot be parsed, or if a required cell is empty.
    """
    default = _DEFAULTS.get(field.name)
    if field.name not in rows.schema.names:
        return pa.array([default] * len(rows), field.type)
    column = rows[field.name]
    if column.type == field.type and not _needs_parsing(column, field):
        return column

    parse = {
        pa.string(): _parse_text,
        pa.int32(): _parse_whole_number,
        pa.float64(): _parse_seconds,
        pa.bool_(): _parse_bool,
        pa.list_(pa.float64()): _parse_box,
    }[field.type]
    null_texts = _NULL_TEXTS if field.nullable else ("",)
    values = []
    for index, value in enumerate(column.to_pylist()):
        try:
            parsed_value = None if is_missing(value) or value in null_texts else parse(value)
        except ValueError as error:
            raise UserError(f"{place(index)}, column {field.name}: {value!r} {error}") from None
        if parsed_value is None and default is None and not field.nullable:
            raise UserError(f"{place(index)}, column {field.name} is empty; it is required in every row")
        values.append(default if parsed_value is None else parsed_value)
    return pa.array(values, field.type)


def _needs_parsing(column: pa.Array, field: pa.Field) -> bool:
    """Return whether a column of the right type must still be checked value by value.

    That is so if it has placeholders for null, non-finite numbers, forbidden nulls, or any box.
    """
    if column.null_count and not field.nullable:
        return True
    if pa.types.is_list(field.type):  # Every box is validated.
        return bool(column.null_count < len(column))
    if field.type == pa.string():
        return bool(pc.any(pc.is_in(column, pa.array(_NULL_TEXTS if field.nullable else ("",)))).as_py())
    return field.type == pa.float64() and not pc.all(pc.is_finite(column)).as_py()


def _parse_text(value: object) -> str:
    """Convert a cell to text. A dict of labels becomes JSON, and a whole number loses its ``.0``."""
    if isinstance(value, dict):
        present_labels = {name: label for name, label in value.items() if label is not None}
        return json.dumps(present_labels, ensure_ascii=False, sort_keys=True, separators=(",", ":"))
    if isinstance(value, str | int):
        return str(value)
    if isinstance(value, float | Decimal):
        return str(int(value)) if value == int(value) else str(value)
    raise ValueError("is not text")


def _parse_seconds(value: object) -> float:
    """Convert a text, a ``timedelta`` or a finite number to seconds, or raise ``ValueError``."""
    if isinstance(value, str):
        return seconds(value, comma_is_decimal=False)
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, int | float | Decimal) and math.isfinite(value):
        return float(value)
    raise ValueError("is not a time in seconds")


def _parse_whole_number(value: object) -> int:
    """Convert a cell to a non-negative integer of at most nine digits, or raise ``ValueError``."""
    if not (text := _parse_text(value)).isdecimal() or len(text) > 9:
        raise ValueError("is not a whole number")
    return int(text)


def _parse_bool(value: object) -> bool:
    """Convert a cell such as ``True``, ``false``, ``1`` or ``0.0`` to a bool, or raise ``ValueError``."""
    return truth(str(value))


def _parse_box(value: object) -> list[float] | None:
    """Convert a cell to a validated box, or to None if all its items are missing. Raise ``ValueError`` if it is not a
    box.
    """
    if isinstance(value, str):  # A CSV file stores the list as text.
        value = parse_box_numbers(value) or value
    if not isinstance(value, list) or not all(
        isinstance(coordinate, int | float | Decimal | None) for coordinate in value
    ):
        raise ValueError("is not a box of four numbers")
    if all(map(is_missing, value)):
        return None
    corners = [math.nan if coordinate is None else float(coordinate) for coordinate in value]
    return list(validate_box(corners, allows_point=True))
