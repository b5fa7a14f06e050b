"""``people.parquet``: who is seen in each lane of a dataset. A lane is one face in one shot; one with samples is a track.

It lies beside the ledger, because it changes when footage is added, and neither the dataset nor its layers should. It has
no embeddings: those stay in the stored analysis.
"""

from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.shards._format.storage import parquet_source, write_table
from faceloom.shards._format.tracks import track_of

PEOPLE_NAME = "people.parquet"
SCHEMA = pa.schema(
    [
        pa.field("lane_id", pa.string(), nullable=False),
        pa.field("clip_id", pa.string(), nullable=False),
        pa.field("part", pa.int32(), nullable=False),
        pa.field("dataset", pa.string(), nullable=False),
        pa.field("source_key", pa.string(), nullable=False),
        pa.field("lane", pa.int32(), nullable=False),
        pa.field("t0_s", pa.float64(), nullable=False),
        pa.field("t1_s", pa.float64(), nullable=False),
        pa.field("face", pa.list_(pa.float64())),
        pa.field("track", pa.string()),
        pa.field("person", pa.string(), nullable=False),
        pa.field("person_name", pa.string()),
        pa.field("sure", pa.bool_(), nullable=False),
        pa.field("may_be", pa.list_(pa.string()), nullable=False),
        pa.field("chosen", pa.bool_(), nullable=False),
    ]
)
"""``clip_id`` is that of the manifest's clip or piece. ``lane``, the times and ``face`` are as in the ledger's stretches.
``track`` is null without samples. ``person_name`` is a ``person_id`` of the user's list, after its dataset: ``set/anna``.
A lane is ``sure`` if it is well within the limit of its person, and near nobody else. ``may_be`` has the other people whom
it may show. The samples of a lane that is not ``chosen`` reach no export and no training run."""
COLUMNS = ("person", "person_name")
"""Those that join the ledger."""

EMBEDDINGS_TABLE = "embeddings"
EMBEDDING_COLUMNS = {
    "lane": pa.int32(),
    "t0_s": pa.float64(),
    "t1_s": pa.float64(),
    "face": pa.list_(pa.float64()),
    "network": pa.string(),
    "embedding": pa.list_(pa.float32()),
    "frames": pa.int32(),
    "face_height_px": pa.float64(),
    "turn_deg": pa.float64(),
    "best_s": pa.float64(),
    "best_box": pa.list_(pa.float64()),
    "stranger": pa.list_(pa.float32()),
}
"""Of that table of the analysis, which has a row for each lane. ``embedding`` is the mean over some ``frames``, and people
are compared by its Euclidean distance. Height and turn are their medians. The best of them is shown at ``best_s``, counted
like ``t0_s``, with the face in ``best_box``: x0, y0, x1, y1 as shares of the frame. ``stranger`` is null, unless several
frames seem to show somebody else, as after a missed cut. It is their mean: the lane may show that person, too."""


def read_people(root: Path, columns: list[str] | None = None) -> pa.Table:
    """The table of the dataset ``root``; empty if it has none. Raises :class:`UserError` if it cannot be read."""
    path = root / PEOPLE_NAME
    try:
        return pq.read_table(parquet_source(path), columns=columns, page_checksum_verification=True)
    except FileNotFoundError:
        return SCHEMA.empty_table().select(columns or SCHEMA.names)
    except (pa.ArrowException, OSError) as error:
        raise UserError(f"{path} cannot be read ({error}); delete it, and run: faceloom people {root}") from None


def write_people(root: Path, people: pa.Table, base: str = "") -> None:
    """Write the table. ``base`` is the checksum of the dataset, if a search of it would give this table."""
    write_table(root / PEOPLE_NAME, people.replace_schema_metadata({"base": base}))


def with_people(rows: pa.Table, people: pa.Table) -> pa.Table:
    """Rows of a ledger with the :data:`COLUMNS` of their tracks; null where ``people`` does not have the track."""
    at = pc.index_in(track_of(rows), people["track"].combine_chunks())
    for name in COLUMNS:
        rows = rows.append_column(name, people[name].combine_chunks().take(at))
    return rows
