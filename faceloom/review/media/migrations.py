"""Read what the review needs to know about the takedowns of earlier releases."""

from pathlib import Path

from faceloom.shards.decisions.places import list_committed_blocks
from faceloom.shards.side_tables.receipts import TakedownKeys, read_receipts


def list_unreceipted_blocks(root: Path) -> list[int]:
    """Return the blocks that may record removals whose files no receipt names.

    Receipts of earlier releases name no files, so any block may be the one that shows what a source has lost.
    """
    if all(TakedownKeys(frozenset(receipt.keys)).knows("file") for receipt in read_receipts(root)):
        return []
    return list_committed_blocks(root)
