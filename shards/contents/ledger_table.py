"""Read a dataset's ledger, including the rows of rejected and failed videos.

Unlike ``table.py``, this module reads none of the side tables. A row has a sample in its block's tar if its ``outcome``
is ``kept``.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.shards.dataset import ledger_path
from faceloom.shards.decisions.places import iter_ledger_fragments, list_committed_blocks
from faceloom.shards.decisions.replaced import ReplacedRows, read_replaced
from faceloom.shards.side_tables.receipts import COLUMNS, TakedownKeys

BATCH_ROWS = 16_384
"""A batch is finished once it has at least this many rows."""
_MAX_BATCH_BLOCKS = 512
"""A batch is also finished at this many blocks, because each column of each block takes memory, however few rows it has."""
ROW_COLUMN = "#row"
"""The added column of a batch with each row's position among the rows of all batches."""
BLOCK_COLUMN = "#part"
"""The added column of a batch with the number of each row's block."""


class LedgerTable:
    """Reads the ledger of the dataset ``root``. Its methods raise :class:`UserError` if the ledger is damaged.

    A returned table lacks the columns that the version which wrote its rows did not know.

    Args:
        blocks: The blocks to read. By default, all that are committed now.
    """

    def __init__(self, root: Path, blocks: Iterable[int] | None = None) -> None:
        self.root = root
        self.blocks = list_committed_blocks(root) if blocks is None else list(blocks)
        self._num_rows_by_block: dict[int, int] = {}

    @cached_property
    def replaced(self) -> ReplacedRows:
        """The dataset's replaced rows, which do not count."""
        return read_replaced(self.root)

    def iter_blocks(self, columns: Iterable[str] | None = None) -> Iterator[tuple[int, pa.Table]]:
        """Yield the number of each block with its rows that are not replaced.

        Raises:
            UserError: If a block has another number of rows than in an earlier call.
        """
        # Replaced rows are recognised by `clip_id`, so read it too if there are any. `self.replaced` is false
        # otherwise.
        column_names = None if columns is None else list(dict.fromkeys([*columns, *["clip_id"] * bool(self.replaced)]))
        for block, fragment in iter_ledger_fragments(self.root, column_names, self.blocks):
            if self._num_rows_by_block.setdefault(block, len(fragment)) != len(fragment):
                raise UserError(
                    f"{ledger_path(self.root, block)} changed while it was being read; run the command again"
                )
            yield block, self.replaced.drop_replaced(fragment)

    def iter_batches(self, columns: Iterable[str] | None = None) -> Iterator[pa.Table]:
        """Yield the rows that are not replaced in batches of whole blocks, with :data:`ROW_COLUMN` and
        :data:`BLOCK_COLUMN` added.

        Every call gives the same batches, and none is empty.
        """
        pending_blocks: dict[int, pa.Table] = {}
        start = num_rows = 0
        for block_number, block in self.iter_blocks(columns):
            pending_blocks[block_number] = block
            num_rows += len(block)
            if num_rows and (
                num_rows >= BATCH_ROWS or len(pending_blocks) >= _MAX_BATCH_BLOCKS or block_number == self.blocks[-1]
            ):
                batch = concat_ledger_rows(pending_blocks.values()).append_column(
                    ROW_COLUMN, [np.arange(start, start + num_rows)]
                )
                batch = batch.append_column(
                    BLOCK_COLUMN,
                    [
                        np.repeat(
                            list(pending_blocks), [len(pending_block) for pending_block in pending_blocks.values()]
                        )
                    ],
                )
                pending_blocks = {}
                start = start + num_rows
                num_rows = 0
                yield batch

    def read(self, columns: Sequence[str] | None = None) -> pa.Table:
        """Return all rows that are not replaced in one table, with ``clip_id`` and ``columns``, or with all columns."""
        column_names = None if columns is None else ["clip_id", *columns]
        empty_table = pa.schema(dict.fromkeys(column_names or ["clip_id", "outcome"], pa.string())).empty_table()
        return pa.concat_tables(
            [rows for _, rows in self.iter_blocks(column_names)] or [empty_table], promote_options="default"
        )

    def iter_samples(self, columns: Iterable[str] = (), taken_down: TakedownKeys | None = None) -> Iterator[pa.Table]:
        """Yield, for each block, the rows of the samples in its tar, including replaced ones.

        Args:
            columns: The columns to read in addition to ``clip_id`` and ``outcome``.
            taken_down: What takedowns have removed. Such rows are omitted, since a restored backup may still hold them.
        """
        # `COLUMNS` are those by which `taken_down` recognises a removed row. That object is false if nothing was taken
        # down.
        column_names = list(dict.fromkeys(["clip_id", *columns, "outcome", *(COLUMNS if taken_down else ())]))
        for _, rows in iter_ledger_fragments(self.root, column_names, self.blocks):
            kept_rows = rows.filter(pc.equal(rows["outcome"], "kept"))
            yield taken_down.without(kept_rows) if taken_down else kept_rows

    def find(self, ids: Iterable[str], columns: Iterable[str] = ()) -> dict[str, dict[str, Any]]:
        """Return the rows with the given ids, including replaced ones, by id. Each has ``clip_id``, ``columns`` and its
        ``part``.
        """
        wanted_ids = set(ids)
        column_names = list(dict.fromkeys(["clip_id", *columns]))
        return {
            row["clip_id"]: row | {"part": block}
            for block, rows in iter_ledger_fragments(self.root, column_names, self.blocks if wanted_ids else ())
            for row in rows.filter(
                np.array([clip_id in wanted_ids for clip_id in rows["clip_id"].to_pylist()], bool)
            ).to_pylist()
        }

    def list_columns(self) -> list[str]:
        """Return the column names of the last block, or an empty list if there is no block."""
        return [
            name for _, rows in iter_ledger_fragments(self.root, None, self.blocks[-1:]) for name in rows.column_names
        ]


def concat_ledger_rows(tables: Iterable[pa.Table]) -> pa.Table:
    """Concatenate tables of ledger rows. A column that only a later version writes is null in the rows that lack it."""
    return pa.concat_tables(tables, promote_options="permissive").combine_chunks()
