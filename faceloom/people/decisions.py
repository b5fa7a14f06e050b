"""Apply reviewers' decisions to ``people.parquet``, without comparing any faces.

Reviewers can name, merge and split people. These edits are always replayed from the result of the automatic clustering,
which the table keeps in separate columns.

Reviewers can also *drop* a person, which keeps their samples out of exports and training, or *keep* them again. A
decision identifies its person by the ``places`` of a few of their faces. A later split may move those very face tracks
to somebody else. So the table's metadata records which person each such drop or keep now applies to.

:class:`PeopleEditor` replays the edits. It numbers people by their position in its ``ids``. Its ``person`` is the
present person of each face track, and ``found_person`` the one before any decision.
"""

import hashlib
import json
from collections.abc import Collection, Sequence

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.people.editor import PeopleEditor
from faceloom.shards.decisions.decisions import ReviewDecision, list_active_decisions
from faceloom.shards.decisions.places import RowIndices
from faceloom.shards.side_tables.people import SCHEMA
from faceloom.shards.side_tables.reviewed_people import (
    APPLIED_DECISIONS_KEY,
    DECISION_TARGETS_KEY,
    PRE_REVIEW_COLUMNS,
    REVIEWED_COLUMN,
    SPLIT_OFF_COLUMN,
    revert_review,
)

_EDIT_ACTIONS = ("name", "merge", "split")
"""The actions that change who is who, or a person's name."""


def reflects_decisions(people: pa.Table, decisions: Sequence[ReviewDecision]) -> bool:
    """Return whether the table ``people`` is up to date with ``decisions``, which are all decisions of its dataset."""
    return not len(people) or (people.schema.metadata or {}).get(APPLIED_DECISIONS_KEY, b"") == _hash_decisions(
        _select_relevant_decisions(decisions)
    )


def apply_people_decisions(people: pa.Table, decisions: Sequence[ReviewDecision]) -> pa.Table:
    """Return the table ``people`` with all ``decisions`` of its dataset applied, in place of any that it reflected
    before.

    The table must have been read with all its columns.
    """
    unreviewed = revert_review(people)
    if not len(unreviewed) or not (relevant_decisions := _select_relevant_decisions(decisions)):
        return unreviewed
    editor = PeopleEditor(unreviewed)
    marks = {}

    # A decision that is not an edit is a drop or a keep. Its mark follows the person through the later merges and
    # splits.
    for decision in relevant_decisions:
        if decision.action in _EDIT_ACTIONS:
            editor.apply(decision)
        elif (person := editor.find_person_at(decision.places)) is not None:
            marks[decision.id] = editor.mark(person)

    ids = pa.array(editor.ids, pa.string())
    people = with_columns(
        unreviewed,
        person=ids.take(editor.person),
        person_name=pa.array(editor.list_names(), pa.string()).take(editor.person),
        may_be=remap_may_be(
            unreviewed["may_be"].combine_chunks(), ids, _find_heirs(editor), editor.person, editor.splits
        ),
        chosen=pa.array(editor.list_chosen_flags()).take(editor.person),
    )

    # Keep the unreviewed columns, and flag the face tracks whose person was edited and those that a split has moved.
    for column_name, pre_review_name in PRE_REVIEW_COLUMNS.items():
        people = people.append_column(SCHEMA.field(column_name).with_name(pre_review_name), unreviewed[column_name])
    people = people.append_column(REVIEWED_COLUMN, [editor.reviewed]).append_column(
        SPLIT_OFF_COLUMN, [editor.split_off]
    )
    decision_targets = json.dumps({decision_id: editor.ids[mark.person] for decision_id, mark in marks.items()})
    return people.replace_schema_metadata(
        {
            **(unreviewed.schema.metadata or {}),
            APPLIED_DECISIONS_KEY: _hash_decisions(relevant_decisions),
            DECISION_TARGETS_KEY: decision_targets,
        }
    )


