"""What ``people.parquet`` has in addition once reviewers have named, merged or split somebody.

The usual columns then show the people as reviewed. The columns :data:`PRE_REVIEW_COLUMNS` keep them as the faces were sorted, so that
the decisions can be applied anew, or undone, without comparing any face.
"""

import json

import pyarrow as pa

PRE_REVIEW_COLUMNS = {
    "person": "found_person",
    "person_name": "found_name",
    "may_be": "found_may_be",
    "chosen": "found_chosen",
}
REVIEWED_COLUMN, SPLIT_OFF_COLUMN = "reviewed", "split_off"
"""Columns: whether a decision is about the lane's person, and whether a split lists the lane."""
APPLIED_DECISIONS_KEY, DECISION_TARGETS_KEY = b"applied", b"followed"
"""In the metadata: a hash of the decisions that the table shows, and :func:`get_decision_targets` as JSON."""


def is_reviewed(people: pa.Table) -> bool:
    """Whether the whole table ``people`` has the further columns."""
    return REVIEWED_COLUMN in people.column_names


def revert_review(people: pa.Table) -> pa.Table:
    """The whole table ``people`` as it would be without the decisions."""
    for name, found in PRE_REVIEW_COLUMNS.items() if is_reviewed(people) else ():
        people = people.set_column(people.schema.get_field_index(name), people.schema.field(name), people[found])
    return drop_review_columns(people)


def drop_review_columns(people: pa.Table) -> pa.Table:
    """The whole table ``people`` as if its faces had been sorted like this, for a dataset that does not get the decisions."""
    if not is_reviewed(people):
        return people
    notes = {
        key: value
        for key, value in (people.schema.metadata or {}).items()
        if key not in (APPLIED_DECISIONS_KEY, DECISION_TARGETS_KEY)
    }
    return people.drop_columns(
        [*PRE_REVIEW_COLUMNS.values(), REVIEWED_COLUMN, SPLIT_OFF_COLUMN]
    ).replace_schema_metadata(notes)


def get_decision_targets(people: pa.Table) -> dict[str, str]:
    """The person whom a drop or keep is about, by its id, if a later split may have parted them from its places."""
    return dict(json.loads((people.schema.metadata or {}).get(DECISION_TARGETS_KEY, b"{}")))
