"""The samples of a dataset that an export may show."""

from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.curation.ledger import read_fragments
from faceloom.shards._format.people import read_people
from faceloom.shards._format.receipts import COLUMNS, kept_out
from faceloom.shards._format.tracks import track_of
from faceloom.shards.dataset import ledger_path


def kept_samples(dataset: Path, parts: int, columns: pa.Schema) -> Iterator[pa.Table]:
    """For each part, these ``columns`` of the samples that were not taken down; null where the ledger lacks one."""
    taken_down, names = kept_out(dataset), list(dict.fromkeys([*COLUMNS, "outcome", *columns.names]))
    for ledger in read_fragments([ledger_path(dataset, part) for part in range(parts)], names):
        rows = taken_down.without(ledger.filter(pc.equal(ledger["outcome"], "kept")))
        known = rows.column_names
        yield pa.table(
            [rows[name] if name in known else pa.nulls(len(rows)) for name in columns.names], columns.names
        ).cast(columns)


def unchosen(dataset: Path, samples: pa.Table) -> NDArray[np.bool_]:
    """Which of these rows of the ledger show somebody whom the dataset is not to have."""
    people = read_people(dataset, ["track", "chosen"])
    return is_among(track_of(samples), people.filter(pc.invert(people["chosen"]))["track"])


def is_among(values: pa.Array | pa.ChunkedArray, others: pa.Array | pa.ChunkedArray) -> NDArray[np.bool_]:
    """Which of ``values`` are in ``others``."""
    return np.array(pc.is_in(values, others), bool)
