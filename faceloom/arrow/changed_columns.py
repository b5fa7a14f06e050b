"""Add or replace the columns of an Arrow table by name."""

import pyarrow as pa


def with_columns(table: pa.Table, **columns: object) -> pa.Table:
    """Return ``table`` with the given arrays as columns. A column that already exists keeps its position and its type."""
    for name, values in zip(columns, pa.table(columns).columns, strict=True):
        if (index := table.schema.get_field_index(name)) < 0:
            table = table.append_column(name, values)
        else:
            table = table.set_column(index, table.field(index), values.cast(table.field(index).type))
    return table
