"""Randomly draw the items of a spot check, from which the quality of a whole dataset is estimated.

A reviewer judges each item without knowing whether it was kept. An item is a kept sample, or a *moment*, which is a
point in time in rejected footage. Moments are drawn from the rejected stretches.
"""

import math
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.accounting.stretch_reader import iter_stretch_batches
from faceloom.errors import UserError
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.decisions import ReviewDecision, SpotCheckDraw, SpotCheckQuestion
from faceloom.shards.decisions.places import get_face_span
from faceloom.shards.decisions.sample_places import iter_sample_spans
from faceloom.shards.decisions.spot_checks import hash_left_out
from faceloom.shards.format.photos import drop_photo_stretches
from faceloom.shards.schema import FPS, FRAMES

_EXCLUDED_RULES = ("duplicate", "other_person", "audio_only", "damaged")
"""The rules from whose rejections no moment is drawn. That footage is unwanted however good it looks, or has no image."""


@dataclass(frozen=True)
class _Moment:
    """A point in time within a rejected stretch.

    Attributes:
        at_s: The time in the source.
        source_s: The start and end of the footage that the dataset covers in that source.
    """

    stretch: dict[str, Any]
    at_s: float
    source_s: tuple[float, float]

    def widen(self, length_s: float) -> tuple[float, float]:
        """Return a time span around the moment that overlaps the stretch as much as possible, and stays within the
        source.

        It lasts ``length_s``, unless the source's footage is shorter.
        """
        # Any start between these two gives the largest overlap, whether the stretch is longer or shorter than the span.
        earliest_s, latest_s = sorted((self.stretch["t0_s"], self.stretch["t1_s"] - length_s))
        t0_s = min(max(self.at_s - length_s / 2, earliest_s), latest_s, self.source_s[1] - length_s)
        t0_s = max(t0_s, self.source_s[0])
        return t0_s, min(t0_s + length_s, self.source_s[1])


def sample_spot_check(table: SampleTable, num_clips: int, rng: np.random.Generator) -> list[ReviewDecision]:
    """Draw ``num_clips`` of the samples that training gets, and half as many rejected moments. A small dataset gives
    fewer.

    Every such sample is equally likely. So is every rejected second in which nobody is kept, apart from
    :data:`_EXCLUDED_RULES`.

    Returns:
        The lines to append to the dataset's decisions: one that describes the draw, and then the items in random order.

    Raises:
        UserError: If there is nothing to draw, or if the ledger cannot be read.
    """
    samples, num_available = _draw_samples(table, num_clips, rng)

    sample_spans = dict[str, tuple[float, float]]()
    moments = dict[int, _Moment]()
    rejected_s = 0.0
    for batch in map(drop_photo_stretches, iter_stretch_batches(table.root)):
        # Note the time spans of the drawn samples, except those whose position in their video is only a guess
        # (`estimated`).
        drawn_stretches = batch.filter(
            pc.field("sample").isin(samples["clip_id"].combine_chunks()) & ~pc.field("estimated")
        )
        sample_spans |= {row["sample"]: (row["t0_s"], row["t1_s"]) for row in drawn_stretches.to_pylist()}

        # The column `seconds` counts each instant of a source once. An instant at which anybody is kept counts as kept.
        rejected_stretches = batch.filter((pc.field("outcome") == "rejected") & ~pc.field("rule").isin(_EXCLUDED_RULES))
        seconds = rejected_stretches["seconds"].to_numpy()
        rejected_s += seconds.sum()
        # This is reservoir sampling, so memory holds only the slots. A batch takes over each slot with a probability
        # equal to its fraction of the rejected seconds so far.
        for slot in np.flatnonzero(rng.random(math.ceil(num_clips / 2)) * rejected_s < seconds.sum()).tolist():
            (stretch,) = rejected_stretches.slice(
                rng.choice(len(rejected_stretches), p=seconds / seconds.sum()), 1
            ).to_pylist()
            moments[slot] = _draw_moment(stretch, batch, rng)

    # A moment is shown for as long as a kept sample, because its length would otherwise reveal that it was rejected.
    lengths_s = [t1_s - t0_s for t0_s, t1_s in sample_spans.values()] or [FRAMES / FPS]

    # Draw no more moments than spans of that length would fit into the rejected footage.
    chosen_moments = list(moments.values())[: math.ceil(rejected_s / np.mean(lengths_s))]
    ledger_rows = LedgerTable(table.root).find(moment.stretch["clip_id"] for moment in chosen_moments)
    if not (len(samples) or chosen_moments):
        raise UserError(f"{table.root} has neither training samples nor rejected footage, so there is nothing to check")

    # Record what the items were drawn from. The dataset's checksum does not cover which samples training leaves out, so
    # these get their own hash.
    draw = SpotCheckDraw(
        asked=num_clips,
        clips=len(samples),
        of_clips=num_available,
        moments=len(chosen_moments),
        of_seconds=round(rejected_s, 3),
        dataset=table.record.checksum,
        left_out=hash_left_out(table.read_left_out()),
    )
    header = ReviewDecision(action="check", check=draw)

    def make_question(row: dict[str, Any], shown_s: tuple[float, float] | None) -> ReviewDecision:
        """Return the line that asks about one item. It is a rejected moment if ``row`` has a rule, and otherwise a
        sample.

        Args:
            shown_s: The time span of the source that the reviewer sees, or None if it is unknown.
        """
        question = SpotCheckQuestion(draw=header.id, part=row["part"], shown_s=shown_s)
        rule = row.get("rule")
        places = (get_face_span(row, row["clip_id"]),)
        return ReviewDecision(
            action="check", of="stretch" if rule else "clip", rule=rule, places=places, check=question
        )

    lines = [make_question(row, sample_spans.get(row["clip_id"])) for row in samples.to_pylist()]
    lines += [
        make_question(moment.stretch | ledger_rows[moment.stretch["clip_id"]], moment.widen(rng.choice(lengths_s)))
        for moment in chosen_moments
    ]
    return [header, *(lines[index] for index in rng.permutation(len(lines)))]


