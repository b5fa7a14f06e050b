"""Work out what is left of the reviewers' decisions after a takedown.

In a source that loses anything, a decision's place stays only if it belongs to something that stays. This rule needs no
knowledge of what was removed, so it also cleans a file of decisions that a backup has brought back. A row is *retrimmed* if
it was replaced only to apply a reviewer's trim.

A decision has an ``action``, such as ``drop``, ``keep``, ``caption`` or ``cut`` (make a sample of this place), and says
in ``of`` what it applies to: a ``clip`` (one sample), ``shot``, ``person``, ``still`` or ``stretch``. Dropping or
keeping a stretch only says whether it was rightly rejected, and changes no sample. ``others`` holds the second side of
a merge or split of people, or the sample that a trim replaces.

A place's ``sample`` is the id of the sample or still that the reviewer saw. Its ``face`` is a box, or None for
everybody in the frame. A place without a time is found by its ``sample`` alone.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.record_types import SourceName
from faceloom.shards.contents.erasure import find_remaining_stills
from faceloom.shards.decisions.decisions import DECISIONS_NAME, FaceSpan, ReviewDecision, read_decisions
from faceloom.shards.decisions.places import (
    SAMPLE_SPANS_SCHEMA,
    FaceSpanIndex,
    RowIndices,
    get_face_span,
    iter_ledger_fragments,
)
from faceloom.shards.decisions.replaced import list_retrimmed_ids, read_replaced
from faceloom.shards.format.inventory import open_dataset_file
from faceloom.shards.format.ledger_columns import TRIM_COLUMN
from faceloom.shards.format.tracks import TAKEN_DOWN_RULE, prepare_track_removal
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.receipts import TakedownKeys, key_of
from faceloom.shards.side_tables.reviewed_people import revert_review
from faceloom.takedown.erasure.face_tracks import LostFaceTracks, StoredFaceTrack
from faceloom.takedown.erasure.sorted_people import PeopleDecisionRewriter

_LEDGER_COLUMNS = ["clip_id", "of_clip", "window", "dataset", "source_key", "stretches", TRIM_COLUMN]
_STRETCH_SCHEMA = pa.schema(field for field in SAMPLE_SPANS_SCHEMA if field.name not in ("part", "track"))
_MIN_REMAINING_FRACTION = 0.5
"""A place with a face stays if the remaining stretches of that face cover more than this fraction of its duration."""


@dataclass(frozen=True)
class RemainingDecisions:
    """The reviewers' decisions and the contents of ``people.parquet``, as they will be after a takedown."""

    decisions: Sequence[ReviewDecision]
    people: pa.Table
    removed: tuple[str, ...]
    """The ids of the decisions that are removed."""
    count: int
    """The number of decisions that are removed or changed, for example by losing some of their places."""


