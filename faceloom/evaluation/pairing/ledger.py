"""The format of the *ledger* of pairs, the table that ``faceloom pairs`` writes.

A *pair* is two videos that show the same motion in a different appearance. The ledger has one row for each two videos
that were compared, with the statistics and the outcome.
"""

from collections.abc import Mapping
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.evaluation.pairing.migrations import upgrade_pair_row
from faceloom.storage.location import AnyPath, location

STATISTICS: Mapping[str, tuple[str, str]] = {
    "seconds": ("s", "how long both videos last"),
    "face_share": ("0..1", "share of the frames in which both videos show a face"),
    "likeness": ("-1..1", "how alike the faces look, also if one is mirrored; 1 is the same picture"),
    "motion": ("", "how much the calmer face moves; 1 is usual in lively talk"),
    "agreement": ("-1..1", "correlation of how expression, head and lips move, minus that at the next best moment"),
    "offset_ms": ("ms", "by how much the driving video is late"),
    "expression": ("0..1", "mean difference of the blendshapes"),
    "relative_pose_deg": ("deg", "mean difference of the turns of the heads since the first frame"),
    "lip_gap_correlation": ("-1..1", "correlation of the gap between the lips"),
}
"""The ledger's columns of statistics, each with its unit and meaning."""

SIDES = ("video", "driving")
"""The columns with the paths of a pair's two videos. They are also the prefixes of each video's other columns."""
BOX_FPS = 3.0
"""The number of face boxes that are stored per second of video."""

SCHEMA = pa.schema(
    [
        pa.field("video", pa.string(), nullable=False),
        pa.field("driving", pa.string(), nullable=False),
        pa.field("outcome", pa.string(), nullable=False),  # kept, rejected, failed
        pa.field("rule", pa.string()),
        pa.field("value", pa.float64()),
        pa.field("threshold", pa.float64()),
        pa.field("message", pa.string()),
        *[
            pa.field(name, pa.float64(), metadata={"unit": unit, "meaning": meaning})
            for name, (unit, meaning) in STATISTICS.items()
        ],
        # The face boxes, a flattened [T, 4] of (x0, y0, x1, y1) in pixels. NaN where there is no face.
        *[pa.field(f"{side}_boxes", pa.list_(pa.float32())) for side in SIDES],
        # The size and modification time of each file, by which a resumed run detects a change. See `split_state`.
        *[pa.field(f"{side}_state", pa.string()) for side in SIDES],
    ]
)


def split_state(row: Mapping[str, Any], side: str) -> tuple[str, str]:
    """Split the stored state of one video of a measured pair into its two components.

    The state is the text ``SIZE MTIME_NS MAX_SECONDS CHECKSUM``.

    Args:
        side: One of :data:`SIDES`.

    Returns:
        A string with the file's size, its modification time and the limit on the measured seconds; and the file's
        checksum.
    """
    stamp, _, checksum = row[f"{side}_state"].rpartition(" ")
    return stamp, checksum


def read_pairs(path: AnyPath) -> list[dict[str, Any]]:
    """Return the rows of a ledger of pairs. Raise :class:`UserError` if the file is unreadable, or not such a ledger."""
    path = location(path)
    try:
        table = pq.read_table(path)
    except (pa.ArrowException, OSError) as error:
        reason = (str(error).splitlines() or [type(error).__name__])[0]
        raise UserError(f"{path} cannot be read ({reason}); pass the file that `faceloom pairs` wrote") from None
    if not {*SCHEMA.names} <= {*table.column_names}:
        raise UserError(f"{path} is not a table of pairs; pass the file that `faceloom pairs` wrote")
    return [upgrade_pair_row(row, SIDES) for row in table.to_pylist()]
