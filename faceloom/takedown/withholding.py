"""Keep the doubtful tracks of a takedown out of exports and training until somebody decides about them.

The takedown *withholds* each such track with a ``drop`` decision, just as a reviewer drops a shot. So everything that
obeys a review also obeys this. The drop is a question to the user, and restoring the track in a review answers it. A
decision names *places*, which are time spans of one face in a source video.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import (
    TAKEDOWN_DOUBT_RULE,
    FaceSpan,
    ReviewDecision,
    list_active_decisions,
    read_decisions,
)
from faceloom.shards.decisions.places import FaceSpanIndex, get_face_span, read_sample_spans
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.decisions.trims import read_made_trims
from faceloom.shards.decisions.verdicts import DecisionResolver
from faceloom.takedown.search.doubts import DoubtfulTrack


class _DoubtStatus(NamedTuple):
    """A doubtful track, and what earlier takedowns and reviews have done about it.

    Attributes:
        places: The places that a drop of the track must name.
        asked: The time at which a takedown last dropped the track, or None if none has.
        is_out: Whether all its samples are withheld now.
        is_answered: Whether a takedown has dropped it, and none of its samples is withheld any more.
    """

    doubt: DoubtfulTrack
    places: tuple[FaceSpan, ...]
    asked: str | None
    is_out: bool
    is_answered: bool


def plan_withholding(
    roots: Sequence[Path], doubts: Sequence[Sequence[DoubtfulTrack]], *, is_new: bool
) -> list[tuple[DoubtfulTrack, ...]]:
    """Return the doubtful tracks of each dataset that the user has not restored, each with a ``drop`` if it needs a new one.

    Nothing is written. Restoring a track in one dataset counts for all of them.

    Args:
        doubts: The doubtful tracks of each dataset.
        is_new: Whether the person has face tracks that no earlier receipt knows. Earlier answers are then ignored,
            because they were about somebody else.
    """
    statuses_by_dataset = [
        list(_iter_doubt_statuses(root, dataset_doubts)) if dataset_doubts else []
        for root, dataset_doubts in zip(roots, doubts, strict=True)
    ]
    asked_face_tracks = sorted(
        (status.asked, status.is_answered, status.doubt.face_track.name)
        for statuses in statuses_by_dataset
        for status in statuses
        if status.asked is not None
    )
    # If several datasets have dropped the same face track, the one with the latest drop says whether it was restored.
    is_answered_by_face_track = (
        {} if is_new else {face_track_name: is_answered for _, is_answered, face_track_name in asked_face_tracks}
    )
    now = datetime.now(UTC).isoformat(timespec="seconds")

    def add_drop_if_needed(doubt_status: _DoubtStatus) -> DoubtfulTrack:
        # Do not drop an earlier takedown's track again if the user has restored only some of its samples.
        is_partly_answered = doubt_status.asked is not None and not doubt_status.is_answered and not is_new
        if doubt_status.is_out or is_partly_answered or not doubt_status.places:
            return doubt_status.doubt
        drop = ReviewDecision(time=now, action="drop", of="shot", rule=TAKEDOWN_DOUBT_RULE, places=doubt_status.places)
        return replace(doubt_status.doubt, drop=drop)

    return [
        tuple(
            add_drop_if_needed(status)
            for status in statuses
            if not is_answered_by_face_track.get(status.doubt.face_track.name)
        )
        for statuses in statuses_by_dataset
    ]


def _iter_doubt_statuses(root: Path, doubts: Sequence[DoubtfulTrack]) -> Iterator[_DoubtStatus]:
    """Yield the status of each doubtful track of the dataset ``root``, according to its samples and decisions."""
    # Read all blocks of a repacked dataset, because it spreads the samples of a track over them.
    samples = read_sample_spans(
        root, None if DatasetRecord.load(root).repacked else sorted({doubt.face_track.part for doubt in doubts})
    )
    samples = samples.filter(
        pc.is_in(samples["track"], pa.array([doubt.face_track.track for doubt in doubts], pa.string()))
    )

    decisions = read_decisions(root)
    replaced = read_replaced(root)
    index = FaceSpanIndex(samples)

    # Apply the decisions that were not undone to the samples, to learn which are withheld now. None stands for the
    # table of people, without which a decision about a person applies only to its own places.
    resolver = DecisionResolver(samples, None, None, read_made_trims(root, samples, decisions), replaced.restored)
    withheld_rows = resolver.resolve(list_active_decisions(decisions)).withheld
    earlier_drops = (
        (decision.time, place)
        for decision in decisions
        if decision.rule == TAKEDOWN_DOUBT_RULE
        for place in decision.places
    )

    # Drops that were undone count here too, because they show that the user was asked. A later drop overwrites an
    # earlier one.
    drop_time_by_row = {
        row: drop_time for drop_time, place in earlier_drops for row in index.find_overlapping(place).tolist()
    }
    is_replaced = replaced.is_replaced(samples)

    for doubt in doubts:
        rows = pc.indices_nonzero(pc.equal(samples["track"], doubt.face_track.track)).to_pylist()
        face_track_span = get_face_span(vars(doubt.face_track))
        places = dict[FaceSpan, None]()
        # Skip the samples that were replaced by newer ones. They are left out already, and their place may show
        # somebody else by now.
        for row in (row for row in rows if not is_replaced[row]):
            (sample,) = samples.slice(row, 1).to_pylist()

            # Name a sample by its id if it has no time, as in a repacked dataset. Do the same if it was replaced and
            # then restored, because its source's name and its time may now mean other footage. Otherwise name the whole
            # face track, or the sample's own time span if the face track's place does not overlap the sample.
            if sample["t0_s"] is None or sample["clip_id"] in replaced.restored:
                places[FaceSpan(dataset=sample["dataset"], source=sample["source_key"], sample=sample["clip_id"])] = (
                    None
                )
            else:
                places[
                    face_track_span
                    if row in index.find_overlapping(face_track_span)
                    else get_face_span(sample, sample["clip_id"])
                ] = None
        drop_time = max((drop_time_by_row[row] for row in rows if row in drop_time_by_row), default=None)
        yield _DoubtStatus(
            doubt,
            tuple(places),
            drop_time,
            withheld_rows.issuperset(rows),
            drop_time is not None and withheld_rows.isdisjoint(rows),
        )
