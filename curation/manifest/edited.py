"""Reads the columns of a manifest as meant after other programs have changed it.

pandas turns whole numbers with gaps into fractions and missing values into texts such as ``nan``, and it saves text and
durations in types of their own.
"""

import json
import math
from collections.abc import Callable, Mapping
from datetime import timedelta
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.manifest._box_values import parse_box_numbers, validate_box
from faceloom.errors import UserError
from faceloom.inputs.cell_values import is_missing, seconds, truth

_NO_VALUE = ("", "nan", "NaN", "<NA>", "NaT", "None")
"""What stands for a missing value where one may be missing. Elsewhere, only "" does: a folder may be called ``None``."""
_DEFAULTS: Mapping[str, Any] = {"t0_s": 0.0, "licence": "unknown"}
"""What a missing value means in columns that cannot be null. The others of these cannot do without a value."""


def as_meant(rows: pa.RecordBatch, field: pa.Field, place: Callable[[int], str]) -> pa.Array:
    """The column ``field`` of ``rows`` with its type and without values that mean none; all null if there is no such column.

    ``place`` names a row by its number in the batch. Raises :class:`UserError` for a value that cannot be read.
    """
    default = _DEFAULTS.get(field.name)
    if field.name not in rows.schema.names:
        return pa.array([default] * len(rows), field.type)
    column = rows[field.name]
    if column.type == field.type and not _has_gaps(column, field):
        return column
    parse = {
        pa.string(): _text,
        pa.int32(): _whole,
        pa.float64(): _seconds,
        pa.bool_(): _truth,
        pa.list_(pa.float64()): _box,
    }[field.type]
    no_value = _NO_VALUE if field.nullable else ("",)
    values = []
    for number, value in enumerate(column.to_pylist()):
        try:
            known = None if is_missing(value) or value in no_value else parse(value)
        except ValueError as error:
            raise UserError(f"{place(number)}, column {field.name}: {value!r} {error}") from None
        if known is None and default is None and not field.nullable:
            raise UserError(f"{place(number)}, column {field.name} is empty; every clip needs it")
        values.append(default if known is None else known)
    return pa.array(values, field.type)


def _has_gaps(column: pa.Array, field: pa.Field) -> bool:
    """Whether a column of the right type has values that mean none, or lacks values that it needs."""
    if column.null_count and not field.nullable:
        return True
    if pa.types.is_list(field.type):  # every box is checked
        return bool(column.null_count < len(column))
    if field.type == pa.string():
        return bool(pc.any(pc.is_in(column, pa.array(_NO_VALUE if field.nullable else ("",)))).as_py())
    return field.type == pa.float64() and not pc.all(pc.is_finite(column)).as_py()


def _text(value: object) -> str:
    if isinstance(value, dict):  # labels
        known = {name: label for name, label in value.items() if label is not None}
        return json.dumps(known, ensure_ascii=False, sort_keys=True, separators=(",", ":"))
    if isinstance(value, str | int):
        return str(value)
    if isinstance(value, float | Decimal):
        return str(int(value)) if value == int(value) else str(value)
    raise ValueError("is not a text")


def _seconds(value: object) -> float:
    if isinstance(value, str):
        return seconds(value, comma_is_decimal=False)
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, int | float | Decimal) and math.isfinite(value):
        return float(value)
    raise ValueError("is not a time in seconds")


def _whole(value: object) -> int:
    if not (text := _text(value)).isdecimal() or len(text) > 9:
        raise ValueError("is not a whole number")
    return int(text)


def _truth(value: object) -> bool:
    return truth(str(value))


def _box(value: object) -> list[float] | None:
    if isinstance(value, str):  # from a CSV file
        value = parse_box_numbers(value) or value
    if not isinstance(value, list) or not all(isinstance(each, int | float | Decimal | None) for each in value):
        raise ValueError("is not a box of four numbers")
    if all(map(is_missing, value)):
        return None
    return list(validate_box([math.nan if each is None else float(each) for each in value]))
