"""Applies the decisions of reviewers to the table of people. No face is compared for that."""

import hashlib
import json
from collections.abc import Collection, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom.managing._people.sorting import Sorting
from faceloom.shards._decisions.decisions import Decision, in_force
from faceloom.shards._decisions.places import Rows
from faceloom.shards._side_tables.people import SCHEMA
from faceloom.shards._side_tables.reviewed_people import APPLIED, FOLLOWED, FOUND, REVIEWED, SPLIT_OFF, as_found

_SORTING = ("name", "merge", "split")


def shows(people: pa.Table, decisions: Sequence[Decision]) -> bool:
    """Whether the table ``people`` is as all ``decisions`` of its dataset have it."""
    return not len(people) or (people.schema.metadata or {}).get(APPLIED, b"") == _digest(_concerning(decisions))


def reviewed(people: pa.Table, decisions: Sequence[Decision]) -> pa.Table:
    """The whole table ``people`` after all ``decisions`` of its dataset, whichever it showed before."""
    found = as_found(people)
    if not len(found) or not (steps := _concerning(decisions)):
        return found
    sorting = Sorting(found)
    marks = {}
    for step in steps:
        if step.action in _SORTING:
            sorting.apply(step)
        elif (person := sorting.find_person_at(step.places)) is not None:
            marks[step.id] = sorting.mark(person)
    ids = pa.array(sorting.ids, pa.string())
    people = with_columns(
        found,
        person=ids.take(sorting.person),
        person_name=pa.array(sorting.list_names(), pa.string()).take(sorting.person),
        may_be=relinked(found["may_be"].combine_chunks(), ids, _heirs(sorting), sorting.person, sorting.parted),
        chosen=pa.array(sorting.list_chosen_flags()).take(sorting.person),
    )
    for name, kept_as in FOUND.items():
        people = people.append_column(SCHEMA.field(name).with_name(kept_as), found[name])
    people = people.append_column(REVIEWED, [sorting.reviewed]).append_column(SPLIT_OFF, [sorting.split_off])
    followed = json.dumps({name: sorting.ids[mark.person] for name, mark in marks.items()})
    return people.replace_schema_metadata(
        {**(found.schema.metadata or {}), APPLIED: _digest(steps), FOLLOWED: followed}
    )


def sorting_in_force(decisions: Sequence[Decision]) -> set[str]:
    """The ids of the names, merges and splits that are not undone."""
    return {each.id for each in in_force(decisions) if each.action in _SORTING}


def relinked(
    may_be: pa.ListArray, ids: pa.Array, heirs: Rows, own: Rows, parted: Collection[tuple[int, int]] = ()
) -> pa.ListArray:
    """The column ``may_be`` with the heir of each of the ``ids`` in its place. People are positions in ``ids``.

    No lane may be its ``own`` person, or one from whom that is ``parted``.
    """
    other = pc.index_in(pc.list_flatten(may_be), ids)
    lane = np.asarray(pc.list_parent_indices(may_be).filter(other.is_valid()), np.int64)
    count = len(ids)
    lane, now = np.divmod(np.unique(lane * count + heirs[np.asarray(other.drop_null())]), count)
    barred = [one * count + two for pair in parted for one, two in (pair, pair[::-1])]
    stay = (now != own[lane]) & ~np.isin(own[lane] * count + now, barred)
    starts = np.searchsorted(lane[stay], np.arange(len(own) + 1)).astype(np.int32)
    return pa.ListArray.from_arrays(starts, ids.take(now[stay]))


def _concerning(decisions: Sequence[Decision]) -> list[Decision]:
    """The decisions that sort people, and the drops and keeps of people that a split follows, in their order.

    Those count even if they are undone, so that only a decision about who is who ever outdates the table.
    """
    sorting = sorting_in_force(decisions)
    splits = (at for at, each in enumerate(decisions) if each.action == "split" and each.id in sorting)
    last = max(splits, default=0)
    return [
        each
        for at, each in enumerate(decisions)
        if each.id in sorting or (at < last and each.of == "person" and each.action not in _SORTING)
    ]


def _digest(steps: Sequence[Decision]) -> bytes:
    text = "".join(step.model_dump_json() for step in steps)
    return hashlib.sha256(text.encode()).hexdigest().encode() if steps else b""


def _heirs(sorting: Sorting) -> Rows:
    """For each person, themselves. For one who has no lanes any more, the person who has most of them."""
    count = len(sorting.ids)
    heirs = np.arange(count)
    gone = np.bincount(sorting.person, minlength=count)[sorting.found_person] == 0
    pairs, lanes = np.unique(sorting.found_person[gone] * count + sorting.person[gone], return_counts=True)
    for pair in pairs[np.argsort(lanes, kind="stable")].tolist():
        heirs[pair // count] = pair % count
    return heirs
