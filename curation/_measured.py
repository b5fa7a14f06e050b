"""Reads the columns of a measure, whether curation or ``faceloom measure`` made them."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from faceloom.curation.ledger import read_fragments
from faceloom.errors import UserError
from faceloom.shards._format.measures import find_measure, read_part
from faceloom.shards.dataset import DatasetRecord, ledger_path


def measured_rows(dataset: Path, part: int, measure: str, columns: Sequence[str]) -> list[dict[str, Any]]:
    """The rows of ``part`` with ``clip_id`` and these ``columns`` of a measure; none if the dataset lacks it.

    Raises :class:`UserError` if the measuring is unfinished.
    """
    (table,) = read_fragments([ledger_path(dataset, part)], ["clip_id", *columns])
    if columns[0] not in table.column_names:
        record = find_measure(dataset, measure)
        if record is None or not set(columns) <= {column.name for column in record.columns}:
            return []
        if why := record.shortfall(DatasetRecord.load(dataset)):
            raise UserError(why)
        if part >= len(record.parts):
            return []
        table = read_part(dataset, record, part)
    return list(table.to_pylist())
