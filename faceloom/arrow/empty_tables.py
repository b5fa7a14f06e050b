"""Create empty tables without importing pandas."""

import pyarrow as pa


def make_empty_table(schema: pa.Schema) -> pa.Table:
    """Return a table without rows, equal to ``schema.empty_table()``.

    That method converts Python lists, and PyArrow imports pandas on its first conversion. This would be a third of the
    time of ``faceloom verify``, which converts nothing else.
    """
    return pa.Table.from_arrays([pa.nulls(0, field.type) for field in schema], schema=schema)