def list_active_people_edits(decisions: Sequence[ReviewDecision]) -> set[str]:
    """Return the ids of the decisions that name, merge or split people, and have not been undone."""
    return {decision.id for decision in list_active_decisions(decisions) if decision.action in _EDIT_ACTIONS}


def remap_may_be(
    may_be: pa.ListArray,
    ids: pa.Array,
    heirs: RowIndices,
    person_of_face_track: RowIndices,
    parted: Collection[tuple[int, int]] = (),
) -> pa.ListArray:
    """Return the column ``may_be``, the other people whom each face track may show, with each person replaced by their
    successor.

    A face track's own person is removed from its list. People are given as positions in ``ids``.

    Args:
        heirs: The successor of each person.
        person_of_face_track: The present person of each face track.
        parted: Pairs of people whom a reviewer has split. Neither is listed for the face tracks of the other.
    """
    other_person = pc.index_in(pc.list_flatten(may_be), ids)
    face_track = np.asarray(pc.list_parent_indices(may_be).filter(other_person.is_valid()), np.int64)
    num_people = len(ids)

    # Encode each pair of a face track and a successor as one number, which `unique` sorts by face track and frees of
    # duplicates.
    face_track, heir = np.divmod(
        np.unique(face_track * num_people + heirs[np.asarray(other_person.drop_null())]), num_people
    )
    split_pair_keys = [first * num_people + second for pair in parted for first, second in (pair, pair[::-1])]
    is_kept = (heir != person_of_face_track[face_track]) & ~np.isin(
        person_of_face_track[face_track] * num_people + heir, split_pair_keys
    )
    starts = np.searchsorted(face_track[is_kept], np.arange(len(person_of_face_track) + 1)).astype(np.int32)
    return pa.ListArray.from_arrays(starts, ids.take(heir[is_kept]))


def _select_relevant_decisions(decisions: Sequence[ReviewDecision]) -> list[ReviewDecision]:
    """Return, in order, the active edits of people, and the drops and keeps of people that come before an active split.

    Such drops and keeps are needed because the split may change which person they apply to. They are included even if
    they have been undone. Otherwise undoing one would change the hash of this list, and make the table look out of
    date.
    """
    edit_ids = list_active_people_edits(decisions)
    split_positions = (
        position
        for position, decision in enumerate(decisions)
        if decision.action == "split" and decision.id in edit_ids
    )
    last_split = max(split_positions, default=0)
    return [
        decision
        for position, decision in enumerate(decisions)
        if decision.id in edit_ids
        or (position < last_split and decision.of == "person" and decision.action not in _EDIT_ACTIONS)
    ]


def _hash_decisions(decisions: Sequence[ReviewDecision]) -> bytes:
    """Return the hexadecimal SHA-256 of ``decisions``, or empty bytes if there are none."""
    # Stored tables hold this hash, so it must not change. Omit the places' field `origin_s`, which is always null for a
    # person. Including it would change every hash, and make all stored tables look out of date.
    omitted = {name: {"__all__": {"origin_s"}} for name in ("places", "others")}
    text = "".join(decision.model_dump_json(exclude=omitted) for decision in decisions)
    return hashlib.sha256(text.encode()).hexdigest().encode() if decisions else b""


def _find_heirs(editor: PeopleEditor) -> RowIndices:
    """Return the successor of each person: the person who now has most of their face tracks if they have none left, and
    otherwise themselves.
    """
    num_people = len(editor.ids)
    heirs = np.arange(num_people)
    has_lost_person = np.bincount(editor.person, minlength=num_people)[editor.found_person] == 0
    pairs, face_track_counts = np.unique(
        editor.found_person[has_lost_person] * num_people + editor.person[has_lost_person], return_counts=True
    )

    # The counts ascend, so the successor with the most face tracks is written last.
    for pair in pairs[np.argsort(face_track_counts, kind="stable")].tolist():
        heirs[pair // num_people] = pair % num_people
    return heirs
