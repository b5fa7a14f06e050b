"""Compute the composition of a dataset from batches of its ledger, without holding the traits of all samples in memory.

The *ledger* is the table of per-clip results, and a *fragment* is one of its files. The result has the form of
:func:`faceloom.shards.query.composition.compute_composition`: the duration of the samples by person, pose,
language and other categories. Intermediate results go to a DuckDB database that can spill to disk.

A *track* is one person in one shot. The person of a sample is assigned from three tables:

- ``samples`` has a ``name`` from the user's list of clips. It is stated for the sample if ``named`` is true, and is
  otherwise only possible.
- ``tracks`` has the ``person`` that face recognition found, any ``person_name``, and whether a reviewer has named,
  merged or split that person (``reviewed``), which overrules the list.
- ``relations`` has a ``person_group``, which is equal for clips that may show the same person or share a source.

A sample's *unit* is its person group, or else its source. If nothing else identifies a sample's person, it counts for
its unit's only name or, unless there is exactly one, for a placeholder that stands for the unit. ``known`` says on
which grounds the person was assigned.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.query.composition import compute_category_fractions, sum_by_category
from faceloom.shards.query.scratch_sql import ScratchDatabase
from faceloom.shards.query.traits import (
    PERSON_MAY_SHOW,
    PERSON_NAMED,
    PERSON_RECOGNISED,
    UNKNOWN,
    UNNAMED_IN_GROUP,
    UNNAMED_IN_SOURCE,
    LedgerSamples,
    describe_unnamed_people,
    extract_ledger_samples,
    find_language_measures,
)
from faceloom.shards.side_tables import relations
from faceloom.shards.side_tables.people_of_samples import iter_people_batches, read_reviewed_tracks
from faceloom.shards.side_tables.receipts import KeptOut

# This computes in SQL what `_assign_people` in `traits.py` computes in memory. Each statement has only one join or
# grouping, because two would have to share the memory.
_ASSIGN_PEOPLE_SQL = f"""
CREATE TABLE seen AS SELECT * FROM samples LEFT JOIN tracks USING (track);
DROP TABLE samples;
DROP TABLE tracks;
CREATE TABLE units AS
    SELECT coalesce(person_group, source, '{UNKNOWN}') AS unit, person_group, name, person, person_name, seconds,
        named AND reviewed IS NOT TRUE AS named
    FROM seen LEFT JOIN relations ON track = clip_id;
DROP TABLE seen;
DROP TABLE relations;
CREATE TABLE names AS SELECT DISTINCT unit, name FROM units WHERE name IS NOT NULL;
CREATE TABLE shared AS SELECT unit FROM names GROUP BY unit HAVING count(*) > 1;
CREATE TABLE only_names AS SELECT unit, name AS only_name FROM names ANTI JOIN shared USING (unit);
CREATE TABLE people AS
    SELECT
        CASE
            WHEN units.named OR person_name IS NOT NULL THEN '{PERSON_NAMED}'
            WHEN units.person IS NOT NULL THEN '{PERSON_RECOGNISED}'
            WHEN coalesce(name, only_name) IS NOT NULL THEN '{PERSON_MAY_SHOW}'
            WHEN person_group IS NOT NULL THEN '{UNNAMED_IN_GROUP}'
            ELSE '{UNNAMED_IN_SOURCE}'
        END AS known,
        if(units.named, name, coalesce(person_name, units.person, name, only_name, known || ' ' || unit)) AS person,
        units.named OR units.person IS NOT NULL AS named,
        seconds
    FROM units LEFT JOIN only_names USING (unit);
"""  # noqa: S608
_PEOPLE_SUMS_SQL = "SELECT {} AS name, count(*) AS samples, sum(seconds) AS seconds{} FROM people GROUP BY 1"
"""A query template that takes the column to group by, and any further sums."""
_NAMED_SECONDS_SQL = ", sum(if(named, seconds, 0)) AS named_seconds"


class RunningComposition:
    """An accumulator that takes the ledger in batches, and then returns the dataset's composition.

    Attributes:
        measures: The added measures (stored per-sample results) that give languages. :meth:`add` needs their values.
    """

    def __init__(self, root: Path, record: DatasetRecord, scratch: ScratchDatabase) -> None:
        self._root = root
        self._record = record
        self._scratch = scratch
        self.measures, self._notes = find_language_measures(root, record)
        self._categories: list[str] = []
        self._lacks_strength = False
        self._samples = 0
        self._seconds = 0.0

    def add(self, batch: pa.Table, values: Mapping[str, pa.Table]) -> LedgerSamples:
        """Add a batch of the ledger to the totals, and return its kept samples.

        Args:
            batch: The rows of whole fragments. It must hold no footage that was taken down (removed on request).
            values: The batch's rows of each of :attr:`measures`, by the measure's name.
        """
        languages = [values[measure.name] for measure in self.measures]

        # The empty ``KeptOut`` excludes nothing, because the caller has removed what was taken down.
        samples = extract_ledger_samples([batch], KeptOut(frozenset()), self._record, languages)
        people = {"source": samples.source, "track": samples.track, "name": samples.name, "named": samples.named}
        self._scratch.append("samples", pa.table({**people, "seconds": samples.seconds}))
        for name, category in samples.categories.items():
            self._scratch.append(f"by_{name}", sum_by_category(category, {"seconds": samples.seconds}))
        self._lacks_strength |= samples.lacks_strength
        self._categories = [name for name in samples.categories if name != "activity" or self._lacks_strength]
        self._samples += len(samples.seconds)
        self._seconds += float(samples.seconds.sum())
        return samples

    def finish(self, top: int) -> dict[str, Any]:
        """Return the composition with the ``top`` values of each category. At least one batch must have been added.

        Raises:
            UserError: If the dataset's tables of relations or people cannot be read.
        """
        scratch = self._scratch
        columns = ["clip_id", "person_group"]
        scratch.append("relations", relations.SCHEMA.empty_table().select(columns))
        for rows in relations.iter_relation_batches(self._root, columns):
            scratch.append("relations", rows)
        reviewed_tracks = read_reviewed_tracks(self._root)
        for rows in iter_people_batches(self._root, ["track", "person", "person_name"]):
            marked_rows = rows.append_column("reviewed", pc.is_in(rows["track"], reviewed_tracks))
            scratch.append("tracks", marked_rows.filter(rows["track"].is_valid()))
        (tracks,) = scratch.select("SELECT count(*) AS tracks FROM (SELECT DISTINCT track FROM samples)")
        scratch.run(_ASSIGN_PEOPLE_SQL)
        queries = {"person": _PEOPLE_SUMS_SQL.format("person", _NAMED_SECONDS_SQL)} | {
            name: f"SELECT name, sum(samples)::BIGINT AS samples, sum(seconds) AS seconds FROM by_{name} GROUP BY 1"  # noqa: S608
            for name in self._categories
        }

        # There are five kinds of grounds, so the top five are all of them.
        known = compute_category_fractions(scratch.select(_PEOPLE_SUMS_SQL.format("known", "")), self._seconds, 5)[
            "values"
        ]
        unnamed_notes = (
            [describe_unnamed_people(self._root)] if any(value["name"] == UNNAMED_IN_SOURCE for value in known) else []
        )
        return {
            "samples": self._samples,
            "seconds": round(self._seconds, 3),
            "tracks": tracks["tracks"][0].as_py(),
            "known": known,
            "categories": {
                name: compute_category_fractions(scratch.select(query), self._seconds, top)
                for name, query in queries.items()
            },
            "notes": [*unnamed_notes, *self._notes],
        }
