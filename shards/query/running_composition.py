"""Compute the composition of a dataset from batches of its ledger, without holding the traits of all samples in memory.

The result has the form of :func:`faceloom.shards.query.composition.compute_composition`. Intermediate results go to a
DuckDB database that can spill to disk.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.query.assigned_people import (
    CERTAIN_GROUNDS,
    UNNAMED_IN_SOURCE,
    assign_people,
    describe_unnamed_people,
)
from faceloom.shards.query.composition import compute_category_fractions, sum_by_category
from faceloom.shards.query.scratch_sql import ScratchDatabase
from faceloom.shards.query.traits import LedgerSamples, extract_ledger_samples, find_language_measures
from faceloom.shards.side_tables import relations
from faceloom.shards.side_tables.people_of_samples import iter_people_batches, read_reviewed_tracks
from faceloom.shards.side_tables.receipts import TakedownKeys

# This makes the table that `assign_people` takes. Each statement has only one join or grouping, because two would have
# to share the memory.
_JOIN_EVIDENCE_SQL = """
CREATE TABLE seen AS SELECT * FROM samples LEFT JOIN tracks USING (track);
DROP TABLE samples;
DROP TABLE tracks;
CREATE TABLE units AS
    SELECT coalesce(person_group, source) AS unit, person_group, name, named, person, person_name, reviewed, seconds
    FROM seen LEFT JOIN relations ON track = clip_id;
DROP TABLE seen;
DROP TABLE relations;
CREATE TABLE names AS SELECT DISTINCT unit, name FROM units WHERE name IS NOT NULL;
CREATE TABLE shared AS SELECT unit FROM names GROUP BY unit HAVING count(*) > 1;
CREATE TABLE only_names AS SELECT unit, name AS only_name FROM names ANTI JOIN shared USING (unit);
CREATE TABLE evidence AS SELECT * FROM units LEFT JOIN only_names USING (unit);
DROP TABLE units;
"""
_PEOPLE_SCHEMA = pa.schema({"person": pa.string(), "known": pa.string(), "seconds": pa.float64()})
_PEOPLE_SUMS_SQL = "SELECT {} AS name, count(*) AS samples, sum(seconds) AS seconds{} FROM people GROUP BY 1"
"""A query template that takes the column to group by, and any further sums."""
_NAMED_SECONDS_SQL = f", sum(if(known IN {CERTAIN_GROUNDS}, seconds, 0)) AS named_seconds"


class RunningComposition:
    """An accumulator that takes the ledger in batches, and then returns the dataset's composition.

    Attributes:
        measures: The added measures that give languages. :meth:`add` needs their values.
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
            batch: The rows of whole fragments. It must hold no footage that was taken down.
            values: The batch's rows of each of :attr:`measures`, by the measure's name.
        """
        languages = [values[measure.name] for measure in self.measures]

        # The empty ``TakedownKeys`` excludes nothing, because the caller has removed what was taken down.
        samples = extract_ledger_samples([batch], TakedownKeys(frozenset()), self._record, languages)
        self._scratch.append("samples", samples.select_identity().append_column("seconds", [samples.seconds]))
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
        scratch.run(_JOIN_EVIDENCE_SQL)
        scratch.append("people", _PEOPLE_SCHEMA.empty_table())
        for evidence in scratch.select("SELECT * FROM evidence"):
            scratch.append("people", assign_people(evidence).append_column("seconds", evidence["seconds"]))
        scratch.run("DROP TABLE evidence")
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
