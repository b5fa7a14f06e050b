"""What is left of the reviewers' decisions after a takedown.

In a source that loses anything, a place stays only if it is that of something that stays. So this needs nothing of what
has gone, and also cleans a file that a backup has brought back.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._takedown.lanes import LostLanes, StoredLane
from faceloom._takedown.sorted_people import PeopleDecisionRewriter
from faceloom.shards._contents.erasing import find_remaining_stills
from faceloom.shards._decisions.decisions import DECISIONS_NAME, FaceSpan, ReviewDecision, read_decisions
from faceloom.shards._decisions.places import (
    SAMPLE_SPANS_SCHEMA,
    FaceSpanIndex,
    RowIndices,
    get_face_span,
    iter_ledger_fragments,
)
from faceloom.shards._decisions.replaced import list_recut_ids, read_replaced
from faceloom.shards._format.inventory import open_dataset_file
from faceloom.shards._format.ledger_columns import CUT_COLUMN
from faceloom.shards._format.tracks import TAKEN_DOWN_RULE, prepare_track_removal
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.receipts import KeptOut, key_of
from faceloom.shards._side_tables.reviewed_people import revert_review

_OF_LEDGER = ["clip_id", "of_clip", "window", "dataset", "source_key", "stretches", CUT_COLUMN]
_STRETCHES = pa.schema(field for field in SAMPLE_SPANS_SCHEMA if field.name not in ("part", "track"))
_MOST_OF = 0.5

_Source = tuple[str, str]


@dataclass(frozen=True)
class RemainingDecisions:
    """The ``decisions`` and the table of ``people`` of a dataset after a takedown."""

    decisions: Sequence[ReviewDecision]
    people: pa.Table
    removed: tuple[str, ...]
    """The ids of the decisions that go."""
    count: int
    """How many go, or lose some of their places."""


def find_remaining_decisions(
    root: Path,
    ledger: pa.Table,
    rows: pa.Table,
    lanes: Sequence[StoredLane],
    taken_down: KeptOut,
    names: Collection[str],
    added: Sequence[ReviewDecision] = (),
) -> RemainingDecisions | None:
    """What stays if the dataset ``root`` loses these ``rows`` of its ``ledger`` and these ``lanes``. Nothing is written.

    Both tables have ``part`` and ``replaced``. ``taken_down`` has the keys of this takedown and of earlier ones, and
    ``names`` are those of its people. None if the dataset was never reviewed, and no decision is ``added``.
    Raises :class:`UserError` if a file cannot be read.
    """
    if open_dataset_file(root, DECISIONS_NAME) is None and not added:
        return None
    before = read_decisions(root)
    lost = LostLanes(rows, lanes)
    losing = {*_sources(rows), *((lane.dataset, lane.source_key) for lane in lanes)}
    places = [place for each in before for place in (*each.places, *each.others)]
    affected = {_source(place) for place in places if _source(place) in losing or _has_lost(place, taken_down)}
    keys = pa.array({key for _, key in affected}, pa.string())
    parts = {*ledger["part"].filter(pc.is_in(ledger["source_key"], keys)).to_pylist(), *rows["part"].to_pylist()}
    gone = rows["clip_id"].combine_chunks()
    left = []
    for _, fragment in iter_ledger_fragments(root, _OF_LEDGER, sorted(parts | {lane.part for lane in lanes})):
        blanked, heirs = prepare_track_removal(fragment, gone, lost.spans)
        lost.record_fragment(blanked, heirs)
        stay = pc.and_not(pc.is_in(blanked["source_key"], keys), pc.is_in(blanked["clip_id"], gone))
        left += blanked.filter(stay).to_pylist()
    replaced = set(rows["clip_id"].filter(rows["replaced"]).to_pylist())
    replaced -= list_recut_ids(read_replaced(root).read_samples())
    staying = _Staying(left, affected, replaced)
    people = PeopleDecisionRewriter(revert_review(read_people(root)), lost, before, staying.has, names)
    stills = set(find_remaining_stills(root, people.left)["still_id"].to_pylist())
    after = []
    removed = dict[str | None, None]()
    for each in before:
        if each.of == "still":
            stays = tuple(place for place in each.places if _source(place) not in affected or place.sample in stills)
            now = each.model_copy(update={"places": stays}) if stays else None
        else:
            now = people.rewrite_decision(each) if each.of == "person" else staying.left_of(each)
        if now is None or now.id != each.id or each.undoes in removed:
            removed[each.id] = None
        if now is not None and each.undoes not in removed:
            after.append(now)
    count = len(set(before) - set(after))
    return RemainingDecisions(*people.restore_names([*after, *added]), tuple(filter(None, removed)), count)


def _has_lost(place: FaceSpan, taken_down: KeptOut) -> bool:
    """Whether anything was taken down from the source of ``place``."""
    source = f"{place.dataset}/{place.source}"
    names = ("source", source), ("closed", source), ("clip", place.sample), ("track", place.sample)
    return any(key_of(kind, name) in taken_down.keys for kind, name in names if name)


def _source(place: FaceSpan) -> _Source:
    return place.dataset, place.source


def _sources(rows: pa.Table) -> Iterator[_Source]:
    return zip(rows["dataset"].to_pylist(), rows["source_key"].to_pylist(), strict=True)


class _Staying:
    """What stays of the ``affected`` sources: these ``rows`` of the ledger. The ``replaced`` rows go."""

    def __init__(
        self, rows: Sequence[dict[str, Any]], affected: Collection[_Source], replaced: Collection[str]
    ) -> None:
        self._affected = affected
        self._rows = rows
        self._replaced = replaced
        self._stretches = [
            each | {"clip_id": each["sample"], "dataset": row["dataset"], "source_key": row["source_key"]}
            for row in rows
            for each in row.get("stretches") or ()
            if each["rule"] != TAKEN_DOWN_RULE
        ]
        self._places = FaceSpanIndex(pa.Table.from_pylist(self._stretches, _STRETCHES))
        self._is_somebody = np.array([bool(each["face"] or each["sample"]) for each in self._stretches], bool)
        self._ids = {row["clip_id"] for row in rows}
        self._cuts = {row.get(CUT_COLUMN) for row in rows}
        timed = {each["sample"] for each in self._stretches}
        self._untimed = {row["clip_id"] for row in rows if not row.get("stretches")} - timed

    def has(self, place: FaceSpan) -> bool:
        """Whether ``place`` is mostly that of a face which stays. One without a face may be shared with those who go."""
        if _source(place) not in self._affected or place.sample in self._untimed:
            return True
        if place.t0_s is None or place.t1_s is None:
            return place.sample in self._ids
        rows = self._find_rows_at(place)
        if place.face is None:
            return bool(len(rows))
        shared_s = np.minimum(self._places.t1_s[rows], place.t1_s) - np.maximum(self._places.t0_s[rows], place.t0_s)
        return bool(shared_s.sum() > _MOST_OF * (place.t1_s - place.t0_s))

    def left_of(self, decision: ReviewDecision) -> ReviewDecision | None:
        """A ``decision`` that is not about a person, with the same effect on the samples that stay. None if it goes."""
        places = [left for place in decision.places for left in self._iter_remaining_spans(place, decision)]
        if decision.places and not places:
            return None
        others = tuple(left for place in decision.others for left in self._iter_remaining_spans(place, decision))
        return decision.model_copy(update={"places": tuple(places), "others": others})

    def _iter_remaining_spans(self, place: FaceSpan, decision: ReviewDecision) -> Iterator[FaceSpan]:
        if _source(place) not in self._affected:
            yield place
        elif place.file:
            yield from [place] * (place.sample in self._ids)
        elif decision.action == "cut" and place.face is None and decision.id not in self._cuts:
            return  # nothing says whom it was to show
        elif place.sample in self._replaced and decision.action == "caption":
            return  # a new sample may be at its place
        elif place.sample in self._replaced and place.t0_s is None and decision.of != "stretch":
            # It held for all new samples of the source.
            new = (row for row in self._rows if (row["dataset"], row["source_key"]) == _source(place))
            yield from (place.model_copy(update={"sample": row["clip_id"]}) for row in new if decision.action == "drop")
        elif self.has(place) or (
            decision.of == "stretch" and place.face is None and len(self._places.find_overlapping(place))
        ):
            if place.sample is None or place.sample in self._ids:
                yield place
            elif place.face is not None or decision.action != "caption":  # else nothing says whom it describes
                yield place.model_copy(update={"sample": None})
        elif decision.action == "drop" and decision.of != "stretch":  # it takes every sample that it overlaps
            overlapped = (self._stretches[row] for row in self._find_rows_at(place).tolist())
            yield from (get_face_span(each, each["sample"]) for each in overlapped if each["sample"])

    def _find_rows_at(self, place: FaceSpan) -> RowIndices:
        rows = self._places.find_overlapping(place)
        return np.asarray(rows[self._is_somebody[rows]], np.intp)