def find_remaining_decisions(
    root: Path,
    ledger: pa.Table,
    rows: pa.Table,
    face_tracks: Sequence[StoredFaceTrack],
    taken_down: TakedownKeys,
    names: Collection[str],
    added: Sequence[ReviewDecision] = (),
) -> RemainingDecisions | None:
    """Return the decisions and people that remain if the dataset ``root`` loses some rows and face tracks. Nothing is
    written.

    Args:
        ledger: All rows of the dataset, with the columns ``part`` and ``replaced``.
        rows: The rows to remove, with the same columns.
        face_tracks: The face tracks to remove.
        taken_down: The receipt keys of this takedown and of earlier ones.
        names: The names of the people whom the takedown removes.
        added: New decisions to append.

    Returns:
        The result, or None if the dataset was never reviewed and no decision is added.

    Raises:
        UserError: If a file cannot be read.
    """
    if open_dataset_file(root, DECISIONS_NAME) is None and not added:
        return None

    # Find the reviewed sources that lose something now, or have lost something before.
    old_decisions = read_decisions(root)
    lost_face_tracks = LostFaceTracks(rows, face_tracks)
    losing_sources = {
        *_iter_sources(rows),
        *((face_track.dataset, face_track.source_key) for face_track in face_tracks),
    }
    places = [place for decision in old_decisions for place in (*decision.places, *decision.others)]
    affected_sources = {
        _get_source(place)
        for place in places
        if _get_source(place) in losing_sources or _has_earlier_takedown(place, taken_down)
    }
    affected_keys = pa.array({key for _, key in affected_sources}, pa.string())

    # Collect the ledger rows that stay in these sources, as they will be after the removal.
    blocks = {
        *ledger["part"].filter(pc.is_in(ledger["source_key"], affected_keys)).to_pylist(),
        *rows["part"].to_pylist(),
    }
    removed_ids = rows["clip_id"].combine_chunks()
    remaining_rows = []
    for _, fragment in iter_ledger_fragments(
        root, _LEDGER_COLUMNS, sorted(blocks | {face_track.part for face_track in face_tracks})
    ):
        # The removed stretches keep only their ``lane`` and time, and get :data:`TAKEN_DOWN_RULE`. If an entry's own
        # row is removed, the first of its remaining samples becomes its successor.
        blanked_fragment, successors = prepare_track_removal(fragment, removed_ids, lost_face_tracks.spans)
        lost_face_tracks.record_fragment(blanked_fragment, successors)
        is_remaining = pc.and_not(
            pc.is_in(blanked_fragment["source_key"], affected_keys), pc.is_in(blanked_fragment["clip_id"], removed_ids)
        )
        remaining_rows += blanked_fragment.filter(is_remaining).to_pylist()
    outdated_ids = set(rows["clip_id"].filter(rows["replaced"]).to_pylist())
    outdated_ids -= list_retrimmed_ids(read_replaced(root).read_samples())
    remaining_footage = _RemainingFootage(remaining_rows, affected_sources, outdated_ids)

    # The rewriter replays the decisions on the people as they were before any review. Its ``left`` holds the remaining
    # face tracks.
    people_rewriter = PeopleDecisionRewriter(
        revert_review(read_people(root)), lost_face_tracks, old_decisions, remaining_footage.has, names
    )
    remaining_still_ids = set(find_remaining_stills(root, people_rewriter.left)["still_id"].to_pylist())

    # Rewrite each decision. An undo is removed together with the decision that it undoes.
    new_decisions = []
    removed_decision_ids = dict[str | None, None]()
    for decision in old_decisions:
        if decision.of == "still":
            remaining_places = tuple(
                place
                for place in decision.places
                if _get_source(place) not in affected_sources or place.sample in remaining_still_ids
            )
            rewritten = decision.model_copy(update={"places": remaining_places}) if remaining_places else None
        else:
            rewritten = (
                people_rewriter.rewrite_decision(decision)
                if decision.of == "person"
                else remaining_footage.rewrite_decision(decision)
            )

        # A split of people may take over the id of a removed split. Its own id then counts as removed.
        if rewritten is None or rewritten.id != decision.id or decision.undoes in removed_decision_ids:
            removed_decision_ids[decision.id] = None
        if rewritten is not None and decision.undoes not in removed_decision_ids:
            new_decisions.append(rewritten)
    num_changed = len(set(old_decisions) - set(new_decisions))
    return RemainingDecisions(
        *people_rewriter.restore_names([*new_decisions, *added]), tuple(filter(None, removed_decision_ids)), num_changed
    )


def _has_earlier_takedown(place: FaceSpan, taken_down: TakedownKeys) -> bool:
    """Return whether a key says that the source of ``place`` was taken down or closed, or that its sample was taken down."""
    source = f"{place.dataset}/{place.source}"
    names = ("source", source), ("closed", source), ("clip", place.sample), ("track", place.sample)
    return any(key_of(kind, name) in taken_down.keys for kind, name in names if name)


def _get_source(place: FaceSpan) -> SourceName:
    """Return the dataset and the source key of a place."""
    return place.dataset, place.source


def _iter_sources(rows: pa.Table) -> Iterator[SourceName]:
    """Return an iterator over the dataset and the source key of each ledger row."""
    return zip(rows["dataset"].to_pylist(), rows["source_key"].to_pylist(), strict=True)


