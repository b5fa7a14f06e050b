"""Complete the ledger rows that earlier releases wrote without the checksum of their source."""

from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags
from faceloom.arrow.flags import to_numpy_mask
from faceloom.shards.dataset import RECORD_NAME
from faceloom.shards.side_tables.stored_checksums import read_stored_checksums


def complete_checksums(dataset: Path, rows: pa.Table) -> tuple[pa.ChunkedArray, Flags]:
    """Return the checksum of each ledger row, and a mask of the rows that should have one of their own but do not.

    A missing checksum is taken from the analysis that was stored with the row's block, if it is there. Duplicates and
    failed entries are not expected to have one.
    """
    checksums = rows["file_checksum"]
    lacks_checksum = to_numpy_mask(checksums.is_null()) & to_numpy_mask(rows["duplicate_of"].is_null())
    lacks_checksum &= to_numpy_mask(pc.not_equal(rows["outcome"], "failed"))
    if lacks_checksum.any() and (dataset / RECORD_NAME).exists():
        # In the stored analysis, the column ``source`` is the checksum.
        stored_checksums = read_stored_checksums(dataset, rows["part"].filter(lacks_checksum).unique().to_pylist())
        checksums = pc.coalesce(
            checksums, stored_checksums["source"].take(pc.index_in(rows["clip_id"], stored_checksums["clip_id"]))
        )
    return checksums, lacks_checksum
