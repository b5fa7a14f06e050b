"""Brings the rows of each source together, wherever they lie in the ledger."""

import tempfile
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import IO

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from faceloom.curation._time.table import source_names
from faceloom.errors import UserError
from faceloom.shards._contents.batches import NameFactorizer
from faceloom.shards._contents.clips import concat_ledger_rows

SOURCE_KEY_COLUMNS = ("dataset", "source_key")
SOURCE_NUMBER_COLUMN = "#source"
"""A column that rows get: the number of their source; from 0, in the order in which the sources appear in the ledger."""

_GROUP_ROWS = 65_536
_SPOOLED_BYTES = 2**25
_Numbers = npt.NDArray[np.int32]


class SourceSurvey:
    """Notes which sources each batch has, during a first reading of the ledger."""

    def __init__(self) -> None:
        self._names = NameFactorizer()
        self._rows: list[_Numbers] = []

    def add(self, batch: pa.Table) -> None:
        """Note the next batch, which needs the columns :data:`SOURCE_KEY_COLUMNS`."""
        names = source_names(batch)
        self._names.add(names.dictionary)
        self._rows.append(np.bincount(names.indices.to_numpy()).astype(np.int32))

    def finish(self) -> "SourceBatchIndex":
        """What the second reading needs to know."""
        found = self._names.finish()
        numbers = np.split(found, np.cumsum([len(rows) for rows in self._rows], dtype=int))[:-1]
        first, due, sizes = (np.zeros(int(found.max(initial=-1)) + 1, np.int32) for _ in range(3))
        for at, (own, rows) in enumerate(zip(numbers, self._rows, strict=True)):
            first[own[sizes[own] == 0]] = at
            due[own] = at
            sizes[own] += rows
        self._rows.clear()
        spread = due - first > 1
        due[spread] = len(numbers) + np.cumsum(sizes[spread]) // _GROUP_ROWS
        return SourceBatchIndex(numbers, due)


class SourceBatchIndex:
    """``numbers`` are the sources of each batch. ``due`` has, for each source, the batch that completes it.

    Sources that are spread over more than two batches are due in groups, after the last one.
    """

    def __init__(self, numbers: list[_Numbers], due: _Numbers) -> None:
        self._numbers = numbers
        self._due = due

    def __len__(self) -> int:
        return len(self._due)

    def regroup_by_source(self, batches: Iterable[pa.Table]) -> Iterator[pa.Table]:
        """The rows of the surveyed ``batches``, in tables that each have whole sources, with the column :data:`SOURCE_NUMBER_COLUMN`.

        Rows of spread sources wait in a temporary file. Raises :class:`UserError` if that cannot be written.
        """
        waiting: defaultdict[int, list[pa.Table]] = defaultdict(list)
        parked: defaultdict[int, list[tuple[int, int]]] = defaultdict(list)
        with tempfile.SpooledTemporaryFile(_SPOOLED_BYTES) as file:
            for at, (batch, numbers) in enumerate(zip(batches, self._numbers, strict=True)):
                own = numbers[source_names(batch).indices.to_numpy()]
                for due, rows in _grouped(batch.append_column(SOURCE_NUMBER_COLUMN, [own]), self._due[own]):
                    if due < len(self._numbers):
                        waiting[due].append(rows)
                    else:
                        parked[due].append(_park(file, rows))
                if at in waiting:
                    yield concat_ledger_rows(waiting.pop(at))
            for _, places in sorted(parked.items()):
                yield concat_ledger_rows(_fetch(file, *place) for place in places)


def _grouped(rows: pa.Table, keys: _Numbers) -> Iterator[tuple[int, pa.Table]]:
    if np.any(keys[1:] < keys[:-1]):
        order = np.argsort(keys, kind="stable")
        rows = rows.take(order)
        keys = keys[order]
    for start, stop in pairwise([*np.flatnonzero(np.diff(keys, prepend=-1)).tolist(), len(keys)]):
        yield int(keys[start]), rows.slice(start, stop - start)


def _park(file: IO[bytes], rows: pa.Table) -> tuple[int, int]:
    """Append ``rows`` to ``file``, and return their offset and size."""
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, rows.schema) as writer:
        writer.write_table(rows)
    try:
        place = file.tell(), file.write(sink.getvalue())
        file.flush()
    except OSError as error:
        raise UserError(
            f"cannot write a temporary file: {error}; free some space, or set TMPDIR to another folder"
        ) from None
    return place


def _fetch(file: IO[bytes], offset: int, size: int) -> pa.Table:
    file.seek(offset)
    return pa.ipc.open_stream(file.read(size)).read_all()
