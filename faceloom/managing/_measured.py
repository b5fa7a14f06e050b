"""Reads the columns of a measure, whether curation or ``faceloom measure`` made them."""

from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.inventory import has_file
from faceloom.shards._side_tables.measures import MEASURES_FOLDER, MeasureRecord, find_measure, read_part
from faceloom.shards._side_tables.measures import RECORD_NAME as MEASURE_RECORD
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.storage._whole_files import read_range


def read_measure_rows(dataset: Path, part: int, measure: str, columns: Sequence[str]) -> list[dict[str, Any]]:
    """The samples of ``part`` with ``clip_id`` and these ``columns`` of a measure; none if the dataset lacks it.

    Raises :class:`UserError` if the measuring is unfinished.
    """
    (table,) = ClipTable(dataset, [part]).iter_samples(columns)
    if columns[0] not in table.column_names:
        file = f"{MEASURES_FOLDER}/{measure}/{MEASURE_RECORD}"
        if not has_file(dataset, file):
            return []
        record, shortfall = _load(dataset, measure, _read_version(dataset / file), _read_version(dataset / RECORD_NAME))
        if record is None or not set(columns) <= {column.name for column in record.columns}:
            return []
        if shortfall:
            raise UserError(shortfall)
        if part >= len(record.parts):
            return []
        table = read_part(dataset, record, part)
    return list(table.to_pylist())


@lru_cache(maxsize=4)
def _load(dataset: Path, measure: str, *_versions: bytes) -> tuple[MeasureRecord | None, str | None]:
    """Both records list every part, so loading them for each part would take quadratic time."""
    record = find_measure(dataset, measure)
    return record, None if record is None else record.explain_unusable(DatasetRecord.load(dataset))


def _read_version(record: Path) -> bytes:
    """The start of a record. Its keys are sorted, so that has its ``checksum``."""
    return read_range(record, 0, 256)
