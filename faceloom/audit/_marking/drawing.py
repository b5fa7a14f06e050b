"""Draws the kept clips and the rejected moments of a spot check."""

import math
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation._time.reading import iter_stretch_batches
from faceloom.errors import UserError
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.decisions import ReviewDecision, SpotCheckDraw, SpotCheckQuestion
from faceloom.shards._decisions.places import get_face_span
from faceloom.shards._decisions.sample_places import iter_sample_spans
from faceloom.shards._decisions.spot_checks import hash_left_out
from faceloom.shards._format.photos import drop_photo_stretches
from faceloom.shards.schema import FPS, FRAMES

_NO_LOSS = ("duplicate", "other_person", "audio_only", "damaged")
"""What these rules reject is not wanted however good it looks, or has no picture."""


@dataclass(frozen=True)
class _Moment:
    """The time ``at_s`` in a rejected ``stretch``. The footage of its source spans ``source_s``."""

    stretch: dict[str, Any]
    at_s: float
    source_s: tuple[float, float]

    def widen(self, length_s: float) -> tuple[float, float]:
        """A span of this length round the moment, with as much of the stretch as it can have."""
        earliest_s, latest_s = sorted((self.stretch["t0_s"], self.stretch["t1_s"] - length_s))
        t0_s = min(max(self.at_s - length_s / 2, earliest_s), latest_s, self.source_s[1] - length_s)
        t0_s = max(t0_s, self.source_s[0])
        return t0_s, min(t0_s + length_s, self.source_s[1])


def sample_spot_check(table: SampleTable, clips: int, rng: np.random.Generator) -> list[ReviewDecision]:
    """Draw so many ``clips`` of those that training gets, and half as many rejected moments; fewer of a small dataset.

    Every clip is as likely as any other, and so is every second in which nobody is kept. Returns the lines to save.
    Raises :class:`UserError` if there is nothing to draw, or if the ledger cannot be read.
    """
    samples, of_clips = _draw_samples(table, clips, rng)
    spans = dict[str, tuple[float, float]]()
    moments = dict[int, _Moment]()
    rejected_s = 0.0
    for batch in map(drop_photo_stretches, iter_stretch_batches(table.root)):
        drawn = batch.filter(pc.field("sample").isin(samples["clip_id"].combine_chunks()) & ~pc.field("estimated"))
        spans |= {row["sample"]: (row["t0_s"], row["t1_s"]) for row in drawn.to_pylist()}
        lost = batch.filter((pc.field("outcome") == "rejected") & ~pc.field("rule").isin(_NO_LOSS))
        seconds = lost["seconds"].to_numpy()
        rejected_s += seconds.sum()
        # A batch takes over each slot with its share of the seconds so far, so memory holds only the slots.
        for slot in np.flatnonzero(rng.random(math.ceil(clips / 2)) * rejected_s < seconds.sum()).tolist():
            (stretch,) = lost.slice(rng.choice(len(lost), p=seconds / seconds.sum()), 1).to_pylist()
            moments[slot] = _draw_moment(stretch, batch, rng)
    # A moment is shown for as long as a clip, or its length would give it away.
    lengths_s = [t1_s - t0_s for t0_s, t1_s in spans.values()] or [FRAMES / FPS]
    chosen = list(moments.values())[: math.ceil(rejected_s / np.mean(lengths_s))]
    holders = ClipTable(table.root).find(moment.stretch["clip_id"] for moment in chosen)
    if not (len(samples) or chosen):
        raise UserError(
            f"{table.root} has neither clips for training nor rejected footage, so there is nothing to check"
        )
    draw = SpotCheckDraw(
        asked=clips,
        clips=len(samples),
        of_clips=of_clips,
        moments=len(chosen),
        of_seconds=round(rejected_s, 3),
        dataset=table.record.checksum,
        left_out=hash_left_out(table.read_left_out()),
    )
    first = ReviewDecision(action="check", check=draw)

    def ask(row: dict[str, Any], shown_s: tuple[float, float] | None) -> ReviewDecision:
        question = SpotCheckQuestion(draw=first.id, part=row["part"], shown_s=shown_s)
        rule = row.get("rule")
        places = (get_face_span(row, row["clip_id"]),)
        return ReviewDecision(
            action="check", of="stretch" if rule else "clip", rule=rule, places=places, check=question
        )

    lines = [ask(row, spans.get(row["clip_id"])) for row in samples.to_pylist()]
    lines += [
        ask(each.stretch | holders[each.stretch["clip_id"]], each.widen(rng.choice(lengths_s))) for each in chosen
    ]
    return [first, *(lines[at] for at in rng.permutation(len(lines)))]


def _draw_samples(table: SampleTable, clips: int, rng: np.random.Generator) -> tuple[pa.Table, int]:
    """The places of so many samples for training, and the number of all."""
    ids = pa.concat_tables(iter_sample_spans(table.root, None, ["clip_id"]))["clip_id"]
    ids = ids.filter(pc.invert(pc.is_in(ids, table.read_left_out()["clip_id"])))
    drawn = ids.take(rng.choice(len(ids), min(clips, len(ids)), replace=False))
    places = (rows.filter(pc.is_in(rows["clip_id"], drawn)) for rows in iter_sample_spans(table.root, None))
    return pa.concat_tables(places), len(ids)


def _draw_moment(stretch: dict[str, Any], batch: pa.Table, rng: np.random.Generator) -> _Moment:
    """Draw a time in ``stretch`` as its ``seconds`` count it: not where somebody is kept, and less where others lose it."""
    own = batch.filter((pc.field("dataset") == stretch["dataset"]) & (pc.field("source_key") == stretch["source_key"]))
    near = own.filter((pc.field("t1_s") > stretch["t0_s"]) & (pc.field("t0_s") < stretch["t1_s"]))
    t0_s, t1_s = (near[name].to_numpy() for name in ("t0_s", "t1_s"))
    edges = np.unique(np.clip([t0_s, t1_s], stretch["t0_s"], stretch["t1_s"]))
    covers = (t0_s[:, None] <= edges[:-1]) & (edges[1:] <= t1_s[:, None])
    weights = np.diff(edges) / covers.sum(axis=0) * ~covers[pc.equal(near["outcome"], "kept").to_numpy()].any(axis=0)
    at = rng.choice(len(weights), p=weights / weights.sum())
    return _Moment(
        stretch, rng.uniform(*edges[at : at + 2]), (pc.min(own["t0_s"]).as_py(), pc.max(own["t1_s"]).as_py())
    )
