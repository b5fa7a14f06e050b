"""Applies the decisions of reviewers to the table of people. No face is compared for that."""

import hashlib
import json
from collections.abc import Collection, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.changed_columns import with_columns
from faceloom.managing._people.sorting import PeopleEditor
from faceloom.shards._decisions.decisions import ReviewDecision, list_active_decisions
from faceloom.shards._decisions.places import RowIndices
from faceloom.shards._side_tables.people import SCHEMA
from faceloom.shards._side_tables.reviewed_people import (
    APPLIED_DECISIONS_KEY,
    DECISION_TARGETS_KEY,
    PRE_REVIEW_COLUMNS,
    REVIEWED_COLUMN,
    SPLIT_OFF_COLUMN,
    revert_review,
)

_SORTING = ("name", "merge", "split")


def reflects_decisions(people: pa.Table, decisions: Sequence[ReviewDecision]) -> bool:
    """Whether the table ``people`` is as all ``decisions`` of its dataset have it."""
    return not len(people) or (people.schema.metadata or {}).get(APPLIED_DECISIONS_KEY, b"") == _digest(
        _concerning(decisions)
    )


def apply_people_decisions(people: pa.Table, decisions: Sequence[ReviewDecision]) -> pa.Table:
    """The whole table ``people`` after all ``decisions`` of its dataset, whichever it showed before."""
    found = revert_review(people)
    if not len(found) or not (steps := _concerning(decisions)):
        return found
    sorting = PeopleEditor(found)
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
        may_be=remap_may_be(found["may_be"].combine_chunks(), ids, _heirs(sorting), sorting.person, sorting.parted),
        chosen=pa.array(sorting.list_chosen_flags()).take(sorting.person),
    )
    for name, kept_as in PRE_REVIEW_COLUMNS.items():
        people = people.append_column(SCHEMA.field(name).with_name(kept_as), found[name])
    people = people.append_column(REVIEWED_COLUMN, [sorting.reviewed]).append_column(
        SPLIT_OFF_COLUMN, [sorting.split_off]
    )
    followed = json.dumps({name: sorting.ids[mark.person] for name, mark in marks.items()})
    return people.replace_schema_metadata(
        {**(found.schema.metadata or {}), APPLIED_DECISIONS_KEY: _digest(steps), DECISION_TARGETS_KEY: followed}
    )


def list_active_people_edits(decisions: Sequence[ReviewDecision]) -> set[str]:
    """The ids of the names, merges and splits that are not undone."""
    return {each.id for each in list_active_decisions(decisions) if each.action in _SORTING}


def remap_may_be(
    may_be: pa.ListArray, ids: pa.Array, heirs: RowIndices, own: RowIndices, parted: Collection[tuple[int, int]] = ()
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


def _concerning(decisions: Sequence[ReviewDecision]) -> list[ReviewDecision]:
    """The decisions that sort people, and the drops and keeps of people that a split follows, in their order.

    Those count even if they are undone, so that only a decision about who is who ever outdates the table.
    """
    sorting = list_active_people_edits(decisions)
    splits = (at for at, each in enumerate(decisions) if each.action == "split" and each.id in sorting)
    last = max(splits, default=0)
    return [
        each
        for at, each in enumerate(decisions)
        if each.id in sorting or (at < last and each.of == "person" and each.action not in _SORTING)
    ]


def _digest(steps: Sequence[ReviewDecision]) -> bytes:
    text = "".join(step.model_dump_json() for step in steps)
    return hashlib.sha256(text.encode()).hexdigest().encode() if steps else b""


def _heirs(sorting: PeopleEditor) -> RowIndices:
    """For each person, themselves. For one who has no lanes any more, the person who has most of them."""
    count = len(sorting.ids)
    heirs = np.arange(count)
    gone = np.bincount(sorting.person, minlength=count)[sorting.found_person] == 0
    pairs, lanes = np.unique(sorting.found_person[gone] * count + sorting.person[gone], return_counts=True)
    for pair in pairs[np.argsort(lanes, kind="stable")].tolist():
        heirs[pair // count] = pair % count
    return heirs
