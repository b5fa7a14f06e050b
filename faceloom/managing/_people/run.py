"""Brings ``people.parquet`` up to date."""

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from logging import getLogger
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom._arrow.changed_columns import with_columns
from faceloom._arrow.codes import factorize
from faceloom._arrow.nulls import null_where
from faceloom.curation._card.card import update_card
from faceloom.managing._copies.renaming import SourceRenaming
from faceloom.managing._people.crowding import compute_narrow_limits
from faceloom.managing._people.doubts import find_doubts
from faceloom.managing._people.evidence import collect_identity_evidence, get_listed_names
from faceloom.managing._people.forerunners import match_earlier_lanes
from faceloom.managing._people.grouping import cluster_by_identity, cluster_incrementally
from faceloom.managing._people.ids import assign_person_ids
from faceloom.managing._people.index import Ints
from faceloom.managing._people.lanes import LANES_CATALOGUE_TABLE, LaneEmbeddings, read_lanes, slice_rows
from faceloom.managing._people.overwritten import find_overwritten_lanes
from faceloom.managing._people.parting import split_clusters_strictly
from faceloom.managing._people.reviewing import apply_people_decisions, reflects_decisions, remap_may_be
from faceloom.managing._people.writing import lease_people_table
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._decisions.decisions import read_decisions
from faceloom.shards._decisions.places import iter_ledger_fragments
from faceloom.shards._decisions.replaced import list_replaced_ids
from faceloom.shards._format.aside import offload_if_large
from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.inventory import LostFile, read_inventory
from faceloom.shards._side_tables.people import (
    PEOPLE_NAME,
    SCHEMA,
    encode_people,
    has_person_choice,
    has_strict_people,
    mark_chosen_people,
    read_people,
    write_encoded_people,
    write_people,
)
from faceloom.shards._side_tables.reviewed_people import REVIEWED_COLUMN, SPLIT_OFF_COLUMN, is_reviewed, revert_review
from faceloom.shards._side_tables.worse_copies import get_base_checksum
from faceloom.shards.dataset import DatasetRecord

logger = getLogger("faceloom.shards.people")

MAX_DISTANCE_BY_MODEL = {"dlib": 0.45, "sface": 1.0, "arcface": 1.0}
"""Only dlib's is measured. For embeddings of length 1, a distance of 1 is a cosine of 0.5."""
_FLAGS = (REVIEWED_COLUMN, SPLIT_OFF_COLUMN)
_LEAST_KNOWN, _MOST_NEW = 20_000, 0.25
"""All lanes are sorted anew, unless so many have a person already, and the new ones are at most this share of these."""
_BYTES_PER_SAMPLE = 2000
"""What the sorting reserves. See bench.scale, which has two lanes for three samples."""


class _Update(NamedTuple):
    """The new file, some columns of its ``people``, and how it differs from the last."""

    encoded: pa.Buffer
    people: pa.Table
    is_first: bool
    changes_card: bool


def get_max_distance(config: Mapping[str, Any]) -> float:
    """The largest distance within a person, for a dataset's ``config``. It applies to the root mean square over lanes."""
    people = config.get("people", {})
    return float(people.get("max_distance") or MAX_DISTANCE_BY_MODEL[people.get("model", "dlib")])


def find_people(
    root: Path, command: str = "people", reused: Sequence[Path] = (), columns: list[str] | None = None
) -> pa.Table:
    """Bring ``people.parquet`` of the complete dataset ``root`` up to date, as ``command``, and return it.

    The faces are sorted if the dataset has changed and has ``people.find``; a repacked one keeps what it has got from its
    original. The first grouping inherits the ids of the datasets ``reused``. Then the decisions of reviewers are applied.
    With ``columns``, the result may lack the others. Raises :class:`UserError` if the dataset is damaged or in use.
    """
    record = DatasetRecord.load_complete(root)
    people = _read_or_start_over(root, record, command, columns)
    if not _is_outdated(people, record) and reflects_decisions(people, read_decisions(root)):
        return people
    del people
    with lease_people_table(root, command) as lease:
        record = DatasetRecord.load_complete(root)
        work = partial(_make_update, record, command, [each.absolute() for each in reused], columns)
        encoded, people, is_first, changes_card = offload_if_large(work, root, record, _BYTES_PER_SAMPLE)
        lease.check()
        if is_first and PEOPLE_NAME in (inventory := read_inventory(root)).files:
            write_people(root, pq.read_table(pa.BufferReader(encoded)))  # the card reads it
            if inventory.chosen is not False:
                who = "nobody" if inventory.chosen else "everybody"
                logger.warning("%s was lost, so %s is chosen now; give `build` any --person again", PEOPLE_NAME, who)
        if changes_card:  # first, because no run comes back to a table that is up to date
            update_card(root, record, people.select(["track", "person"]))
        write_encoded_people(root, encoded, chosen=has_person_choice(people))
    return people


