"""Says who is seen in each stretch, from ``people.parquet``."""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables.people import COLUMNS
from faceloom.shards._side_tables.people_of_samples import has_people, read_matching_lanes

_PLACE = ["dataset", "source_key", "lane", "face", "t0_s", "t1_s"]


def add_person_columns(dataset: Path, stretches: pa.Table, ledger: pa.Table) -> pa.Table:
    """The ``stretches`` of these rows of the ``ledger``, with ``person`` and ``person_name`` if ``dataset`` knows its people.

    Both are null where nobody is seen, or where the lane has no person.
    """
    if not has_people(dataset):
        return stretches
    lanes = read_matching_lanes(dataset, "source_key", pc.unique(stretches["source_key"]), [*_PLACE, "track", *COLUMNS])
    # A repack drops the faces of the stretches, but its samples still have their tracks.
    track = get_track_ids(ledger).take(pc.index_in(stretches["sample"], ledger["clip_id"].combine_chunks()))
    by_track = pc.index_in(track, lanes["track"].combine_chunks(), skip_nulls=True)
    found = pc.coalesce(by_track, _find_lanes(stretches, lanes))
    for name in COLUMNS:
        stretches = stretches.append_column(name, lanes[name].take(found))
    return stretches


def _find_lanes(stretches: pa.Table, lanes: pa.Table) -> pa.Array:
    """For each stretch, the position of the first lane that has its key and its middle; else null."""
    pairs = _keys(stretches, "stretch").join(_keys(lanes, "lane"), "key", join_type="inner", use_threads=False)
    stretch = pairs["stretch"].to_numpy()
    lane = pairs["lane"].to_numpy()
    middle_s = (stretches["t0_s"].to_numpy() + stretches["t1_s"].to_numpy())[stretch] / 2
    inside = (lanes["t0_s"].to_numpy()[lane] <= middle_s) & (middle_s <= lanes["t1_s"].to_numpy()[lane])
    first = np.full(len(stretches), len(lanes), np.int32)
    np.minimum.at(first, stretch[inside], lane[inside])
    return pa.array(first, mask=first == len(lanes))


def _keys(rows: pa.Table, position: str) -> pa.Table:
    """Not the clip, whose own row a takedown may replace. The ledger has faces as float32, with three decimals."""
    faces = rows["face"].cast(pa.list_(pa.float64())).combine_chunks()
    sides = pc.round(pc.multiply(faces.values, 1000)).cast(pa.int64()).cast(pa.string())
    face = pc.binary_join(pa.ListArray.from_arrays(faces.offsets, sides), " ")
    key = pc.binary_join_element_wise(rows["dataset"], rows["source_key"], rows["lane"].cast(pa.string()), face, "\0")
    return pa.table({"key": key, position: np.arange(len(rows), dtype=np.int32)}).filter(faces.is_valid())
