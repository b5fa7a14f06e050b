"""Make up for what the ledgers and receipts of earlier releases lack.

Their ledgers have no checksums of the videos, which only the analysis holds. Their receipts name no files.
"""

from collections.abc import Sequence
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.format.source_identity import strip_audio_checksums
from faceloom.shards.side_tables.receipts import TakedownKeys, read_receipts
from faceloom.shards.side_tables.stored_checksums import read_stored_checksums


def look_up_stored_checksums(root: Path, blocks: Sequence[int], entry_ids: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return the checksum of each manifest entry's video from the analysis of some blocks, or null where it has none."""
    stored_rows = read_stored_checksums(root, blocks)
    return strip_audio_checksums(stored_rows["source"]).take(pc.index_in(entry_ids, stored_rows["clip_id"]))


def fill_in_checksums(root: Path, rows: pa.Table, checksums: pa.ChunkedArray) -> pa.ChunkedArray:
    """Return the checksums of some rows' videos, with each null replaced by the checksum in the analysis, if any.

    Args:
        rows: A table with the id of each row's manifest entry in ``clip_id``, and its block in ``part``.
    """
    if not (blocks := rows["part"].filter(checksums.is_null()).unique().to_pylist()):
        return checksums
    return pc.coalesce(checksums, look_up_stored_checksums(root, blocks, rows["clip_id"]))


def has_receipts_without_files(root: Path) -> bool:
    """Return whether a dataset has a receipt from which :meth:`TakedownKeys.may_show` cannot tell which sources have
    lost somebody.
    """
    return not all(TakedownKeys.of([receipt]).knows("file") for receipt in read_receipts(root) if receipt.keys)