def _make_update(
    record: DatasetRecord, command: str, reused: Sequence[Path], columns: list[str] | None, root: Path
) -> _Update:
    before = _read_or_start_over(root, record, command)
    people = before
    base = get_base_checksum(before) or ""
    if is_outdated := _is_outdated(before, record):
        Catalogue(root, record).update([LANES_CATALOGUE_TABLE], map_tasks)
        lanes = read_lanes(root)
        rows = lanes.rows
        found = cluster_lanes(lanes, get_max_distance(record.config), before, strict=has_strict_people(record.config))
        del lanes
        new = rows.append_column("person", [found[0]])
        inherited = (_read_inherited(each, root, new, get_max_distance(record.config)) for each in reused)
        earlier = pa.concat_tables([_earlier(before), *inherited])  # its own count first
        people = _table(rows, *found, earlier, revert_review(before))
        base = record.checksum
        people = _without_lost(root, record, people)
    people = apply_people_decisions(people, read_decisions(root))
    narrow = people if columns is None else people.select(sorted({*columns, "track", "person", "chosen"}))
    changes_card = is_outdated or not people["person"].equals(before["person"])
    return _Update(encode_people(people, base), narrow, get_base_checksum(before) is None, changes_card)


def cluster_people_in_parts(root: Path, parts: Collection[int], before: pa.Table) -> pa.Table:
    """The table that follows ``before`` for these ``parts`` of a dataset, complete or not. Nothing is written.

    Blocks that are damaged or not committed are skipped.
    """
    lanes = read_lanes(root, parts, skip_damaged=True)
    config = DatasetRecord.load(root).config
    found = cluster_lanes(lanes, get_max_distance(config), before, strict=has_strict_people(config))
    return apply_people_decisions(
        _table(lanes.rows, *found, _earlier(before), revert_review(before)), read_decisions(root)
    )


def _read_or_start_over(root: Path, record: DatasetRecord, command: str, columns: list[str] | None = None) -> pa.Table:
    """If a table with a choice is lost, nobody is chosen in the new one, so that no excluded person returns."""
    try:
        return read_people(root, columns)
    except LostFile:
        if command not in ("people", "build"):  # the user may have a backup, which still has the choice
            raise
        empty = SCHEMA.empty_table()
        if not _is_outdated(empty, record):  # there are no embeddings to sort
            raise LostFile.of(root, PEOPLE_NAME) from None
        return mark_chosen_people(empty, pa.array([], pa.string())) if read_inventory(root).chosen else empty


def _without_lost(root: Path, record: DatasetRecord, people: pa.Table) -> pa.Table:
    """The lanes of an emptied block pass their ids and the choice on to the clips that return. The others go."""
    if not any(each.cause == "repair" for each in record.history):
        return people
    ids = (rows["clip_id"].combine_chunks() for _, rows in iter_ledger_fragments(root, ["clip_id"]))
    return people.filter(pc.is_in(people["clip_id"], pa.chunked_array([list_replaced_ids(record.revisions), *ids])))


def _is_outdated(people: pa.Table, record: DatasetRecord) -> bool:
    finds = record.config.get("people", {}).get("find") and not record.repacked
    return bool(finds) and get_base_checksum(people) != record.checksum


def _read_inherited(reused: Path, root: Path, lanes: pa.Table, limit: float) -> pa.Table:
    """What the new ``lanes`` inherit. An overwritten lane passes its person's id to nobody, but the id stays taken."""
    people = read_people(reused)
    renaming = SourceRenaming(reused, root)
    people = with_columns(
        people, lane_id=null_where(find_overwritten_lanes(renaming, people, limit), people["lane_id"])
    )
    earlier = _earlier(people)
    was = match_earlier_lanes(renaming, people, lanes, limit)
    passed = with_columns(earlier.take(was[was >= 0]), lane_id=lanes["lane_id"].filter(was >= 0))
    return pa.concat_tables([passed, earlier.filter(np.bincount(was[was >= 0], minlength=len(earlier)) == 0)])


def _earlier(people: pa.Table) -> pa.Table:
    """What the next grouping inherits from the whole table ``people``."""
    flags = {name: people[name] if is_reviewed(people) else pa.repeat(False, len(people)) for name in _FLAGS}
    return pa.table({"lane_id": people["lane_id"], "person": revert_review(people)["person"], **flags})


