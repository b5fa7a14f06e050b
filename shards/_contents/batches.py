"""Numbers and finds rows across the batches of a ledger, which need not fit into memory."""

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.shards._contents.clips import ROW_COLUMN


def locate_rows_in_batch(batch: pa.Table, rows: npt.NDArray[np.int64]) -> npt.NDArray[np.int64]:
    """The positions in ``batch`` of those of the ledger's ascending ``rows`` that it has."""
    start: int = batch[ROW_COLUMN][0].as_py()
    first, stop = np.searchsorted(rows, [start, start + len(batch)])
    return rows[first:stop] - start


class NameFactorizer:
    """Numbers names that come in batches. It holds their 64-bit hashes, because ten million names take gigabytes.

    The chance that any two of ten million names share a number is three in a million.
    """

    def __init__(self) -> None:
        self._hashes = [np.zeros(0, np.int64)]

    def add(self, names: pa.Array | pa.ChunkedArray) -> None:
        """Append ``names``."""
        self._hashes.append(np.fromiter(map(hash, names.to_numpy(zero_copy_only=False)), np.int64, len(names)))

    def finish(self) -> npt.NDArray[np.int32]:
        """A number for each name that was added, the same for equal ones; from 0, in the order in which they appear."""
        hashes = np.concatenate(self._hashes)
        self._hashes.clear()
        order = np.argsort(hashes).astype(np.int32)
        hashes.sort()
        new = np.ones(len(order), bool)
        new[1:] = hashes[1:] != hashes[:-1]
        del hashes  # np.unique would need three times the memory
        first = np.empty_like(order)
        first[order] = np.minimum.reduceat(order, np.flatnonzero(new))[np.cumsum(new, dtype=np.int32) - 1]
        return (np.cumsum(first == np.arange(len(first), dtype=np.int32), dtype=np.int32) - 1)[first]
