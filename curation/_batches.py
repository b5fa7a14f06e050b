"""Reads a ledger a few thousand rows at a time, so that it need not fit into memory."""

from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.curation.ledger import read_fragments, read_ledger
from faceloom.errors import UserError
from faceloom.shards._format.finding import find_dataset
from faceloom.shards._format.replaced import read_replaced
from faceloom.shards._format.storage import part_tables
from faceloom.shards.dataset import LEDGER_FOLDER

BATCH_ROWS = 16_384
_BATCH_FRAGMENTS = 512  # each column of each takes memory, however few rows it has
ROW, PART = "#row", "#part"
"""Columns that a batch gets: the position of a row among the rows of all batches, and the part of its fragment."""


class Fragments:
    """The fragments that the ledger of ``dataset`` has now. Those that a run commits later are in no batch.

    Nor are ``replaced`` rows.
    """

    def __init__(self, dataset: Path) -> None:
        self.dataset = dataset
        self.paths = part_tables(dataset / LEDGER_FOLDER)
        self.replaced = read_replaced(dataset)
        self._rows: dict[Path, int] = {}

    def batches(self, columns: Iterable[str] | None = None) -> Iterator[pa.Table]:
        """Tables of whole fragments in manifest order, with those of ``columns`` that they have. None is empty.

        Every call gives the same rows in the same batches. Raises :class:`UserError` if a fragment cannot be read, or has
        lost or gained rows since an earlier call.
        """
        names = None if columns is None else list(dict.fromkeys([*columns, *["clip_id"] * bool(self.replaced)]))
        held: dict[int, pa.Table] = {}
        start = rows = 0
        fragments = map(self.replaced.without, read_fragments(self.paths, names))
        for path, fragment in zip(self.paths, fragments, strict=True):
            if self._rows.setdefault(path, len(fragment)) != len(fragment):
                raise UserError(f"{path} changed while it was being read; run the command again")
            held[int(path.stem.removeprefix("part-"))] = fragment
            rows += len(fragment)
            if rows and (rows >= BATCH_ROWS or len(held) >= _BATCH_FRAGMENTS or path is self.paths[-1]):
                batch = joined(held.values()).append_column(ROW, [np.arange(start, start + rows)])
                batch = batch.append_column(PART, [np.repeat(list(held), [len(each) for each in held.values()])])
                held, start, rows = {}, start + rows, 0
                yield batch


def read_current(dataset: Path, columns: Sequence[str] | None = None) -> pa.Table:
    """Like :func:`read_ledger`, without replaced rows. It always has ``clip_id``."""
    dataset = find_dataset(dataset)
    return read_replaced(dataset).without(read_ledger(dataset, columns and list(dict.fromkeys(["clip_id", *columns]))))


def joined(tables: Iterable[pa.Table]) -> pa.Table:
    """One table of rows of a ledger. A column that only a later version writes is null in the other rows."""
    return pa.concat_tables(tables, promote_options="permissive").combine_chunks()


def rows_in(batch: pa.Table, rows: npt.NDArray[np.int64]) -> npt.NDArray[np.int64]:
    """The positions in ``batch`` of those of the ledger's ascending ``rows`` that it has."""
    start: int = batch[ROW][0].as_py()
    first, stop = np.searchsorted(rows, [start, start + len(batch)])
    return rows[first:stop] - start


class Numbering:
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