class _RemainingFootage:
    """What stays of the sources that a takedown affects, against which the places of decisions are checked.

    Args:
        rows: The ledger rows that stay in these sources.
        affected_sources: The sources that lose something, or have lost something before.
        outdated_ids: The ids of the replaced rows that are removed, except those that were only retrimmed.
    """

    def __init__(
        self, rows: Sequence[dict[str, Any]], affected_sources: Collection[SourceName], outdated_ids: Collection[str]
    ) -> None:
        self._affected_sources = affected_sources
        self._rows = rows
        self._outdated_ids = outdated_ids
        self._stretches = [
            stretch | {"clip_id": stretch["sample"], "dataset": row["dataset"], "source_key": row["source_key"]}
            for row in rows
            for stretch in row.get("stretches") or ()
            if stretch["rule"] != TAKEN_DOWN_RULE
        ]
        self._stretch_index = FaceSpanIndex(pa.Table.from_pylist(self._stretches, _STRETCH_SCHEMA))
        self._shows_somebody = np.array(
            [bool(stretch["face"] or stretch["sample"]) for stretch in self._stretches], bool
        )
        self._remaining_ids = {row["clip_id"] for row in rows}
        self._applied_trim_ids = {row.get(TRIM_COLUMN) for row in rows}
        """The ids of the reviewers' trims from which a remaining row was made."""
        timed_ids = {stretch["sample"] for stretch in self._stretches}
        self._untimed_ids = {row["clip_id"] for row in rows if not row.get("stretches")} - timed_ids
        """The ids of the remaining rows that have no stretch, as in a repacked dataset."""

    def has(self, place: FaceSpan) -> bool:
        """Return whether ``place`` belongs to footage that stays.

        In an affected source, a place with a face must lie mostly within remaining stretches of that face. A place
        without a face need only overlap somebody who stays, so it may be shared with the removed people. A place
        without a time stays if its sample does.
        """
        if _get_source(place) not in self._affected_sources or place.sample in self._untimed_ids:
            return True
        if place.t0_s is None or place.t1_s is None:
            return place.sample in self._remaining_ids
        stretch_indices = self._find_stretches_at(place)
        if place.face is None:
            return bool(len(stretch_indices))
        shared_s = np.minimum(self._stretch_index.t1_s[stretch_indices], place.t1_s) - np.maximum(
            self._stretch_index.t0_s[stretch_indices], place.t0_s
        )
        return bool(shared_s.sum() > _MIN_REMAINING_FRACTION * (place.t1_s - place.t0_s))

    def rewrite_decision(self, decision: ReviewDecision) -> ReviewDecision | None:
        """Return the decision with its places rewritten so that it has the same effect on the samples that stay.

        The decision must not be about a person. Return None if it loses all its places.
        """
        places = [
            remaining_place
            for place in decision.places
            for remaining_place in self._iter_remaining_spans(place, decision)
        ]
        if decision.places and not places:
            return None
        others = tuple(
            remaining_place
            for place in decision.others
            for remaining_place in self._iter_remaining_spans(place, decision)
        )
        return decision.model_copy(update={"places": tuple(places), "others": others})

    def _iter_remaining_spans(self, place: FaceSpan, decision: ReviewDecision) -> Iterator[FaceSpan]:
        """Yield the places that stand for one place of ``decision`` after the takedown. There are none if the place is
        removed.
        """
        if _get_source(place) not in self._affected_sources:
            yield place
        elif place.file:
            # The video has been overwritten since the decision, so only the sample's id identifies the place.
            yield from [place] * (place.sample in self._remaining_ids)
        elif decision.action == "cut" and place.face is None and decision.id not in self._applied_trim_ids:
            return  # The trim has no face and no remaining sample, so nothing says whom it was meant to show.
        elif place.sample in self._outdated_ids and decision.action == "caption":
            return  # A new sample may be at this place, and would inherit the caption.
        elif place.sample in self._outdated_ids and place.t0_s is None and decision.of != "stretch":
            # The place has no time and its sample was replaced, so the decision applied to all new samples of the
            # source. That link is lost with the replaced row. A drop therefore names each remaining row of the source
            # instead, and any other decision loses the place.
            source_rows = (row for row in self._rows if (row["dataset"], row["source_key"]) == _get_source(place))
            yield from (
                place.model_copy(update={"sample": row["clip_id"]}) for row in source_rows if decision.action == "drop"
            )
        elif self.has(place) or (
            decision.of == "stretch" and place.face is None and len(self._stretch_index.find_overlapping(place))
        ):
            # The place stays. For a decision about a stretch without a face, any remaining stretch there is enough.
            if place.sample is None or place.sample in self._remaining_ids:
                yield place
            elif place.face is not None or decision.action != "caption":
                # Keep the place without its removed sample. A caption needs a face for that, because nothing else
                # would say whom it describes.
                yield place.model_copy(update={"sample": None})
        elif decision.action == "drop" and decision.of != "stretch":
            # A drop applies to every sample that it overlaps, so replace the place by those of the remaining samples.
            overlapped_stretches = (self._stretches[row] for row in self._find_stretches_at(place).tolist())
            yield from (
                get_face_span(stretch, stretch["sample"]) for stretch in overlapped_stretches if stretch["sample"]
            )

    def _find_stretches_at(self, place: FaceSpan) -> RowIndices:
        """Return the indices of the remaining stretches that overlap ``place`` and have a face or a sample."""
        indices = self._stretch_index.find_overlapping(place)
        return np.asarray(indices[self._shows_somebody[indices]], np.intp)
