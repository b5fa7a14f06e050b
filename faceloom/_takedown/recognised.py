"""Finds the lanes of the people whom a takedown names, and the lanes that may be theirs."""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, fields
from itertools import chain
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from faceloom._arrow.changed_columns import with_columns
from faceloom._takedown.lanes import StoredLane, group_lanes_by_clip
from faceloom._takedown.other_cuts import (
    DOUBT_MARK,
    LIKELY_MATCH,
    PERSON_MARK,
    SURE_MATCH,
    CrossCutMatcher,
    split_by_tables,
)
from faceloom._takedown.rows import qualify_names
from faceloom.managing._people.names import find_people_by_name
from faceloom.managing._people.reviewing import apply_people_decisions
from faceloom.shards._decisions.decisions import read_decisions
from faceloom.shards._decisions.places import list_committed_parts
from faceloom.shards._format.tracks import TAKEN_DOWN_RULE, is_span_covered
from faceloom.shards._side_tables.analysis import list_analysed_parts
from faceloom.shards._side_tables.people import SCHEMA, has_strict_people, make_lane_keys, read_people
from faceloom.shards._side_tables.receipts import KeptOut, key_of
from faceloom.shards._side_tables.worse_copies import get_base_checksum
from faceloom.shards.dataset import DatasetRecord, ledger_path
from faceloom.storage._whole_files import parquet_sources

_Flags = npt.NDArray[np.bool_]
_LANE = [each.name for each in fields(StoredLane)]


@dataclass(frozen=True)
class RecognisedLanes:
    """The lanes of one dataset that are ``theirs`` or ``doubtful``. ``people`` has all lanes, each with its ``name``."""

    people: pa.Table
    theirs: list[StoredLane]
    doubtful: list[StoredLane]

    @property
    def lanes_to_remove(self) -> list[StoredLane]:
        """A doubtful lane without samples goes, too: there is nothing in it for the user to keep."""
        return [*self.theirs, *(lane for lane in self.doubtful if lane.track is None)]

    @property
    def keys(self) -> set[str]:
        """By what :func:`recognise_people` finds the same lanes again, when no embedding of the people is left."""
        kinds = ("lane", self.theirs), ("doubtful", self.doubtful)
        return {key_of(kind, lane.name) for kind, lanes in kinds for lane in lanes}


def recognise_people(
    roots: Sequence[Path],
    names: Sequence[str],
    listed: pa.Array,
    before: KeptOut,
    taken: Sequence[pa.Array],
    cuts: CrossCutMatcher,
) -> tuple[list[RecognisedLanes], set[str]]:
    """The lanes in each dataset of the people with these ids or ``names``, and the names that any lane has.

    ``listed`` are the tracks that the user's list gives to them. ``before`` has the keys of earlier takedowns of them.
    ``taken`` are the tracks that each dataset loses by such keys alone.
    Raises :class:`UserError` if a ``people.parquet`` cannot be read.
    """
    wanted = names or before.knows("lane") or before.knows("doubtful")
    views = [_people_of(root) if wanted else [SCHEMA.empty_table()] for root in roots]
    tables = [pa.concat_tables(view.select(SCHEMA.names).cast(SCHEMA) for view in some) for some in views]
    tables = [*map(add_lane_names, tables)]
    people = pa.concat_tables(tables)
    by_name = {name: np.concatenate([_called(view, name, before) for view in chain(*views)]) for name in names}
    named = np.logical_or.reduce([np.zeros(len(people), bool), *by_name.values()])
    named |= _sharing(people["person_name"], named)  # a name may have spread to several groups
    # Another build of the footage may know the same lanes by another id.
    asked = _sharing(people["name"], named | _among(people["track"], listed))
    theirs = asked | before.among("lane", people["name"])
    # No match has led to a lane that the list names, or that is the only one.
    is_alone = len(people["name"].filter(theirs).unique()) == 1
    grades = cuts.mark_and_match(PERSON_MARK, tables, theirs)
    theirs |= grades == SURE_MATCH
    doubted = before.among("doubtful", people["name"])
    maybe = _sharing(people["person"], theirs | (grades == LIKELY_MATCH))
    if before.knows("lane") and not before.knows(PERSON_MARK):
        maybe |= doubted | _sharing(people["person"], _find_unmarked(tables, theirs, taken, before))
    others = people["may_be"].combine_chunks()
    near = _among(pc.list_flatten(others), people["person"].filter(named).unique())
    maybe[pc.list_parent_indices(others).to_numpy()[near]] = True
    if named.any() and any(has_strict_people(DatasetRecord.load(root).config) for root in roots):
        maybe |= _among(people["person"], _find_wholes(people.filter(named)))
    # A lane that matches in part leaves no mark, or the doubt would creep from shot to shot.
    maybe |= cuts.mark_and_match(DOUBT_MARK, tables, _sharing(people["name"], maybe) & ~theirs & (grades == 0)) > 0
    maybe = _sharing(people["name"], maybe | doubted | (grades > 0)) & ~theirs
    sure = np.asarray(people["sure"]) | _among(people["track"], listed) | is_alone
    tables = [
        with_columns(table, sure=pa.array(own))
        for table, own in zip(tables, split_by_tables(tables, sure), strict=True)
    ]
    found = [
        RecognisedLanes(table, to_stored_lanes(table.filter(own)), to_stored_lanes(table.filter(doubtful)))
        for table, own, doubtful in zip(
            tables, split_by_tables(tables, theirs), split_by_tables(tables, maybe), strict=True
        )
    ]
    return found, {name for name, rows in by_name.items() if rows.any()}


