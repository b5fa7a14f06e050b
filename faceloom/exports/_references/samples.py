"""The samples of a dataset that an export may show."""

from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._arrow.codes import factorize
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._side_tables.receipts import kept_out

ChosenClipsByPart = Sequence[Collection[str]] | None
"""The clips of each part that ``--where``, caps and ``--take`` leave; None for all."""


def iter_kept_samples(dataset: Path, parts: int, columns: pa.Schema) -> Iterator[pa.Table]:
    """For each part, these ``columns`` of the samples that were not taken down; null where the ledger lacks one."""
    for rows in ClipTable(dataset, range(parts)).iter_samples(columns.names, kept_out(dataset)):
        known = rows.column_names
        yield pa.table(
            [rows[name] if name in known else pa.nulls(len(rows)) for name in columns.names], columns.names
        ).cast(columns)


def read_licences(samples: pa.Table) -> pa.ChunkedArray:
    """The licence of each of these rows, without nulls."""
    return samples["licence"].fill_null("unknown")


def group_by_licence(dataset: Path, parts: int) -> dict[str, int]:
    """A number for the licence of each sample, by its id. To save memory, the most common licence is left out."""
    columns = pa.schema(dict.fromkeys(("clip_id", "licence"), pa.string()))
    samples = pa.concat_tables(iter_kept_samples(dataset, parts, columns))
    numbers = factorize(read_licences(samples))
    is_rare = numbers != np.bincount(numbers, minlength=1).argmax()
    return dict(zip(samples["clip_id"].filter(is_rare).to_pylist(), numbers[is_rare].tolist(), strict=True))


def is_chosen(samples: pa.Table, chosen: ChosenClipsByPart, left_out: pa.Array | pa.ChunkedArray) -> NDArray[np.bool_]:
    """Which of these rows of the ledger are ``chosen`` for the export, and not among the ids ``left_out``."""
    wanted = ~is_among(samples["clip_id"], left_out)
    if chosen is not None:
        wanted &= is_among(samples["clip_id"], pa.array([clip for part in chosen for clip in part], pa.string()))
    return wanted


def is_among(values: pa.Array | pa.ChunkedArray, others: pa.Array | pa.ChunkedArray) -> NDArray[np.bool_]:
    """Which of ``values`` are in ``others``."""
    return np.array(pc.is_in(values, others), bool)
