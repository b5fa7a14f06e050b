"""Keep the head angles of releases before 0.7.0, which measured them differently, apart from today's."""

import numpy as np
import pyarrow as pa

from faceloom.array_types import Flags
from faceloom.host.messages.plural import pluralize
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.ledger_columns import MADE_BY_COLUMN


def mask_former_angles(rows: pa.Table, record: DatasetRecord) -> Flags:
    """Return a mask of the ledger rows that have the former angles. It is all false unless there are newer rows too."""
    if MADE_BY_COLUMN not in rows.column_names or rows[MADE_BY_COLUMN].null_count == len(rows):
        return np.zeros(len(rows), bool)
    return np.asarray(rows[MADE_BY_COLUMN].is_null().to_numpy(), bool) & record.has_former_angles


def describe_omitted_angles(num_omitted: int, num_videos: int) -> str:
    """Return the note that the statistics of head angles leave out the videos with the former angles."""
    return (
        f"statistics of head angles leave out {pluralize(num_omitted, 'video')} of {num_videos}, from an older version "
        "that may have measured angles differently; to use all videos, build into a new folder with --reuse"
    )