def _draw_samples(table: SampleTable, num_clips: int, rng: np.random.Generator) -> tuple[pa.Table, int]:
    """Draw up to ``num_clips`` of the samples that training gets, without replacement.

    Returns:
        The locations of the drawn samples in their sources, and the number of samples from which they were drawn.
    """
    ids = pa.concat_tables(iter_sample_spans(table.root, None, ["clip_id"]))["clip_id"]
    ids = ids.filter(pc.invert(pc.is_in(ids, table.read_left_out()["clip_id"])))
    drawn_ids = ids.take(rng.choice(len(ids), min(num_clips, len(ids)), replace=False))
    location_tables = (
        rows.filter(pc.is_in(rows["clip_id"], drawn_ids)) for rows in iter_sample_spans(table.root, None)
    )
    return pa.concat_tables(location_tables), len(ids)


def _draw_moment(stretch: dict[str, Any], batch: pa.Table, rng: np.random.Generator) -> _Moment:
    """Draw a random time within a rejected stretch.

    Times at which another person is kept are excluded. A time that several rejected stretches share is less likely in
    proportion, which matches how the column ``seconds`` counts it.

    Args:
        batch: The stretches among which ``stretch`` and the others of its source are found.
    """
    source_stretches = batch.filter(
        (pc.field("dataset") == stretch["dataset"]) & (pc.field("source_key") == stretch["source_key"])
    )
    overlapping_stretches = source_stretches.filter(
        (pc.field("t1_s") > stretch["t0_s"]) & (pc.field("t0_s") < stretch["t1_s"])
    )
    t0_s, t1_s = (overlapping_stretches[name].to_numpy() for name in ("t0_s", "t1_s"))

    # Split the stretch into intervals wherever an overlapping stretch begins or ends.
    edges = np.unique(np.clip([t0_s, t1_s], stretch["t0_s"], stretch["t1_s"]))
    covers_interval = (t0_s[:, None] <= edges[:-1]) & (edges[1:] <= t1_s[:, None])
    weights = (
        np.diff(edges)
        / covers_interval.sum(axis=0)
        * ~covers_interval[pc.equal(overlapping_stretches["outcome"], "kept").to_numpy()].any(axis=0)
    )
    interval_index = rng.choice(len(weights), p=weights / weights.sum())
    return _Moment(
        stretch,
        rng.uniform(*edges[interval_index : interval_index + 2]),
        (pc.min(source_stretches["t0_s"]).as_py(), pc.max(source_stretches["t1_s"]).as_py()),
    )