def add_lane_names(people: pa.Table) -> pa.Table:
    """``people`` with the ``name`` of each lane."""
    return people.append_column("name", make_lane_keys(people))


def _find_unmarked(tables: Sequence[pa.Table], theirs: _Flags, taken: Sequence[pa.Array], before: KeptOut) -> _Flags:
    """Receipts of released versions have no marks. So where no lane is ``theirs``, the tracks that they remove stand in."""
    found = []
    for table, tracks, own in zip(tables, taken, split_by_tables(tables, theirs), strict=True):
        sources = qualify_names(table, "source_key")
        goes = _among(table["track"], tracks) & ~_sharing(sources, own)
        goes[goes.copy()] = before.among("closed", sources.filter(goes))
        found.append(goes)
    return np.concatenate(found)


def _find_wholes(lanes: pa.Table) -> pa.Array:
    """The people whom all ``lanes`` of some person may show. Somebody with many ids names only the largest in return."""
    shared: dict[str, set[str]] = {}
    for person, others in zip(lanes["person"].to_pylist(), lanes["may_be"].to_pylist(), strict=True):
        shared.setdefault(person, set(others)).intersection_update(others)
    return pa.array(set().union(*shared.values()), pa.string())


def has_face_embeddings(record: DatasetRecord) -> bool:
    """Whether the dataset's faces have embeddings, or had them before a repack."""
    return bool(record.config.get("people", {}).get("find"))


def to_stored_lanes(people: pa.Table) -> list[StoredLane]:
    """The lanes in some rows of :attr:`Recognised.people`, each once."""
    return list({(row["clip_id"], row["name"]): StoredLane(**row) for row in people.select(_LANE).to_pylist()}.values())


def find_lane_row_ids(root: Path, lanes: Collection[StoredLane]) -> set[str]:
    """The ids of the ledger's rows and tracks that have nothing but these ``lanes``."""
    return {lane.track for lane in lanes if lane.track} | set(_without_samples(root, lanes))


def _without_samples(root: Path, lanes: Collection[StoredLane]) -> Iterator[str]:
    """Windows of ``lanes`` that have failed, and clips without a sample in which nobody else is seen."""
    bare = [lane for lane in lanes if lane.track is None]
    spans = group_lanes_by_clip(lanes)
    parts = {lane.part for lane in bare}.intersection(list_committed_parts(root) if bare else ())
    paths = [ledger_path(root, part) for part in sorted(parts)]
    clips = pc.field("clip_id").isin([lane.clip_id for lane in bare])
    for _, fragment in parquet_sources(paths):
        with pq.ParquetFile(fragment) as file:
            rows = file.read(columns=["clip_id", "outcome", "stretches"]).filter(clips).to_pylist()
        for row in rows:
            seen = [each for each in row.get("stretches") or () if each["face"] and each["rule"] != TAKEN_DOWN_RULE]
            own = [each for each in seen if is_span_covered(each, spans[row["clip_id"]])]
            yield from (each["sample"] for each in own if each["sample"])
            if row["outcome"] != "kept" and len(own) == len(seen):
                yield row["clip_id"]


def _people_of(root: Path) -> list[pa.Table]:
    """``people.parquet``, as reviewed. If that is out of date, a new grouping follows, so both views count."""
    record = DatasetRecord.load(root)
    stored = read_people(root)
    is_current = get_base_checksum(stored) == record.checksum and record.in_work(root) is record
    tables = [apply_people_decisions(stored, read_decisions(root))]
    if has_face_embeddings(record) and not record.repacked and not is_current:
        from faceloom.managing._people.run import cluster_people_in_parts  # imports SciPy

        tables.append(cluster_people_in_parts(root, set(list_analysed_parts(root)), stored))
    return tables


def _called(people: pa.Table, name: str, before: KeptOut) -> _Flags:
    """The lanes of the person with this id, or with this name in any corpus."""
    # Once the person has gone, whoever was wrongly sorted to them must not be taken for them.
    ids = find_people_by_name(people, name, formerly=key_of("person", name) not in before.keys)
    return _among(people["person"], pa.array(ids, pa.string()))


def _among(values: pa.ChunkedArray, some: pa.Array) -> _Flags:
    return np.array(pc.is_in(values, some, skip_nulls=True).to_numpy(zero_copy_only=False), bool)


def _sharing(values: pa.ChunkedArray, rows: _Flags) -> _Flags:
    return _among(values, values.filter(rows).unique())
