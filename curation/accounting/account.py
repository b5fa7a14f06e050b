"""Add up how much footage was kept, and how much was lost to each rule and each error.

The input is tables of stretches. A stretch's ``seconds`` count each instant of a source video once, however many people
are visible, whereas its ``person_seconds`` count each person's time separately.

A stretch lasts from ``t0_s`` to ``t1_s``, within the manifest entry that ``clip_id`` names. Its ``outcome`` is ``kept``
if it became a training sample, and otherwise one such as ``rejected``, ``unused`` or ``failed``, with the reason in
``rule``. ``estimated`` marks a sample whose position in its entry is a guess.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.accounting.table import source_numbers
from faceloom.shards.format.photos import drop_photo_stretches


@dataclass(frozen=True)
class OutcomeTime:
    """The total time that has one outcome for one reason.

    Attributes:
        rule: The rule, error or other reason for the outcome. It is empty for kept time.
        seconds: The footage, with each instant of a source counted once.
        person_seconds: The time with each person counted separately, and without the time that shows nobody.
        clips: The number of entries in which this time lies.
        sources: The number of source videos in which this time lies.
    """

    outcome: str
    rule: str
    seconds: float
    person_seconds: float
    full_seconds: float
    """The time with each person counted separately, and time without anybody counted once."""
    clips: int
    sources: int
    longest: dict[str, Any]
    """The row of the longest of these stretches."""


@dataclass(frozen=True)
class TimeBreakdown:
    """How the footage of some source videos is divided among outcomes.

    Attributes:
        costs: One entry per outcome and reason. Kept time comes first, and the others follow by descending ``seconds``.
        sources: The number of source videos.
    """

    costs: tuple[OutcomeTime, ...]
    sources: int
    unmeasured: int
    """The number of entries of unknown length, which add no time."""
    estimated: int
    """The number of samples whose position in their entry was not read. They are counted as if they overlapped no other."""
    photos: int = 0
    """The number of photos. They have no duration, and are not included in any other number."""

    def __post_init__(self) -> None:
        # Every list of reasons shows `seconds` first, so that figure must be the one that sorts.
        ordered_costs = sorted(
            self.costs, key=lambda cost: (cost.outcome != "kept", -cost.seconds, -cost.full_seconds, cost.rule)
        )
        object.__setattr__(self, "costs", tuple(ordered_costs))

    @property
    def seconds(self) -> float:
        """The total duration of the footage."""
        return sum((cost.seconds for cost in self.costs), 0.0)

    @property
    def kept_seconds(self) -> float:
        """The duration of the footage that is in at least one sample."""
        return sum((cost.seconds for cost in self.costs if cost.outcome == "kept"), 0.0)

    def as_json(self) -> dict[str, Any]:
        """Return the totals as JSON values, with one entry per outcome and reason under ``spent``."""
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
    """Return the seconds of each stretch, counting each person separately, and time without anybody once.

    In SQL, this is ``greatest(seconds, person_seconds)``. With one person in view, it equals ``seconds``.
    """
    return pc.max_element_wise(stretches["seconds"], stretches["person_seconds"])


def compute_time_breakdown(batches: Iterable[pa.Table]) -> TimeBreakdown:
    """Sum tables of stretches by outcome and reason. All stretches of a source video must be in the same table."""
    costs: dict[tuple[str, str], OutcomeTime] = {}
    num_sources = num_unmeasured = num_estimated = num_photos = 0
    for batch_with_photos in batches:
        # Each photo is an entry, so the photos are the entries that vanish when their stretches are dropped.
        if len(batch := drop_photo_stretches(batch_with_photos)) < len(batch_with_photos):
            num_photos += len(batch_with_photos["clip_id"].unique()) - len(batch["clip_id"].unique())

        # Sources are numbered from 0 within each table.
        source_ids = source_numbers(batch)
        lengths_s = pc.subtract(batch["t1_s"], batch["t0_s"])
        num_sources += int(source_ids.max(initial=-1)) + 1

        # An entry of unknown length is represented by one stretch of zero length.
        num_unmeasured += pc.sum(pc.and_(pc.equal(lengths_s, 0), pc.not_equal(batch["outcome"], "kept"))).as_py() or 0
        num_estimated += pc.sum(batch["estimated"]).as_py() or 0

        # Sort by descending length, so that the first row of each group is its longest stretch.
        order = pc.array_sort_indices(lengths_s.combine_chunks(), order="descending")
        table = batch.select(["outcome", "seconds", "person_seconds", "clip_id"]).append_column(
            "full", count_full_seconds(batch)
        )
        table = table.append_column("rule", pc.fill_null(batch["rule"], "")).append_column("source", [source_ids])
        table = table.take(order).append_column("row", order)
        aggregations = [("seconds", "sum"), ("person_seconds", "sum"), ("full", "sum"), ("clip_id", "count_distinct")]
        aggregations += [("source", "count_distinct"), ("row", "first")]

        # Add each group to the running totals. Distinct counts can be added, because no source is in two tables.
        # ``use_threads=False`` keeps the order of the rows, on which "first" depends.
        for row in table.group_by(["outcome", "rule"], use_threads=False).aggregate(aggregations).to_pylist():
            key = (row["outcome"], row["rule"])
            (longest,) = batch.slice(row["row_first"], 1).to_pylist()
            previous = costs.get(key) or OutcomeTime(row["outcome"], row["rule"], 0.0, 0.0, 0.0, 0, 0, longest)
            costs[key] = replace(
                previous,
                seconds=previous.seconds + row["seconds_sum"],
                person_seconds=previous.person_seconds + row["person_seconds_sum"],
                full_seconds=previous.full_seconds + row["full_sum"],
                clips=previous.clips + row["clip_id_count_distinct"],
                sources=previous.sources + row["source_count_distinct"],
                longest=max(previous.longest, longest, key=lambda stretch: stretch["t1_s"] - stretch["t0_s"]),
            )

    return TimeBreakdown(tuple(costs.values()), num_sources, num_unmeasured, num_estimated, num_photos)
