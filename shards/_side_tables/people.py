"""``people.parquet``: who is seen in each lane of a dataset. A lane is one face in one shot; one with samples is a track.

It lies beside the ledger, because it changes when footage is added, and neither the dataset nor its layers should. It has
no embeddings: those stay in the stored analysis.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom._arrow.changed_columns import with_columns
from faceloom.errors import UserError
from faceloom.host._commands import quote_path
from faceloom.shards._format.inventory import add_to_inventory, open_dataset_file
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.reviewed_people import (
    APPLIED_DECISIONS_KEY,
    DECISION_TARGETS_KEY,
    PRE_REVIEW_COLUMNS,
    is_reviewed,
)
from faceloom.storage._whole_files import _serialise_table, make_folder, write_atomic

PEOPLE_NAME = "people.parquet"
PEOPLE_REPAIR_COMMAND = "people"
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
``track`` is null without samples. ``person_name`` is a reviewer's name, or else a ``person_id`` of the user's list after
its dataset: ``set/anna``. A lane is ``sure`` if it is well within the limit of its person, and clearly no other. ``may_be``
has the other people whom it may show. The samples of a lane that is not ``chosen`` reach no export and no training run."""
COLUMNS = ("person", "person_name")
"""Those that join the ledger."""
_CHOICE = b"choice"
"""In the metadata after a choice: ``yes``, and the ids of chosen people whom a reviewer has split off."""
_STREAMED_BYTES = 64 << 20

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


def has_strict_people(config: Mapping[str, Any]) -> bool:
    """Whether a dataset's ``config`` has ``people.strict``."""
    return bool(config.get("people", {}).get("strict"))


def read_people(root: Path, columns: list[str] | None = None) -> pa.Table:
    """The table of the dataset ``root``; empty if it has none. Raises :class:`UserError` if it is lost or damaged."""
    path = root / PEOPLE_NAME
    try:
        if (source := open_dataset_file(root, PEOPLE_NAME, PEOPLE_REPAIR_COMMAND, columns=columns)) is None:
            return SCHEMA.empty_table().select(columns or SCHEMA.names)
        return pq.read_table(source, columns=columns, page_checksum_verification=True)
    except (pa.ArrowException, OSError) as error:
        raise UserError(
            f"{path} cannot be read ({error}); delete it, and run: faceloom people {quote_path(root)}"
        ) from None


def make_lane_keys(people: pa.Table) -> pa.Array:
    """For each row, a text that the lane has in every build with the same census: the source, its start and its place."""
    face = people["face"].combine_chunks()
    sides = [pc.list_element(pc.fill_null(face, [0.0] * 4), side) for side in range(4)]
    numbers = (
        pc.round(pc.multiply(each, 1000)).cast(pa.int64()).cast(pa.string()) for each in (people["t0_s"], *sides)
    )
    return pc.binary_join_element_wise(people["dataset"], people["source_key"], *numbers, "/").combine_chunks()


def write_people(root: Path, people: pa.Table, base: str = "") -> None:
    """Write the table. ``base`` is the checksum of the dataset, if a search of it would give this table."""
    write_encoded_people(root, encode_people(people, base), chosen=has_person_choice(people))


def encode_people(people: pa.Table, base: str) -> pa.Buffer:
    """The file of :func:`write_people`. Unlike bytes, a task returns it without a copy."""
    notes = {
        key: value
        for key, value in _notes(people).items()
        if key in (_CHOICE, APPLIED_DECISIONS_KEY, DECISION_TARGETS_KEY)
    }
    return pa.py_buffer(_serialise_table(people.replace_schema_metadata({**notes, b"base": base})))


def write_encoded_people(root: Path, encoded: pa.Buffer, *, chosen: bool) -> None:
    """Write the ``encoded`` table. ``chosen`` is its :func:`has_person_choice`."""
    make_folder(root)
    write_atomic(
        root / PEOPLE_NAME, bytes(encoded) if len(encoded) < _STREAMED_BYTES else lambda file: file.write(encoded)
    )
    add_to_inventory(root, [PEOPLE_NAME], chosen=chosen)


def has_person_choice(people: pa.Table) -> bool:
    """Whether ``--person`` has chosen among the ``people``, even if it has chosen all that there are so far."""
    return _CHOICE in _notes(people) or not pc.all(people["chosen"], min_count=0).as_py()


def mark_chosen_people(people: pa.Table, chosen: pa.Array | pa.ChunkedArray | None) -> pa.Table:
    """``people`` of whom those with the ids ``chosen`` are chosen. None: everybody is, also whoever is found later."""
    views = {"chosen": "person"} | (
        {PRE_REVIEW_COLUMNS["chosen"]: PRE_REVIEW_COLUMNS["person"]} if is_reviewed(people) else {}
    )
    others = {key: value for key, value in _notes(people).items() if key != _CHOICE}
    if chosen is None:
        return with_columns(people, **dict.fromkeys(views, pa.repeat(True, len(people)))).replace_schema_metadata(
            others
        )
    people = with_columns(people, **{name: pc.is_in(people[ids], chosen) for name, ids in views.items()})
    splits = (
        set(chosen.to_pylist()) - set(people[PRE_REVIEW_COLUMNS["person"]].unique().to_pylist())
        if is_reviewed(people)
        else ()
    )
    return people.replace_schema_metadata({**others, _CHOICE: " ".join(["yes", *sorted(splits)])})


def get_chosen_split_ids(people: pa.Table) -> set[str]:
    """The ids of chosen people who exist only by a reviewer's split."""
    return set(_notes(people).get(_CHOICE, b"").decode().split()[1:])


def _notes(people: pa.Table) -> dict[bytes, bytes]:
    return people.schema.metadata or {}


def join_people_columns(rows: pa.Table, people: pa.Table) -> pa.Table:
    """Rows of a ledger with the :data:`COLUMNS` of their tracks; null where ``people`` does not have the track."""
    at = pc.index_in(get_track_ids(rows), people["track"].combine_chunks())
    for name in COLUMNS:
        if name not in rows.column_names:  # a user's own measure may have made one
            rows = rows.append_column(name, people[name].combine_chunks().take(at))
    return rows
