"""Brings ``people.parquet`` up to date."""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._format.card import update_card
from faceloom.shards._format.leases import writing
from faceloom.shards._format.people import SCHEMA, has_choice, read_people, write_people
from faceloom.shards._format.worse_copies import base_of
from faceloom.shards._people.doubts import doubts
from faceloom.shards._people.evidence import evidence, names_of
from faceloom.shards._people.grouping import sort_into_people
from faceloom.shards._people.ids import give_ids
from faceloom.shards._people.index import Ints
from faceloom.shards._people.lanes import Lanes, read_lanes
from faceloom.shards.dataset import DatasetRecord

LIMITS = {"dlib": 0.45, "sface": 1.0, "arcface": 1.0}
"""Only dlib's is measured. For embeddings of length 1, a distance of 1 is a cosine of 0.5."""


def limit_of(config: Mapping[str, Any]) -> float:
    """The largest distance within a person, for a dataset's ``config``. It applies to the root mean square over lanes."""
    people = config.get("people", {})
    return float(people.get("max_distance") or LIMITS[people.get("model", "dlib")])


def find_people(root: Path, command: str = "people", reused: Path | None = None) -> pa.Table:
    """Bring ``people.parquet`` of the complete dataset ``root`` up to date, as ``command``, and return it.

    The first grouping inherits the ids of the dataset ``reused``. Nothing is done unless the dataset has ``people.find``. A
    repacked one keeps what it has got from its original. Raises :class:`UserError` if the dataset is damaged or in use.
    """
    record, people = DatasetRecord.load_complete(root), read_people(root)
    if not record.config.get("people", {}).get("find") or record.repacked or base_of(people) == record.checksum:
        return people
    del people
    with writing(root, command, command):
        record = DatasetRecord.load_complete(root)
        lanes = read_lanes(root)
        rows, found = lanes.rows, grouped(lanes, limit_of(record.config))
        del lanes
        before = read_people(root)
        earlier = before.select(["lane_id", "person"])
        if reused is not None:  # behind its own, which count first
            earlier = pa.concat_tables([earlier, read_people(reused, ["lane_id", "person"])])
        people = _table(rows, *found, earlier, before)
        update_card(root, record, people)  # first, because no run comes back to a table that is up to date
        write_people(root, people, record.checksum)
    return people


def people_in(root: Path, parts: Collection[int], before: pa.Table) -> pa.Table:
    """The table that follows ``before`` for these committed ``parts`` of a dataset, complete or not. Nothing is written."""
    lanes = read_lanes(root, parts)
    found = grouped(lanes, limit_of(DatasetRecord.load(root).config))
    return _table(lanes.rows, *found, before.select(["lane_id", "person"]), before)


def grouped(lanes: Lanes, limit: float) -> tuple[Ints, pa.Array, pa.ListArray]:
    """For each lane the number of its person, whether that is sure, and the numbers of those whom it may show."""
    good, links = evidence(lanes, limit)
    groups = sort_into_people(lanes.embeddings, good, links, limit)
    sure, may_be = doubts(lanes, good, groups, limit)
    people, person = np.unique(groups.of_lanes(), return_inverse=True)
    starts = np.searchsorted(may_be[:, 0], np.arange(len(person) + 1)).astype(np.int32)
    return person, pa.array(sure), pa.ListArray.from_arrays(starts, np.searchsorted(people, may_be[:, 1]))


def _table(
    rows: pa.Table, person: Ints, sure: pa.Array, may_be: pa.ListArray, earlier: pa.Table, before: pa.Table
) -> pa.Table:
    """``before`` is the dataset's table until now, and ``earlier`` has the ids to inherit."""
    given, heirs = give_ids(rows["lane_id"], person, earlier)
    ids = pa.array(given, pa.string())
    found = {
        "person": ids.take(person),
        "person_name": names_of(rows),
        "sure": sure,
        "may_be": pa.ListArray.from_arrays(may_be.offsets, ids.take(may_be.values)),
        "chosen": before["chosen"].take(pc.index_in(rows["lane_id"], before["lane_id"].combine_chunks())),
    }
    left = before.filter(pc.invert(pc.is_in(before["lane_id"], rows["lane_id"].combine_chunks())))
    left = _renamed(left, {name: given[number] for name, number in heirs.items()})
    columns = {
        name: pa.concat_arrays([_whole(found[name] if name in found else rows[name]), _whole(left[name])])
        for name in SCHEMA.names
    }
    columns["person_name"] = _commonest(columns["person"], columns["person_name"])
    # Where somebody was chosen, a new face is not. Elsewhere everybody is.
    everybody = not has_choice(before)
    columns["chosen"] = _commonest(columns["person"], columns["chosen"]).fill_null(everybody)
    return pa.table(columns, SCHEMA).replace_schema_metadata(before.schema.metadata)


def _whole(column: pa.Array | pa.ChunkedArray) -> pa.Array:
    return column.combine_chunks() if isinstance(column, pa.ChunkedArray) else column


def _renamed(people: pa.Table, now: Mapping[str, str]) -> pa.Table:
    """Rows of lanes that have lost their embedding, with the ids that their people have ``now``."""
    person = [now.get(name, name) for name in people["person"].to_pylist()]
    may_be = [
        list(dict.fromkeys(now.get(name, name) for name in names if now.get(name, name) != own))
        for own, names in zip(person, people["may_be"].to_pylist(), strict=True)
    ]
    for name, values in (("person", person), ("may_be", may_be)):
        field = SCHEMA.field(name)
        people = people.set_column(people.schema.get_field_index(name), field, pa.array(values, field.type))
    return people


def _commonest(person: pa.Array, values: pa.Array) -> pa.Array:
    """For each lane, the value that most lanes of its ``person`` have; null if none has one."""
    counts = pa.table({"person": person, "value": values}).drop_null().group_by(["person", "value"])
    ranked = counts.aggregate([([], "count_all")]).sort_by([("count_all", "descending"), ("value", "ascending")])
    return _whole(ranked["value"].take(pc.index_in(person, ranked["person"].combine_chunks())))
