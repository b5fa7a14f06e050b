"""Regroup the batches of a ledger so that all rows of a source video arrive together, without loading the whole ledger.

This takes two passes over the ledger. In the first, :class:`SourceSurvey` notes which sources each batch contains. In
the second, :class:`SourceBatchIndex` holds rows back until their source is complete. A source is *spread* if its rows
are not within two adjacent batches. Such rows wait in a temporary file, and come last.
"""

import tempfile
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import IO

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.curation.accounting.table import source_names
from faceloom.errors import UserError
from faceloom.shards.contents.batches import NameFactorizer
from faceloom.shards.contents.ledger_table import concat_ledger_rows

SOURCE_KEY_COLUMNS = ("dataset", "source_key")
"""The ledger columns that together identify a source."""
SOURCE_NUMBER_COLUMN = "#source"
"""The column that regrouping adds. It numbers the sources from 0, in the order of their first rows in the ledger."""

_GROUP_ROWS = 65_536
"""The approximate number of rows in each table of spread sources."""
_SPOOLED_BYTES = 2**25
"""The size up to which the temporary file is kept in memory."""
_Int32Array = npt.NDArray[np.int32]


class SourceSurvey:
    """Records which sources each batch contains, during the first pass over the ledger."""

    def __init__(self) -> None:
        self._names = NameFactorizer()
        self._row_counts: list[_Int32Array] = []
        """For each batch, the number of rows of each of its sources."""

    def add(self, batch: pa.Table) -> None:
        """Record the sources of the next batch, which must have the columns :data:`SOURCE_KEY_COLUMNS`."""
        # ``dictionary`` holds the batch's distinct sources, and ``indices`` the position of each row's source in it.
        names = source_names(batch)
        self._names.add(names.dictionary)
        self._row_counts.append(np.bincount(names.indices.to_numpy()).astype(np.int32))

    def finish(self) -> "SourceBatchIndex":
        """End the first pass, and return the index that the second pass needs."""
        # Each name that was added gets its source's number, which is the same in all batches. Split these numbers by
        # batch again. The last split point is the total, which leaves an empty array to drop.
        all_source_ids = self._names.finish()
        source_ids_by_batch = np.split(
            all_source_ids, np.cumsum([len(row_counts) for row_counts in self._row_counts], dtype=int)
        )[:-1]

        # Find each source's first batch, last batch and number of rows. A source without rows so far is new.
        first_batch, due_batch, num_rows = (
            np.zeros(int(all_source_ids.max(initial=-1)) + 1, np.int32) for _ in range(3)
        )
        for batch_index, (source_ids, row_counts) in enumerate(zip(source_ids_by_batch, self._row_counts, strict=True)):
            first_batch[source_ids[num_rows[source_ids] == 0]] = batch_index
            due_batch[source_ids] = batch_index
            num_rows[source_ids] += row_counts
        self._row_counts.clear()

        # Spread sources are due after the last batch, in groups of a similar size.
        is_spread = due_batch - first_batch > 1
        due_batch[is_spread] = len(source_ids_by_batch) + np.cumsum(num_rows[is_spread]) // _GROUP_ROWS
        return SourceBatchIndex(source_ids_by_batch, due_batch)


class SourceBatchIndex:
    """Knows after which batch each source is complete. Its length is the number of sources.

    Args:
        numbers: For each batch, the numbers of its sources, in the order in which they first occur in it.
        due: For each source, the index of the batch that completes it. For a spread source, it is a group index that
            lies beyond the last batch.
    """

    def __init__(self, numbers: list[_Int32Array], due: _Int32Array) -> None:
        self._numbers = numbers
        self._due = due

    def __len__(self) -> int:
        return len(self._due)

    def regroup_by_source(self, batches: Iterable[pa.Table]) -> Iterator[pa.Table]:
        """Yield the rows in tables that never split a source, with the column :data:`SOURCE_NUMBER_COLUMN` added.

        Args:
            batches: The same batches as in the first pass, in the same order.

        Raises:
            UserError: If the temporary file for the rows of spread sources cannot be written.
        """
        waiting_rows: defaultdict[int, list[pa.Table]] = defaultdict(list)
        spilled_locations: defaultdict[int, list[tuple[int, int]]] = defaultdict(list)
        with tempfile.SpooledTemporaryFile(_SPOOLED_BYTES) as file:
            for batch_index, (batch, batch_source_ids) in enumerate(zip(batches, self._numbers, strict=True)):
                row_source_ids = batch_source_ids[source_names(batch).indices.to_numpy()]
                for due_batch, rows in _group_rows(
                    batch.append_column(SOURCE_NUMBER_COLUMN, [row_source_ids]), self._due[row_source_ids]
                ):
                    if due_batch < len(self._numbers):
                        waiting_rows[due_batch].append(rows)
                    else:
                        spilled_locations[due_batch].append(_spill_rows(file, rows))
                if batch_index in waiting_rows:
                    yield concat_ledger_rows(waiting_rows.pop(batch_index))
            for _, locations in sorted(spilled_locations.items()):
                yield concat_ledger_rows(_load_spilled_rows(file, *location) for location in locations)


def _group_rows(rows: pa.Table, keys: _Int32Array) -> Iterator[tuple[int, pa.Table]]:
    """Yield each distinct key with its rows, in ascending order. There is one non-negative key per row."""
    if np.any(keys[1:] < keys[:-1]):
        order = np.argsort(keys, kind="stable")
        rows = rows.take(order)
        keys = keys[order]

    # A group starts wherever the key changes. The prepended -1 makes the first row such a start.
    for start, stop in pairwise([*np.flatnonzero(np.diff(keys, prepend=-1)).tolist(), len(keys)]):
        yield int(keys[start]), rows.slice(start, stop - start)


def _spill_rows(file: IO[bytes], rows: pa.Table) -> tuple[int, int]:
    """Append rows to the temporary file, and return their offset and size in bytes."""
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, rows.schema) as writer:
        writer.write_table(rows)
    try:
        location = file.tell(), file.write(sink.getvalue())
        file.flush()
    except OSError as error:
        raise UserError(
            f"cannot write a temporary file: {error}; free some space, or set TMPDIR to another folder"
        ) from None
    return location


def _load_spilled_rows(file: IO[bytes], offset: int, size: int) -> pa.Table:
    """Read back the rows that :func:`_spill_rows` wrote at this offset."""
    file.seek(offset)
    return pa.ipc.open_stream(file.read(size)).read_all()
