"""Label stretches with the person whom they show, using the dataset's ``people.parquet``.

That file assigns face tracks to people. Its column ``track`` holds the id of a face track that has samples. A stretch
that became a sample names that sample's ledger row in ``sample``, which is otherwise null. ``dataset`` and
``source_key`` identify the source video, ``lane`` is the face track's number within its shot, and ``face`` is its box
in fractions of the frame.
"""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables.people import COLUMNS
from faceloom.shards.side_tables.people_of_samples import has_people, read_matching_face_tracks

_FACE_TRACK_LOCATION_COLUMNS = ["dataset", "source_key", "lane", "face", "t0_s", "t1_s"]
"""The columns that locate a face track in the footage."""


def add_person_columns(dataset: Path, stretches: pa.Table, ledger: pa.Table) -> pa.Table:
    """Add the columns ``person`` and ``person_name`` to stretches, if the dataset's people have been identified.

    Both are null where nobody is visible, or where the face track has not been assigned to a person.

    Args:
        ledger: The ledger rows that the stretches come from.
    """
    if not has_people(dataset):
        return stretches

    # Read only the face tracks of these source videos. ``COLUMNS`` are ``person`` and ``person_name``.
    face_tracks = read_matching_face_tracks(
        dataset, "source_key", pc.unique(stretches["source_key"]), [*_FACE_TRACK_LOCATION_COLUMNS, "track", *COLUMNS]
    )
    # Match by track id first. A repacked dataset has lost the face boxes of its stretches, but its samples still have
    # their track ids.
    track_ids = get_track_ids(ledger).take(pc.index_in(stretches["sample"], ledger["clip_id"].combine_chunks()))
    face_track_by_track_id = pc.index_in(track_ids, face_tracks["track"].combine_chunks(), skip_nulls=True)

    # Match the remaining stretches by their position in the footage.
    face_track_indices = pc.coalesce(face_track_by_track_id, _find_face_tracks(stretches, face_tracks))
    for name in COLUMNS:
        stretches = stretches.append_column(name, face_tracks[name].take(face_track_indices))
    return stretches


def _find_face_tracks(stretches: pa.Table, face_tracks: pa.Table) -> pa.Array:
    """Return for each stretch the index of its face track, or null if there is none.

    That is the first face track with the same source, number and face box whose time span contains the stretch's midpoint.
    """
    # Pair each stretch with all face tracks that have its key, and then test the times.
    pairs = _build_join_keys(stretches, "stretch").join(
        _build_join_keys(face_tracks, "lane"), "key", join_type="inner", use_threads=False
    )
    stretch_indices = pairs["stretch"].to_numpy()
    face_track_indices = pairs["lane"].to_numpy()
    middle_s = (stretches["t0_s"].to_numpy() + stretches["t1_s"].to_numpy())[stretch_indices] / 2
    is_inside = (face_tracks["t0_s"].to_numpy()[face_track_indices] <= middle_s) & (
        middle_s <= face_tracks["t1_s"].to_numpy()[face_track_indices]
    )

    # Take the lowest matching index for each stretch. ``len(face_tracks)`` stands for none.
    first_face_track = np.full(len(stretches), len(face_tracks), np.int32)
    np.minimum.at(first_face_track, stretch_indices[is_inside], face_track_indices[is_inside])
    return pa.array(first_face_track, mask=first_face_track == len(face_tracks))


def _build_join_keys(rows: pa.Table, index_column: str) -> pa.Table:
    """Return a table with a join ``key`` for each row that has a face box, and the row's index in ``index_column``.

    The key leaves out ``clip_id``, because that can change: if a takedown removes an entry's first sample, the next
    sample's row takes over the entry's stretches. Face boxes are rounded to three decimals, because the ledger stores
    them that way, as float32.
    """
    faces = rows["face"].cast(pa.list_(pa.float64())).combine_chunks()
    coordinates = pc.round(pc.multiply(faces.values, 1000)).cast(pa.int64()).cast(pa.string())
    face = pc.binary_join(pa.ListArray.from_arrays(faces.offsets, coordinates), " ")
    key = pc.binary_join_element_wise(rows["dataset"], rows["source_key"], rows["lane"].cast(pa.string()), face, "\0")
    return pa.table({"key": key, index_column: np.arange(len(rows), dtype=np.int32)}).filter(faces.is_valid())
