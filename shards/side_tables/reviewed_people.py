"""Define what ``people.parquet`` holds in addition once reviewers have named, merged or split people.

The table has one row per face track. After a review, its usual columns show the people as reviewed. The
:data:`PRE_REVIEW_COLUMNS` keep the result of the automatic clustering, so that the decisions can be applied again, or
undone, without comparing any faces.

A *decision* is one action of a reviewer, and names face tracks by their place in the footage. A *split* is the decision
that the face tracks which it lists show another person than the rest of their cluster. In the table, ``may_be`` lists
the other people whom a face track may show, and ``chosen`` is False if its samples must reach no export and no training
run.
"""

import json

import pyarrow as pa

PRE_REVIEW_COLUMNS = {
    "person": "found_person",
    "person_name": "found_name",
    "may_be": "found_may_be",
    "chosen": "found_chosen",
}
"""Maps each column that a review changes to the column that keeps its original values."""
REVIEWED_COLUMN = "reviewed"
"""The column that says whether a decision concerns the face track's person."""
SPLIT_OFF_COLUMN = "split_off"
"""The column that says whether a split lists the face track."""
APPLIED_DECISIONS_KEY = b"applied"
"""The metadata key of a hash of the decisions that the table reflects."""
DECISION_TARGETS_KEY = b"followed"
"""The metadata key of the result of :func:`get_decision_targets`, as JSON."""


def is_reviewed(people: pa.Table) -> bool:
    """Return whether the table has the additional columns of a review. It must have been read with all its columns."""
    return REVIEWED_COLUMN in people.column_names


def revert_review(people: pa.Table) -> pa.Table:
    """Return the table as it would be without the reviewers' decisions. It must have been read with all its columns."""
    for name, pre_review_name in PRE_REVIEW_COLUMNS.items() if is_reviewed(people) else ():
        people = people.set_column(
            people.schema.get_field_index(name), people.schema.field(name), people[pre_review_name]
        )
    return drop_review_columns(people)


def drop_review_columns(people: pa.Table) -> pa.Table:
    """Return the table without the columns and metadata of a review, as if the clustering had given the reviewed people.

    This is for a new dataset that does not get the decisions. The table must have been read with all its columns.
    """
    if not is_reviewed(people):
        return people
    metadata = {
        key: value
        for key, value in (people.schema.metadata or {}).items()
        if key not in (APPLIED_DECISIONS_KEY, DECISION_TARGETS_KEY)
    }
    return people.drop_columns(
        [*PRE_REVIEW_COLUMNS.values(), REVIEWED_COLUMN, SPLIT_OFF_COLUMN]
    ).replace_schema_metadata(metadata)


def get_decision_targets(people: pa.Table) -> dict[str, str]:
    """Return a mapping from the id of a decision that drops or keeps a person to that person's present id.

    Such a decision identifies its person by a few of their face tracks. A later split may move those very face tracks
    to somebody else, and looking them up would then find the wrong person. For a decision that the mapping lacks,
    callers do look them up.
    """
    return dict(json.loads((people.schema.metadata or {}).get(DECISION_TARGETS_KEY, b"{}")))
