"""Read the columns of a measure, whether it ran during curation or later, with ``faceloom measure``.

Curation stores the values in the ledger, and a later run in ``measures/NAME/``. A user's table that was imported as
columns is stored like a later run, but need not cover the blocks that were added after it.
"""

from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any

from faceloom.errors import UserError
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.shards.format.inventory import has_file
from faceloom.shards.side_tables.measures import MEASURES_FOLDER, MeasureRecord, find_measure, read_block
from faceloom.shards.side_tables.measures import RECORD_NAME as MEASURE_RECORD
from faceloom.storage.whole_files import read_range


def read_measure_rows(dataset: Path, block: int, measure: str, columns: Sequence[str]) -> list[dict[str, Any]]:
    """Return a row with ``clip_id`` and a measure's ``columns`` for each sample of a block.

    A row may have further columns. The list is empty if the dataset lacks these columns, or if they come from an
    imported table that has no file for this block.

    Raises:
        UserError: If the measure's run is unfinished, or if the dataset has grown or was curated again since.
    """
    # Try the ledger first, and then the files of a later run.
    (table,) = LedgerTable(dataset, [block]).iter_samples(columns)
    if columns[0] not in table.column_names:
        record_file = f"{MEASURES_FOLDER}/{measure}/{MEASURE_RECORD}"
        if not has_file(dataset, record_file):
            return []
        record, unusable_reason = _load_measure_record(
            dataset, measure, _read_version(dataset / record_file), _read_version(dataset / RECORD_NAME)
        )
        if record is None or not set(columns) <= {column.name for column in record.columns}:
            return []
        if unusable_reason:
            raise UserError(unusable_reason)
        if block >= len(record.parts):
            return []
        table = read_block(dataset, record, block)
    return list(table.to_pylist())


@lru_cache(maxsize=4)
def _load_measure_record(dataset: Path, measure: str, *_versions: bytes) -> tuple[MeasureRecord | None, str | None]:
    """Return a measure's record, or None if it has none, and the reason why its values cannot be used, or None.

    The result is cached. The records of the measure and the dataset both list every block, so loading them for each
    block would take quadratic time.

    Args:
        _versions: The versions of the two records. They serve only as part of the cache key.
    """
    record = find_measure(dataset, measure)
    return record, None if record is None else record.explain_unusable(DatasetRecord.load(dataset))


def _read_version(record_path: Path) -> bytes:
    """Return the first bytes of a record file. They identify its version, because the keys are sorted and ``checksum``
    is among the first.
    """
    return read_range(record_path, 0, 256)
