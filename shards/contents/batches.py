"""Find rows and number names across the batches of a ledger, which need not fit into memory."""

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.shards.contents.ledger_table import ROW_COLUMN


def locate_rows_in_batch(batch: pa.Table, rows: npt.NDArray[np.int64]) -> npt.NDArray[np.int64]:
    """Return the positions within ``batch`` of those ledger rows that it contains.

    Args:
        batch: A batch of :meth:`LedgerTable.iter_batches`. It is never empty, and its :data:`ROW_COLUMN` numbers the rows
            consecutively across all batches.
        rows: Sorted row numbers, counted across all batches.
    """
    start: int = batch[ROW_COLUMN][0].as_py()
    first, stop = np.searchsorted(rows, [start, start + len(batch)])
    return rows[first:stop] - start


class NameFactorizer:
    """Assigns an integer code to each distinct name, for names that arrive in batches.

    It stores only their 64-bit hashes, because ten million names take gigabytes. The chance that any two of ten million
    names get the same code is three in a million.
    """

    def __init__(self) -> None:
        self._hashes = [np.zeros(0, np.int64)]

    def add(self, names: pa.Array | pa.ChunkedArray) -> None:
        """Append a batch of names."""
        self._hashes.append(np.fromiter(map(hash, names.to_numpy(zero_copy_only=False)), np.int64, len(names)))

    def finish(self) -> npt.NDArray[np.int32]:
        """Return a code for each name that was added. Call this only once.

        Equal names get equal codes. The codes count from 0, in the order in which the names first appear.
        """
        hashes = np.concatenate(self._hashes)
        self._hashes.clear()

        # Sort the hashes, so that equal names form groups.
        order = np.argsort(hashes).astype(np.int32)
        hashes.sort()
        is_group_start = np.ones(len(order), bool)
        is_group_start[1:] = hashes[1:] != hashes[:-1]
        del hashes  # np.unique would need three times the memory

        # Find the position at which each name first occurs. `reduceat` gives the smallest original position in each
        # group, and the running count of group starts gives each hash its group.
        first_occurrence = np.empty_like(order)
        first_occurrence[order] = np.minimum.reduceat(order, np.flatnonzero(is_group_start))[
            np.cumsum(is_group_start, dtype=np.int32) - 1
        ]

        # Number the first occurrences in order, and give every name the number of its first occurrence.
        return (np.cumsum(first_occurrence == np.arange(len(first_occurrence), dtype=np.int32), dtype=np.int32) - 1)[
            first_occurrence
        ]
