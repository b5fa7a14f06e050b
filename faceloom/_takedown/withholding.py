"""Keeps the doubtful tracks of a takedown out of exports and training until somebody decides.

The takedown drops each, as a reviewer drops a shot. So all that follows a review follows this, and restoring it is an answer.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._takedown.doubts import DoubtfulTrack
from faceloom.shards._decisions.decisions import (
    TAKEDOWN_DOUBT_RULE,
    FaceSpan,
    ReviewDecision,
    list_active_decisions,
    read_decisions,
)
from faceloom.shards._decisions.places import FaceSpanIndex, get_face_span, read_sample_spans
from faceloom.shards._decisions.replaced import read_replaced
from faceloom.shards._decisions.verdicts import DecisionResolver
from faceloom.shards.dataset import DatasetRecord


class _Question(NamedTuple):
    """``asked`` is when a takedown last dropped the track, if ever. It ``is_out`` if all its samples still are."""

    doubt: DoubtfulTrack
    places: tuple[FaceSpan, ...]
    asked: str | None
    is_out: bool
    is_answered: bool


def plan_withholding(
    roots: Sequence[Path], doubts: Sequence[Sequence[DoubtfulTrack]], *, is_new: bool
) -> list[tuple[DoubtfulTrack, ...]]:
    """The ``doubts`` of each dataset that nobody has answered, each with a ``drop`` if it needs one. Nothing is written.

    If the person ``is_new`` to the receipts, earlier answers were about somebody else. An answer holds for all datasets.
    """
    questions = [list(_recall(root, some)) if some else [] for root, some in zip(roots, doubts, strict=True)]
    asked = sorted(
        (q.asked, q.is_answered, q.doubt.lane.name) for some in questions for q in some if q.asked is not None
    )
    answers = {} if is_new else {name: is_answered for _, is_answered, name in asked}  # the last question counts
    now = datetime.now(UTC).isoformat(timespec="seconds")

    def ask(question: _Question) -> DoubtfulTrack:
        is_partly_answered = question.asked is not None and not question.is_answered and not is_new
        if question.is_out or is_partly_answered or not question.places:
            return question.doubt
        drop = ReviewDecision(time=now, action="drop", of="shot", rule=TAKEDOWN_DOUBT_RULE, places=question.places)
        return replace(question.doubt, drop=drop)

    return [tuple(ask(each) for each in some if not answers.get(each.doubt.lane.name)) for some in questions]


def _recall(root: Path, doubts: Sequence[DoubtfulTrack]) -> Iterator[_Question]:
    # A repack spreads the samples of a track over its parts.
    samples = read_sample_spans(
        root, None if DatasetRecord.load(root).repacked else sorted({d.lane.part for d in doubts})
    )
    samples = samples.filter(pc.is_in(samples["track"], pa.array([each.lane.track for each in doubts], pa.string())))
    decisions = read_decisions(root)
    replaced = read_replaced(root)
    index = FaceSpanIndex(samples)
    out = DecisionResolver(samples, None, restored=replaced.restored).resolve(list_active_decisions(decisions)).withheld
    earlier = ((each.time, place) for each in decisions if each.rule == TAKEDOWN_DOUBT_RULE for place in each.places)
    asked = {row: time for time, place in earlier for row in index.find_overlapping(place).tolist()}
    is_replaced = replaced.is_replaced(samples)
    for doubt in doubts:
        rows = pc.indices_nonzero(pc.equal(samples["track"], doubt.lane.track)).to_pylist()
        lane = get_face_span(vars(doubt.lane))
        places = dict[FaceSpan, None]()
        # A replaced sample is out already, and its place may show somebody else by now.
        for row in (row for row in rows if not is_replaced[row]):
            (sample,) = samples.slice(row, 1).to_pylist()
            if sample["t0_s"] is None or sample["clip_id"] in replaced.restored:
                places[FaceSpan(dataset=sample["dataset"], source=sample["source_key"], sample=sample["clip_id"])] = (
                    None
                )
            else:
                places[lane if row in index.find_overlapping(lane) else get_face_span(sample, sample["clip_id"])] = None
        time = max((asked[row] for row in rows if row in asked), default=None)
        yield _Question(doubt, tuple(places), time, out.issuperset(rows), time is not None and out.isdisjoint(rows))
