"""Define, read and write ``people.parquet``, which says which person each face track of a dataset shows.

The table is kept apart from the ledger, because it changes when footage is added, and that should change neither the
dataset's checksum nor the layers that depend on it. It holds no face embeddings: those stay in the stored analysis.

The option ``--person`` *chooses* some people. Only their samples then reach exports and training.

Reviewers can name and merge people, and *split* face tracks off into a new person. The table then shows the reviewed
people, keeps the automatic result in the :data:`PRE_REVIEW_COLUMNS`, and notes in its metadata which decisions it
reflects.
"""

import json
from collections.abc import Collection, Mapping
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.host.messages.commands import quote_path
from faceloom.shards.format.inventory import add_to_inventory, read_dataset_table
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.reviewed_people import (
    APPLIED_DECISIONS_KEY,
    DECISION_TARGETS_KEY,
    PRE_REVIEW_COLUMNS,
    is_reviewed,
)
from faceloom.storage.whole_files import make_folder, serialise_table, write_atomic

PEOPLE_NAME = "people.parquet"
PEOPLE_REPAIR_COMMAND = "people"
"""The subcommand that makes the table again."""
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
"""The columns of the table, which has one row per face track.

- ``lane_id`` is the id of the face track.
- ``clip_id`` is the id of its video in the manifest, or of the segment if the video was split.
- ``part`` is the number of its block. ``dataset`` and ``source_key`` name its video or photo.
- ``lane``, the times and ``face`` mean the same as in the ledger's stretches. ``lane`` numbers the faces of a shot in
  reading order, and ``face`` is a box x0, y0, x1, y1 in fractions of the frame.
- ``track`` is null for a face track without samples.
- ``person_name`` is the name that a reviewer gave. Otherwise it is a ``person_id`` from the manifest, prefixed with its
  dataset: ``set/anna``.
- ``sure`` says that the face track is well within the distance limit of its person, and clearly shows no other.
- ``may_be`` lists the other people whom the face track may show.
- ``chosen`` is False if the face track's samples must reach no export and no training run.
"""
COLUMNS = ("person", "person_name")
"""The columns that are joined to the ledger."""
_CHOICE_KEY = b"choice"
"""The metadata key that exists once people were chosen. Its value is ``yes``, followed by the ids of the chosen people
whom a reviewer has split off.
"""
_FORMER_FACE_TRACKS_KEY = b"former"
"""The metadata key of the result of :func:`get_former_face_tracks`, as JSON."""
_STREAMED_BYTES = 64 << 20
"""A file of at least this size is written straight from its buffer, instead of being copied into ``bytes`` first."""

EMBEDDINGS_TABLE = "embeddings"
"""The table of the stored analysis that holds the face embeddings."""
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
"""The columns of :data:`EMBEDDINGS_TABLE`, which has one row per face track.

- ``embedding`` is the mean over a number of frames, which is given in ``frames``. People are compared by its Euclidean
  distance.
- ``face_height_px`` and ``turn_deg`` are medians over these frames.
- ``best_s`` is the time of the best of these frames, on the same clock as ``t0_s``. ``best_box`` is the face in it: x0,
  y0, x1, y1 as fractions of the frame.
- ``stranger`` is null unless several frames seem to show somebody else, as after a missed cut. It is then their mean
  embedding, and the face track may show that person too.
"""


def read_people(root: Path, columns: list[str] | None = None) -> pa.Table:
    """Read ``people.parquet``, or return an empty table if the dataset has none. Raise :class:`UserError` if it is lost
    or damaged.
    """
    remedy = f"delete it, and run: faceloom people {quote_path(root)}"
    people = read_dataset_table(root, PEOPLE_NAME, remedy=remedy, repair=PEOPLE_REPAIR_COMMAND, columns=columns)
    return SCHEMA.empty_table().select(columns or SCHEMA.names) if people is None else people


def make_face_track_keys(people: pa.Table) -> pa.Array:
    """Return a string key for each face track, made of its source, its start time and its face box.

    A face track has the same key in every build with the same census (the sparse face detection).
    """
    face = people["face"].combine_chunks()
    box_coordinates = [pc.list_element(pc.fill_null(face, [0.0] * 4), side) for side in range(4)]

    # The time is rounded to milliseconds, and the box to thousandths of the frame. A missing box counts as zeros.
    rounded_numbers = (
        pc.round(pc.multiply(column, 1000)).cast(pa.int64()).cast(pa.string())
        for column in (people["t0_s"], *box_coordinates)
    )
    return pc.binary_join_element_wise(people["dataset"], people["source_key"], *rounded_numbers, "/").combine_chunks()


def write_people(root: Path, people: pa.Table, base: str = "") -> None:
    """Write ``people.parquet``, and add it to the dataset's inventory.

    Args:
        base: The dataset's checksum, if searching that dataset for people would give this very table. Otherwise empty.
    """
    write_encoded_people(root, encode_people(people, base), chosen=has_person_choice(people))


