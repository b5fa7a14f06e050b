"""The rows of the ledger that count, rejected and failed clips too. It reads none of the files beside the ledger."""

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.shards._decisions.places import iter_ledger_fragments, list_committed_parts
from faceloom.shards._decisions.replaced import ReplacedRows, read_replaced
from faceloom.shards._side_tables.receipts import COLUMNS, KeptOut
from faceloom.shards.dataset import ledger_path

BATCH_ROWS = 16_384
_BATCH_BLOCKS = 512  # each column of each takes memory, however few rows it has
ROW_COLUMN, PART_COLUMN = "#row", "#part"
"""Columns that a batch gets: the position of a row among the rows of all batches, and its block."""


class ClipTable:
    """The clips in these ``parts`` of the dataset ``root``, or in all that are committed now.

    A table lacks the columns that the version which wrote it did not know. Everything raises :class:`UserError` for damage.
    """

    def __init__(self, root: Path, parts: Iterable[int] | None = None) -> None:
        self.root = root
        self.parts = list_committed_parts(root) if parts is None else list(parts)
        self._sizes: dict[int, int] = {}

    @cached_property
    def replaced(self) -> ReplacedRows:
        """The rows that do not count."""
        return read_replaced(self.root)

    def iter_blocks(self, columns: Iterable[str] | None = None) -> Iterator[tuple[int, pa.Table]]:
        """Each part with its current rows. It is an error if their number has changed since an earlier call."""
        names = None if columns is None else list(dict.fromkeys([*columns, *["clip_id"] * bool(self.replaced)]))
        for part, stored in iter_ledger_fragments(self.root, names, self.parts):
            if self._sizes.setdefault(part, len(stored)) != len(stored):
                raise UserError(
                    f"{ledger_path(self.root, part)} changed while it was being read; run the command again"
                )
            yield part, self.replaced.drop_replaced(stored)

    def iter_batches(self, columns: Iterable[str] | None = None) -> Iterator[pa.Table]:
        """Whole :meth:`iter_blocks`, a few thousand rows at a time. Every call gives the same batches, and none is empty."""
        held: dict[int, pa.Table] = {}
        start = rows = 0
        for part, block in self.iter_blocks(columns):
            held[part] = block
            rows += len(block)
            if rows and (rows >= BATCH_ROWS or len(held) >= _BATCH_BLOCKS or part == self.parts[-1]):
                batch = concat_ledger_rows(held.values()).append_column(ROW_COLUMN, [np.arange(start, start + rows)])
                batch = batch.append_column(PART_COLUMN, [np.repeat(list(held), [len(each) for each in held.values()])])
                held = {}
                start = start + rows
                rows = 0
                yield batch

    def read(self, columns: Sequence[str] | None = None) -> pa.Table:
        """All :meth:`iter_blocks` in one table, with ``clip_id``."""
        names = None if columns is None else ["clip_id", *columns]
        nothing = pa.schema(dict.fromkeys(names or ["clip_id", "outcome"], pa.string())).empty_table()
        return pa.concat_tables([rows for _, rows in self.iter_blocks(names)] or [nothing], promote_options="default")

    def iter_samples(self, columns: Iterable[str] = (), taken_down: KeptOut | None = None) -> Iterator[pa.Table]:
        """For each part, the rows of the samples in its tar, replaced or not. A backup may hold what was ``taken_down``."""
        names = list(dict.fromkeys(["clip_id", *columns, "outcome", *(COLUMNS if taken_down else ())]))
        for _, rows in iter_ledger_fragments(self.root, names, self.parts):
            kept = rows.filter(pc.equal(rows["outcome"], "kept"))
            yield taken_down.without(kept) if taken_down else kept

    def find(self, ids: Iterable[str], columns: Iterable[str] = ()) -> dict[str, dict[str, Any]]:
        """The rows that have these ``ids``, replaced or not, with their ``part``."""
        asked = set(ids)
        names = list(dict.fromkeys(["clip_id", *columns]))
        return {
            row["clip_id"]: row | {"part": part}
            for part, rows in iter_ledger_fragments(self.root, names, self.parts if asked else ())
            for row in rows.filter(np.array([each in asked for each in rows["clip_id"].to_pylist()], bool)).to_pylist()
        }

    def list_columns(self) -> list[str]:
        """The columns of the last block."""
        return [
            name for _, rows in iter_ledger_fragments(self.root, None, self.parts[-1:]) for name in rows.column_names
        ]


def concat_ledger_rows(tables: Iterable[pa.Table]) -> pa.Table:
    """One table of rows of a ledger. A column that only a later version writes is null in the other rows."""
    return pa.concat_tables(tables, promote_options="permissive").combine_chunks()