def cluster_lanes(
    lanes: LaneEmbeddings, limit: float, before: pa.Table | None = None, *, strict: bool = False
) -> tuple[Ints, pa.Array, pa.ListArray]:
    """For each lane the number of its person, whether that is sure, and the numbers of those whom it may show.

    A large dataset that has grown a little goes on from its table ``before``. All doubts are found anew in any case.
    If it is ``strict``, only sure matches join two sources.
    """
    good, links = collect_identity_evidence(lanes, limit)
    known = np.full(len(good), -1)
    doubted = np.zeros(len(good), bool)
    if before is not None and len(before):
        found = revert_review(before)
        was = pc.index_in(lanes.rows["lane_id"], before["lane_id"])
        known = factorize(found["person"].take(was))
        doubted = pc.list_value_length(found["may_be"]).take(was).fill_null(0).to_numpy() > 0
    pa.default_memory_pool().release_unused()  # NumPy cannot use what Arrow has freed
    if (count := np.count_nonzero(known >= 0)) >= _LEAST_KNOWN and len(known) - count <= _MOST_NEW * count:
        # The parts of a group must find each other again, or they would count as a crowd.
        groups = cluster_incrementally(lanes.embeddings, good, links, limit, known, doubted & strict)
    else:
        groups = cluster_by_identity(lanes.embeddings, good, links, limit)
    own = groups.get_lane_clusters()
    doubts = find_doubts(lanes, good, groups, limit)
    if strict and len(own):
        limits = compute_narrow_limits(groups, good, limit)
        del groups  # as large as all embeddings
        own, doubts = split_clusters_strictly(lanes, own, limits, doubts, links.same, known, limit)
    (people, person) = np.unique(own, return_inverse=True)
    (sure, may_be, _) = doubts
    starts = np.searchsorted(may_be[:, 0], np.arange(len(person) + 1)).astype(np.int32)
    return person, pa.array(sure), pa.ListArray.from_arrays(starts, np.searchsorted(people, may_be[:, 1]))


def _table(
    rows: pa.Table, person: Ints, sure: pa.Array, may_be: pa.ListArray, earlier: pa.Table, before: pa.Table
) -> pa.Table:
    """``before`` is the dataset's table until now, without the decisions. ``earlier`` has the ids to inherit."""
    # A lane that was split off is not the person of its id, and so must not draw that id to its side.
    voting = null_where(earlier[SPLIT_OFF_COLUMN], earlier["lane_id"])
    given, heirs = assign_person_ids(rows["lane_id"], person, with_columns(earlier, lane_id=voting))
    ids = pa.array(given, pa.string())
    was = pc.index_in(rows["lane_id"], before["lane_id"].combine_chunks())
    found = {
        "person": ids.take(person),
        "person_name": get_listed_names(rows),
        "sure": sure,
        "may_be": pa.chunked_array([_name_doubts(each, ids) for each in slice_rows(may_be)]),
        "chosen": before["chosen"].take(was),
    }
    held = set(earlier["person"].filter(earlier[REVIEWED_COLUMN]).unique().to_pylist())
    if held:
        found |= _holding(rows["lane_id"], found["person"], _whole(found["may_be"]), earlier)
    left = before.filter(np.bincount(was.drop_null().to_numpy(), minlength=len(before)) == 0)
    left = _renamed(left, {name: given[number] for name, number in heirs.items() if name not in held})
    new = pa.table([found[name] if name in found else rows[name] for name in SCHEMA.names], SCHEMA)
    both = pa.concat_tables([new, pa.table(left.select(SCHEMA.names).columns, SCHEMA)])
    both = pa.concat_tables(each.combine_chunks() for each in slice_rows(both))
    columns = dict(zip(SCHEMA.names, both.columns, strict=True))
    columns["person_name"] = _commonest(columns["person"], columns["person_name"])
    # Where somebody was chosen, a new face is not. Elsewhere everybody is.
    everybody = not has_person_choice(before)
    columns["chosen"] = _commonest(columns["person"], columns["chosen"]).fill_null(everybody)
    return pa.table(columns, SCHEMA).replace_schema_metadata(before.schema.metadata)


def _name_doubts(may_be: pa.ListArray, ids: pa.Array) -> pa.ListArray:
    return pa.ListArray.from_arrays(pc.subtract(may_be.offsets, may_be.offsets[0]), ids.take(may_be.flatten()))


def _holding(
    lane_ids: pa.ChunkedArray, person: pa.Array, may_be: pa.ListArray, earlier: pa.Table
) -> dict[str, pa.Array]:
    """``person`` and ``may_be`` of a new grouping, in which the people whom reviewers have sorted keep their lanes.

    So the decisions mean what they meant, and new footage neither joins nor parts those people.
    """
    was = earlier.take(pc.index_in(lane_ids, earlier["lane_id"].combine_chunks()))
    kept = _whole(pc.if_else(was[REVIEWED_COLUMN].fill_null(False), was["person"], person))
    coded = pc.dictionary_encode(pa.concat_arrays([person, kept]))
    group, own = np.asarray(coded.indices, np.intp).reshape(2, -1)
    heirs = np.arange(len(coded.dictionary))
    emptied = ~np.isin(group, own)
    heirs[group[emptied]] = own[emptied]
    return {"person": kept, "may_be": remap_may_be(may_be, coded.dictionary, heirs, own)}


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
