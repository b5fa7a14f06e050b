"""Convert the rows of a ledger of pairs that an earlier release wrote."""

from collections.abc import Iterable
from typing import Any


def upgrade_pair_row(row: dict[str, Any], sides: Iterable[str]) -> dict[str, Any]:
    """Return a row in which the state of each measured video ends with a checksum.

    Earlier releases stored ``SIZE MTIME_NS MAX_SECONDS`` alone. The size then stands in for the checksum.
    """
    if row["outcome"] == "failed":
        return row
    states = {f"{side}_state": row[f"{side}_state"].split() for side in sides}
    return row | {column: " ".join([*fields, fields[0]]) for column, fields in states.items() if len(fields) == 3}
