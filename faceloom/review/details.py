"""Cache per-sample data that is only needed for the samples on screen, such as captions.

The data is stored in one table per block, which is read when one of the block's samples is requested.
"""

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.storage.whole_files import map_blocks

_MAX_CACHED_SAMPLES = 100_000
"""Once the cache holds more samples than this, the next fetch empties it."""


class SampleDetailCache:
    """Maps the row number of a sample in the review to its row in a per-block table, which is read on demand.

    Args:
        root: The folder that holds the tables. If it is remote, several blocks are read concurrently.
        locate: Returns the block and the sample id for a row number.
        read: Returns the table of a block, which must have the column ``clip_id``.
    """

    def __init__(self, root: Path, locate: Callable[[int], tuple[int, str]], read: Callable[[int], pa.Table]) -> None:
        self._root = root
        self._locate = locate
        self._read_table = read
        self._details_by_row: dict[int, dict[str, Any]] = {}

    def fetch(self, rows: Iterable[int]) -> None:
        """Load these samples into the cache, reading each block once. Raise :class:`UserError` if a table is damaged."""
        if len(self._details_by_row) > _MAX_CACHED_SAMPLES:
            self._details_by_row.clear()
        rows_by_block: dict[int, dict[str, int]] = {}
        for row in (row for row in rows if row not in self._details_by_row):
            block, clip_id = self._locate(row)
            rows_by_block.setdefault(block, {})[clip_id] = row

        def read_block_details(block: int) -> dict[int, dict[str, Any]]:
            table = self._read_table(block)
            requested_rows = table.filter(pc.is_in(table["clip_id"], pa.array(list(rows_by_block[block]))))
            details_by_id = {details["clip_id"]: details for details in requested_rows.to_pylist()}
            return {row: details_by_id.get(clip_id, {}) for clip_id, row in rows_by_block[block].items()}

        for block_details in map_blocks(self._root, read_block_details, rows_by_block):
            self._details_by_row |= block_details

    def __getitem__(self, row: int) -> dict[str, Any]:
        """Return the sample's row of its block's table, or an empty dictionary if the table lacks the sample."""
        if row not in self._details_by_row:
            self.fetch([row])
        return self._details_by_row[row]
