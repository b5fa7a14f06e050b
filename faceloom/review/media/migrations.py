"""Read what the review needs to know about the takedowns of earlier releases."""

from collections.abc import Iterator
from pathlib import Path

import pyarrow as pa

from faceloom.shards.decisions.places import iter_ledger_fragments
from faceloom.shards.side_tables.receipts import TakedownKeys, read_receipts


def iter_unreceipted_removals(root: Path, columns: list[str]) -> Iterator[pa.Table]:
    """Yield the ledger fragments that may record removals whose files no receipt names.

    Receipts of earlier releases name no files, so any block may be the one that shows what a source has lost. If all
    receipts name files, the ledger is not read.
    """
    if not all(TakedownKeys(frozenset(receipt.keys)).knows("file") for receipt in read_receipts(root)):
        yield from (rows for _, rows in iter_ledger_fragments(root, columns))
