"""Keep the ids of builds that an earlier release began from a list with a column ``dataset``.

Releases up to 0.8.0 took each video's dataset from that column in any list, and the dataset is part of every id.
"""

import json
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from faceloom.ingest.lists.sample import get_cell_text
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import RECORD_NAME
from faceloom.tables.tables import Row


def has_named_datasets(heading: str, read_rows: Callable[[], Iterable[Row]], stem: str, roots: Sequence[Path]) -> bool:
    """Return whether a stored dataset has videos whose dataset's name came from a column of a list.

    Args:
        heading: The heading of that column.
        read_rows: Returns the list's rows. It is called only if some name may have come from them.
        stem: The list's stem, after which its dataset is otherwise named.
        roots: The stored datasets, which need not exist yet.
    """
    # Where the column did not name the dataset, it was stored as a label.
    label_key = f"{json.dumps(heading, ensure_ascii=False)}:"
    names = {
        name
        for root in roots
        if (root / RECORD_NAME).exists()
        for rows in LedgerTable(root).iter_batches(["dataset", "labels"])
        for name, labels in zip(rows["dataset"].to_pylist(), rows["labels"].to_pylist(), strict=True)
        if name != stem and label_key not in (labels or "")
    }
    return bool(names) and any(get_cell_text(row, heading) in names for row in read_rows())