def encode_people(people: pa.Table, base: str) -> pa.Buffer:
    """Serialise the table as the content of ``people.parquet``, with the dataset checksum ``base`` in its metadata.

    The result is an Arrow buffer, which a Ray task can return without a copy, unlike ``bytes``.
    """
    # Nothing may remain of a face track that was taken down.
    if former_face_tracks := get_former_face_tracks(people):
        listed_ids = pa.array(
            [lane_id for face_track_ids in former_face_tracks.values() for lane_id in face_track_ids], pa.string()
        )
        present_ids = set(listed_ids.filter(pc.is_in(listed_ids, people["lane_id"])).to_pylist())
        people = with_former_face_tracks(
            people,
            {
                former_id: present_ids.intersection(face_track_ids)
                for former_id, face_track_ids in former_face_tracks.items()
            },
        )

    # Keep only the choice, the former ids and the two keys that describe the applied review decisions.
    metadata = {
        key: value
        for key, value in _get_metadata(people).items()
        if key in (_CHOICE_KEY, _FORMER_FACE_TRACKS_KEY, APPLIED_DECISIONS_KEY, DECISION_TARGETS_KEY)
    }
    return pa.py_buffer(serialise_table(people.replace_schema_metadata({**metadata, b"base": base})))


def write_encoded_people(root: Path, encoded: pa.Buffer, *, chosen: bool) -> None:
    """Write the result of :func:`encode_people` as ``people.parquet``, and add it to the dataset's inventory.

    Args:
        chosen: The result of :func:`has_person_choice` for the table, which the inventory stores.
    """
    make_folder(root)
    write_atomic(
        root / PEOPLE_NAME, bytes(encoded) if len(encoded) < _STREAMED_BYTES else lambda file: file.write(encoded)
    )
    add_to_inventory(root, [PEOPLE_NAME], chosen=chosen)


def has_person_choice(people: pa.Table) -> bool:
    """Return whether ``--person`` has chosen among the people, even if it chose everybody who has been found so far."""
    return _CHOICE_KEY in _get_metadata(people) or not pc.all(people["chosen"], min_count=0).as_py()


def mark_chosen_people(people: pa.Table, chosen: pa.Array | pa.ChunkedArray | None) -> pa.Table:
    """Return the table with exactly the given people marked as chosen.

    Args:
        chosen: The ids of the people to choose. None clears the choice, so that everybody counts, including people who
            are found later.
    """
    # A reviewed table also keeps the people as they were before the review, with their own column of flags.
    id_column_by_flag = {"chosen": "person"} | (
        {PRE_REVIEW_COLUMNS["chosen"]: PRE_REVIEW_COLUMNS["person"]} if is_reviewed(people) else {}
    )
    other_metadata = {key: value for key, value in _get_metadata(people).items() if key != _CHOICE_KEY}
    if chosen is None:
        return with_columns(
            people, **dict.fromkeys(id_column_by_flag, pa.repeat(True, len(people)))
        ).replace_schema_metadata(other_metadata)
    people = with_columns(
        people, **{name: pc.is_in(people[id_column], chosen) for name, id_column in id_column_by_flag.items()}
    )

    # A chosen id that the automatic result lacks comes from a split. The column of flags from before the review cannot
    # record it, so it goes into the metadata.
    split_ids = (
        set(chosen.to_pylist()) - set(people[PRE_REVIEW_COLUMNS["person"]].unique().to_pylist())
        if is_reviewed(people)
        else ()
    )
    return people.replace_schema_metadata({**other_metadata, _CHOICE_KEY: " ".join(["yes", *sorted(split_ids)])})


def get_chosen_split_ids(people: pa.Table) -> set[str]:
    """Return the ids of the chosen people who exist only because a reviewer split them off from another person."""
    return set(_get_metadata(people).get(_CHOICE_KEY, b"").decode().split()[1:])


def get_former_face_tracks(people: pa.Table) -> dict[str, list[str]] | None:
    """Map each former person id to the ids of the face tracks that have moved from it to another person.

    The user still knows these face tracks under that id, so a takedown of it must remove them too.

    The result is None unless the table records former ids; see ``faceloom/people/migrations.py``.
    """
    stored_text = _get_metadata(people).get(_FORMER_FACE_TRACKS_KEY)
    return None if stored_text is None else dict(json.loads(stored_text))


def with_former_face_tracks(people: pa.Table, face_tracks_by_id: Mapping[str, Collection[str]]) -> pa.Table:
    """Return the table with the metadata that :func:`get_former_face_tracks` reads."""
    text = json.dumps(
        {
            person: sorted(face_track_ids)
            for person, face_track_ids in sorted(face_tracks_by_id.items())
            if face_track_ids
        }
    )
    return people.replace_schema_metadata({**_get_metadata(people), _FORMER_FACE_TRACKS_KEY: text})


def _get_metadata(people: pa.Table) -> dict[bytes, bytes]:
    """Return the table's metadata, or an empty dictionary if it has none."""
    return people.schema.metadata or {}


def join_people_columns(rows: pa.Table, people: pa.Table) -> pa.Table:
    """Return the ledger ``rows`` with the :data:`COLUMNS` of their tracks, which are null for tracks that ``people``
    lacks.

    A column that ``rows`` already has is left as it is.
    """
    # A row without a track id is looked up by the id of its manifest entry.
    face_track_indices = pc.index_in(get_track_ids(rows), people["track"].combine_chunks())
    for name in COLUMNS:
        if name not in rows.column_names:  # a user's own measure may have made one
            rows = rows.append_column(name, people[name].combine_chunks().take(face_track_indices))
    return rows
