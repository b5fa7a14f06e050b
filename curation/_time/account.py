"""Adds up stretches: how much footage each rule and error cost."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._time.table import source_numbers
from faceloom.shards._format.photos import drop_photo_stretches


@dataclass(frozen=True)
class OutcomeTime:
    """The time with one ``outcome`` by one ``rule`` or error ("" if kept), and in how many clips and sources it lies."""

    outcome: str
    rule: str
    seconds: float
    person_seconds: float
    full_seconds: float
    """See :func:`count_full_seconds`. Costs are ranked by it."""
    clips: int
    sources: int
    longest: dict[str, Any]
    """The longest of these stretches, as a row."""


@dataclass(frozen=True)
class TimeBreakdown:
    """Where the time of some ``sources`` went. Kept time is the first of the ``costs``, and then the largest."""

    costs: tuple[OutcomeTime, ...]
    sources: int
    unmeasured: int
    """Clips of unknown length, which add no time."""
    estimated: int
    """Samples that are counted as if they overlapped no other, because their place in the clip was not read."""
    photos: int = 0
    """They have no time, and are in none of the other numbers."""

    @property
    def seconds(self) -> float:
        """All footage."""
        return sum((cost.seconds for cost in self.costs), 0.0)

    @property
    def kept_seconds(self) -> float:
        """The footage that is in at least one sample."""
        return sum((cost.seconds for cost in self.costs if cost.outcome == "kept"), 0.0)

    def as_json(self) -> dict[str, Any]:
        """The totals, and ``spent``: a row for each cost."""
        return {
            "sources": self.sources,
            **({"photos": self.photos} if self.photos else {}),
            "seconds": round(self.seconds, 6),
            "kept_seconds": round(self.kept_seconds, 6),
            "clips_of_unknown_length": self.unmeasured,
            "estimated_samples": self.estimated,
            "spent": [
                {
                    "outcome": cost.outcome,
                    "because": cost.rule,
                    "seconds": round(cost.seconds, 6),
                    "person_seconds": round(cost.person_seconds, 6),
                    "full_seconds": round(cost.full_seconds, 6),
                    "sources": cost.sources,
                }
                for cost in self.costs
            ],
        }


def count_full_seconds(stretches: pa.Table) -> pa.ChunkedArray:
    """The seconds of each stretch with each person counted, and time without anybody once.

    In SQL: ``greatest(seconds, person_seconds)``. With one person in view, these are its ``seconds``.
    """
    return pc.max_element_wise(stretches["seconds"], stretches["person_seconds"])


def compute_time_breakdown(batches: Iterable[pa.Table]) -> TimeBreakdown:
    """The account of these tables of stretches, each of which has whole sources."""
    costs: dict[tuple[str, str], OutcomeTime] = {}
    sources = unmeasured = estimated = photos = 0
    for whole in batches:
        if len(batch := drop_photo_stretches(whole)) < len(whole):
            photos += len(whole["clip_id"].unique()) - len(batch["clip_id"].unique())
        numbers = source_numbers(batch)
        lengths = pc.subtract(batch["t1_s"], batch["t0_s"])
        sources += int(numbers.max(initial=-1)) + 1
        unmeasured += pc.sum(pc.and_(pc.equal(lengths, 0), pc.not_equal(batch["outcome"], "kept"))).as_py() or 0
        estimated += pc.sum(batch["estimated"]).as_py() or 0
        order = pc.array_sort_indices(lengths.combine_chunks(), order="descending")
        table = batch.select(["outcome", "seconds", "person_seconds", "clip_id"]).append_column(
            "full", count_full_seconds(batch)
        )
        table = table.append_column("rule", pc.fill_null(batch["rule"], "")).append_column("source", [numbers])
        table = table.take(order).append_column("row", order)
        sums = [("seconds", "sum"), ("person_seconds", "sum"), ("full", "sum"), ("clip_id", "count_distinct")]
        sums += [("source", "count_distinct"), ("row", "first")]
        for row in table.group_by(["outcome", "rule"], use_threads=False).aggregate(sums).to_pylist():
            key = (row["outcome"], row["rule"])
            (longest,) = batch.slice(row["row_first"], 1).to_pylist()
            was = costs.get(key) or OutcomeTime(*key, 0.0, 0.0, 0.0, 0, 0, longest)
            costs[key] = replace(
                was,
                seconds=was.seconds + row["seconds_sum"],
                person_seconds=was.person_seconds + row["person_seconds_sum"],
                full_seconds=was.full_seconds + row["full_sum"],
                clips=was.clips + row["clip_id_count_distinct"],
                sources=was.sources + row["source_count_distinct"],
                longest=max(was.longest, longest, key=lambda each: each["t1_s"] - each["t0_s"]),
            )
    ordered = sorted(costs.values(), key=lambda c: (c.outcome != "kept", -c.full_seconds, -c.seconds, c.rule))
    return TimeBreakdown(tuple(ordered), sources, unmeasured, estimated, photos)
