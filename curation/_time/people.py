"""Says who is seen in each stretch, from ``people.parquet``."""

from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._format.people import COLUMNS
from faceloom.shards._format.people_of_samples import has_people, lanes_with
from faceloom.shards._format.tracks import track_of

_PLACE = ["dataset", "source_key", "lane", "face", "t0_s", "t1_s"]


def with_persons(dataset: Path, stretches: pa.Table, ledger: pa.Table) -> pa.Table:
    """The ``stretches`` of these rows of the ``ledger``, with ``person`` and ``person_name`` if ``dataset`` knows its people.

    Both are null where nobody is seen, or where the lane has no person.
    """
    if not has_people(dataset):
        return stretches
    lanes = lanes_with(dataset, "source_key", pc.unique(stretches["source_key"]), [*_PLACE, "track", *COLUMNS])
    spans = defaultdict(list)
    for at, lane in enumerate(lanes.select(_PLACE).to_pylist()):
        spans[_key(lane)].append((lane["t0_s"], lane["t1_s"], at))

    def lane_of(stretch: Mapping[str, Any]) -> int | None:
        middle_s = (stretch["t0_s"] + stretch["t1_s"]) / 2
        near = spans.get(_key(stretch), ()) if stretch["face"] else ()
        return next((at for t0_s, t1_s, at in near if t0_s <= middle_s <= t1_s), None)

    # A repack drops the faces of the stretches, but its samples still have their tracks.
    track = track_of(ledger).take(pc.index_in(stretches["sample"], ledger["clip_id"].combine_chunks()))
    by_track = pc.index_in(track, lanes["track"].combine_chunks(), skip_nulls=True)
    found = pc.coalesce(by_track, pa.array(map(lane_of, stretches.select(_PLACE).to_pylist()), pa.int32()))
    for name in COLUMNS:
        stretches = stretches.append_column(name, lanes[name].take(found))
    return stretches


def _key(row: Mapping[str, Any]) -> tuple[object, ...]:
    """Not the clip, whose own row a takedown may replace. The ledger has faces as float32, with three decimals."""
    return row["dataset"], row["source_key"], row["lane"], *(round(1000 * side) for side in row["face"] or ())
