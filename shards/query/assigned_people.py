"""Decide which person each sample counts for, in quotas and in a dataset's composition.

:func:`assign_people` decides from a table of *evidence*, which has one row per sample:

- ``name`` comes from the manifest. It is stated for the sample if ``named`` is true, and is otherwise only possible.
- ``person`` and ``person_name`` are those of the sample's face track in ``people.parquet``. ``reviewed`` is true if a
  reviewer has named, merged or split that person.
- ``person_group`` is equal for tracks that may show the same person or share a source, according to
  ``faceloom copies``.
- ``unit`` is the person group, or else the source. ``only_name`` is the unit's name if it has exactly one.

The evidence is joined in memory by :func:`join_evidence`, or by ``running_composition.py`` in a database that can spill
to disk.
"""

from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.changed_columns import with_columns
from faceloom.arrow.nulls import null_unless
from faceloom.host.messages.commands import quote_path
from faceloom.shards.side_tables.people import COLUMNS as PEOPLE_COLUMNS
from faceloom.shards.side_tables.people import join_people_columns, read_people
from faceloom.shards.side_tables.people_of_samples import has_people, read_reviewed_tracks
from faceloom.shards.side_tables.relations import SCHEMA as RELATIONS_SCHEMA
from faceloom.shards.side_tables.relations import add_relation_columns, read_relations_table

PERSON_NAMED = "named"
"""The sample's person has a name."""
PERSON_RECOGNISED = "recognised"
"""The person has no name, but was identified by their face."""
PERSON_MAY_SHOW = "may show"
"""A name is known for the source or the person group, but the sample may show somebody else."""
UNNAMED_IN_GROUP = "unnamed, group"
"""Only the sample's person group is known."""
UNNAMED_IN_SOURCE = "unnamed, in"
"""Only the sample's source is known."""
CERTAIN_GROUNDS = (PERSON_NAMED, PERSON_RECOGNISED)
"""The grounds that confirm who a sample's person is."""


def assign_people(evidence: pa.Table) -> pa.Table:
    """Return the ``person`` of each sample, and as ``known`` the grounds for it, such as :data:`PERSON_NAMED`.

    A sample's own name comes first, unless a reviewer has overruled it, and then its person in ``people.parquet``.
    Unnamed people who cannot be told apart count as one, so that a cap errs on the safe side. Each row is decided by
    itself, so the evidence may come in batches.
    """
    is_named = pc.and_not(evidence["named"], evidence["reviewed"].fill_null(False))
    # Where a group or source has only one name, its unnamed samples may show that person, too.
    name = pc.coalesce(evidence["name"], evidence["only_name"])
    cases = {
        PERSON_NAMED: pc.or_(is_named, evidence["person_name"].is_valid()),
        PERSON_RECOGNISED: evidence["person"].is_valid(),
        PERSON_MAY_SHOW: name.is_valid(),
        UNNAMED_IN_GROUP: evidence["person_group"].is_valid(),
    }

    # The first case that holds wins. If none does, only the source is known.
    case_indices = np.select([condition.to_numpy() for condition in cases.values()], range(len(cases)), len(cases))
    known = pa.array([*cases, UNNAMED_IN_SOURCE]).take(case_indices)
    placeholder = pc.binary_join_element_wise(known, evidence["unit"], " ")
    person = pc.if_else(is_named, name, pc.coalesce(evidence["person_name"], evidence["person"], name, placeholder))
    return pa.table({"person": person, "known": known})


def join_evidence(root: Path, samples: pa.Table) -> pa.Table:
    """Return the evidence for all samples of the dataset ``root``, in their order.

    Args:
        samples: The ``source``, ``track``, ``name`` and ``named`` of each sample.

    Raises:
        UserError: If the dataset's tables of relations or people cannot be read.
    """
    relations = read_relations_table(root)
    rows = add_relation_columns(samples, RELATIONS_SCHEMA.empty_table() if relations is None else relations)
    rows = with_columns(rows, unit=pc.coalesce(rows["person_group"], rows["source"]))

    name_ranges = rows.select(["unit", "name"]).drop_null().group_by("unit").aggregate([("name", "min_max")])
    min_name, max_name = (pc.struct_field(name_ranges["name_min_max"], end) for end in ("min", "max"))
    only_names = null_unless(pc.equal(min_name, max_name), min_name)
    return with_columns(
        join_people_columns(rows, read_people(root, ["track", *PEOPLE_COLUMNS])),
        only_name=only_names.take(pc.index_in(rows["unit"], name_ranges["unit"].combine_chunks())),
        reviewed=pc.is_in(rows["track"], read_reviewed_tracks(root)),
    )


def describe_unnamed_people(root: Path) -> str:
    """Return the note for samples whose person is known only by their source, with the command that may improve this."""
    if has_people(root):
        return (
            "some samples have no identified person, so they count as one person per source video; "
            f"if you added footage after the people were identified, run: faceloom people {quote_path(root)}"
        )
    return (
        "unnamed people count as one person per source video; "
        f"to match them across videos, run: faceloom copies {quote_path(root)}"
    )
