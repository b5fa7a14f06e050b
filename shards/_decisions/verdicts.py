"""What the decisions of reviewers mean for each sample of a dataset, as it is cut and sorted into people today."""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards._decisions.cuts import read_cut_samples
from faceloom.shards._decisions.decisions import (
    TAKEDOWN_DOUBT_RULE,
    FaceSpan,
    ReviewDecision,
    list_active_decisions,
    read_decisions,
)
from faceloom.shards._decisions.places import OVERLAP_TOLERANCE_S, SAMPLE_SPANS_SCHEMA, FaceSpanIndex, read_sample_spans
from faceloom.shards._decisions.replaced import list_recut_ids, read_replaced, select_outdated
from faceloom.shards._decisions.sample_places import SAMPLE_ID_COLUMNS, iter_sample_spans
from faceloom.shards._format.ledger_columns import CUT_COLUMN
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.reviewed_people import get_decision_targets

PEOPLE_SPAN_COLUMNS = ["dataset", "source_key", "t0_s", "t1_s", "face", "track", "person"]
_MOST_OF = 0.5
_Spans = tuple[tuple[float, float], ...]
"""Times within one sample. One that has no time lasts from 0 to 1."""


@dataclass(frozen=True)
class ReviewVerdicts:
    """By row of ``samples`` (:data:`faceloom.shards._decisions.places.SAMPLE_SPANS_SCHEMA`).

    ``drops`` has the decisions that drop a sample, oldest first. ``kept`` has the samples that a reviewer found fine, and
    that nothing has dropped since. ``captions`` has the reviewers' own.
    """

    samples: pa.Table
    drops: dict[int, list[ReviewDecision]] = field(default_factory=dict)
    kept: set[int] = field(default_factory=set)
    captions: dict[int, str] = field(default_factory=dict)

    @property
    def withheld(self) -> set[int]:
        """The samples that a takedown has dropped as doubtful."""
        return {row for row, drops in self.drops.items() if get_withheld_reason(drops)}


def get_withheld_reason(drops: Iterable[ReviewDecision]) -> str | None:
    """The reason, if a takedown has made one of these ``drops``."""
    return "may show somebody who was taken down" if any(each.rule == TAKEDOWN_DOUBT_RULE for each in drops) else None


def list_withheld_samples(root: Path) -> set[str]:
    """The ids of :attr:`Verdicts.withheld` in the dataset ``root``."""
    if not get_withheld_reason(read_decisions(root)):
        return set()
    verdicts = read_verdicts(root)
    return {verdicts.samples["clip_id"][row].as_py() for row in verdicts.withheld}


def read_verdicts(
    root: Path, parts: Iterable[int] | None = None, replaced_in: Iterable[int] | None = None
) -> ReviewVerdicts:
    """Those of these ``parts`` of the dataset ``root``, or of all. Without a decision, it lists no samples either.

    ``replaced_in`` has the parts with the replaced samples of the sources that matter, if they are known.
    Raises :class:`UserError` if a file cannot be read.
    """
    decisions = [each for each in list_active_decisions(read_decisions(root)) if _is_about_samples(each)]
    if not decisions:
        return ReviewVerdicts(SAMPLE_SPANS_SCHEMA.empty_table())
    people = read_people(root, PEOPLE_SPAN_COLUMNS) if any(each.of == "person" for each in decisions) else None
    samples = read_sample_spans(root, parts)
    replaced = read_replaced(root)
    cuts = _read_made_cuts(root, samples, decisions)
    return DecisionResolver(samples, people, replaced.read_samples(replaced_in), cuts, replaced.restored).resolve(
        decisions
    )


def _read_made_cuts(root: Path, samples: pa.Table, decisions: Sequence[ReviewDecision]) -> pa.Table | None:
    if not (sources := {place.source for each in decisions if each.action == "cut" for place in each.places}):
        return None
    parts = samples["part"].filter(pc.is_in(samples["source_key"], pa.array(sources)))
    return read_cut_samples(root, read_replaced(root), sorted(parts.unique().to_pylist()))


def find_dropped_and_kept(
    root: Path, parts: Sequence[int] | None, replaced: pa.Table | None = None, restored: Collection[str] = ()
) -> tuple[pa.Table, pa.Table]:
    """The :data:`SAMPLE_ID_COLUMNS` of the ``drops`` of :func:`read_verdicts`, and if anything was dropped, of its ``kept``.

    Only the samples of sources that a decision names are judged one by one. All others share the fate of their person.
    """
    decisions = [
        each
        for each in list_active_decisions(read_decisions(root))
        if _is_about_samples(each) and each.action != "caption"
    ]
    if not any(each.action == "drop" for each in decisions):
        return SAMPLE_SPANS_SCHEMA.empty_table().select(SAMPLE_ID_COLUMNS), SAMPLE_SPANS_SCHEMA.empty_table().select(
            SAMPLE_ID_COLUMNS
        )
    sources = pa.array({place.source for each in decisions for place in each.places}, pa.string())
    ids = []
    in_sources = []
    for table in iter_sample_spans(root, parts):
        is_named = pc.is_in(table["source_key"], sources)
        ids.append(table.select(SAMPLE_ID_COLUMNS).append_column("is_named", is_named))
        in_sources.append(table.filter(is_named))
    samples = pa.concat_tables(ids)
    named = pa.concat_tables(in_sources).combine_chunks()
    is_dropped = np.zeros(len(samples), bool)
    lanes = None
    of_people = [each for each in decisions if each.of == "person"]
    if of_people and len(people := read_people(root, PEOPLE_SPAN_COLUMNS)):
        is_near = pc.or_(pc.is_in(people["source_key"], sources), pc.is_in(people["track"], named["track"]))
        # To the judge, no lanes at all would mean that nobody has looked for people.
        lanes = people.filter(is_near).combine_chunks() if pc.any(is_near).as_py() else people[:1]
        is_dropped |= np.asarray(pc.is_in(samples["track"], _find_dropped_tracks(of_people, lanes, people)))
    cuts = _read_made_cuts(root, named, decisions)
    verdicts = DecisionResolver(named, lanes, replaced, cuts, restored).resolve(decisions)
    is_dropped[np.asarray(samples["is_named"], bool)] = np.isin(np.arange(len(named)), list(verdicts.drops))
    return samples.select(SAMPLE_ID_COLUMNS).filter(is_dropped), named.select(SAMPLE_ID_COLUMNS).take(
        pa.array(sorted(verdicts.kept), pa.int64())
    )


def _find_dropped_tracks(decisions: Sequence[ReviewDecision], lanes: pa.Table, people: pa.Table) -> pa.ChunkedArray:
    """The tracks of ``people`` whose last decision is a drop. ``lanes`` has at least the rows that ``decisions`` name."""
    places = FaceSpanIndex(lanes)
    last = {person: each.action for each in decisions for person in people_of(each, places, lanes)}
    dropped = pa.array([person for person, action in last.items() if action == "drop"], pa.string())
    return people["track"].filter(pc.is_in(people["person"], dropped))


def people_of(decision: ReviewDecision, lanes: FaceSpanIndex, people: pa.Table) -> list[str]:
    """The ids of the ``people`` whom a drop or keep of a person is about today, also after merges and splits."""
    person = get_decision_targets(people).get(decision.id)
    return [person] if person else find_people_at_anchors(lanes, people["person"], decision.places)


def find_people_at_anchors(
    lanes: FaceSpanIndex, person: pa.ChunkedArray | pa.Array, anchors: Iterable[FaceSpan]
) -> list[str]:
    """The id that most of ``anchors`` have, or several in a tie. ``person`` has the id of each of the ``lanes``."""
    votes = Counter[str]()
    for place in anchors:
        # Another cut may have made one long lane of several.
        rows = lanes.match_lanes(place).tolist() or lanes.find_overlapping(place).tolist()
        votes.update({person[row].as_py() for row in rows})
    return sorted(each for each, count in votes.items() if count == max(votes.values()))


class DecisionResolver:
    """Applies decisions to ``samples``, and remembers where each lies. ``people`` has the columns :data:`PEOPLE_SPAN_COLUMNS`.

    ``replaced`` are the dataset's replaced samples. If no build could tell whether a place shows the same as before,
    drops hold there, but a caption, or having been found fine, holds only for the sample that the reviewer saw.
    ``cuts`` is :func:`read_cut_samples`. ``restored`` samples share only their source's name with the others.
    """

    def __init__(
        self,
        samples: pa.Table,
        people: pa.Table | None,
        replaced: pa.Table | None = None,
        cuts: pa.Table | None = None,
        restored: Collection[str] = (),
    ) -> None:
        self._restored = restored
        self._cuts = {} if cuts is None else {row["clip_id"]: row[CUT_COLUMN] for row in cuts.to_pylist()}
        replaced = SAMPLE_SPANS_SCHEMA.empty_table() if replaced is None else replaced
        old = select_outdated(replaced)
        self._replaced = set(old["clip_id"].to_pylist())
        self._recut = list_recut_ids(replaced)
        self._changed = set(zip(old["dataset"].to_pylist(), old["source_key"].to_pylist(), strict=True))
        self._samples = samples
        self._people = people
        self._places = FaceSpanIndex(samples)
        self._found: dict[str, dict[int, _Spans]] = {}
        self._of_people: dict[str, list[int]] = {}

    def resolve(self, decisions: Sequence[ReviewDecision]) -> ReviewVerdicts:
        """The outcome of ``decisions`` that are in force, oldest first.

        After another cut, a drop takes every sample that overlaps it, since the fault may lie anywhere in the dropped clip.
        It holds until all of that overlap is kept again. A caption goes to the samples that lie mostly within its clip.
        A reviewer's cut frees its own sample of earlier drops. A cut that waits, or was refused, frees nothing.
        """
        self._expect([each for each in decisions if each.id not in self._found and _is_about_samples(each)])
        verdicts = ReviewVerdicts(self._samples)
        standing: dict[int, list[tuple[ReviewDecision, _Spans]]] = {}
        unseen: dict[int, _Spans] = {}
        for decision in filter(_is_about_samples, decisions):
            for row, spans in self._find_affected_rows(decision).items():
                if decision.action == "drop":
                    standing.setdefault(row, []).append((decision, spans))
                    unseen.pop(row, None)
                elif decision.action == "cut":
                    if self._cuts.get(self._samples["clip_id"][row].as_py()) == decision.id:
                        standing.pop(row, None)
                elif decision.action == "keep":
                    left = (
                        (drop, _minus(at, spans) if self._restores(decision, drop) else at)
                        for drop, at in standing.get(row, ())
                    )
                    standing[row] = [(drop, at) for drop, at in left if at]
                    if decision.of == "clip" and self._was_seen(row, decision):
                        unseen[row] = _minus(unseen.get(row, self._get_whole_span(row)), spans)
                elif not self._was_seen(row, decision):
                    continue
                elif decision.text and decision.text.strip():
                    verdicts.captions[row] = decision.text
                else:
                    verdicts.captions.pop(row, None)
        verdicts.drops.update((row, [drop for drop, _ in drops]) for row, drops in standing.items() if drops)
        verdicts.kept.update(row for row, rest in unseen.items() if not rest and row not in verdicts.drops)
        return verdicts

    def find_people(self, decision: ReviewDecision) -> list[str]:
        """See :func:`people_of`."""
        assert self._people is not None
        return people_of(decision, self._lanes, self._people)

    def _restores(self, keep: ReviewDecision, drop: ReviewDecision) -> bool:
        """A keep that has only the id of a replaced sample says nothing of the other samples of its source."""
        old = {place.sample for place in keep.places if place.t0_s is None} & self._replaced
        return keep.of in ("clip", drop.of) and (not old or old >= {place.sample for place in drop.places})

    def _was_seen(self, row: int, decision: ReviewDecision) -> bool:
        sample = self._samples["clip_id"][row].as_py()
        return any(
            (place.dataset, place.source) not in self._changed
            or (place.sample is None and sample not in self._replaced)
            or place.sample in self._recut
            or place.sample == sample
            for place in decision.places
        )

    def _is_same_file(self, row: int, place: FaceSpan) -> bool:
        sample = self._samples["clip_id"][row].as_py()
        return sample == place.sample or not (sample in self._restored or place.sample in self._restored)

    def _find_affected_rows(self, decision: ReviewDecision) -> dict[int, _Spans]:
        """The samples that ``decision`` is about, and which of their time."""
        if (found := self._found.get(decision.id)) is not None:
            return found
        if decision.of == "person" and self._people is not None and len(self._people):
            ids = self.find_people(decision)
            found = {row: self._get_whole_span(row) for each in ids for row in self._of_people.get(each, ())}
        else:  # where nobody has looked for people, all that is known of one are the places
            found = {}
            for place in decision.places:
                rows = self._places.find_overlapping(place, _MOST_OF if decision.action == "caption" else 0.0)
                if place.t0_s is None and place.sample in self._replaced:  # any new sample may be the same footage
                    rows = self._places.find_source_rows(place)
                for row in rows.tolist():
                    if not self._restored or self._is_same_file(row, place):
                        found[row] = (*found.get(row, ()), *self._get_overlap_span(row, place))
        self._found[decision.id] = found
        return found

    @cached_property
    def _lanes(self) -> FaceSpanIndex:
        assert self._people is not None
        return FaceSpanIndex(self._people)

    def _expect(self, decisions: Sequence[ReviewDecision]) -> None:
        """Find the samples of the sources and people that ``decisions`` name, in one pass over all."""
        self._places.index_sources(place for each in decisions for place in each.places)
        people = self._people
        of_people = [each for each in decisions if each.of == "person"]
        if people is None or not len(people) or not of_people:
            return
        self._lanes.index_sources(place for each in of_people for place in each.places)
        found: dict[str, list[int]] = {person: [] for each in of_people for person in self.find_people(each)}
        tracks = people["track"].filter(pc.is_in(people["person"], pa.array(list(found), pa.string()))).drop_null()
        lanes = people.select(["track", "person"]).filter(pc.is_in(people["track"], tracks))
        persons = dict(zip(lanes["track"].to_pylist(), lanes["person"].to_pylist(), strict=True))
        rows = np.flatnonzero(pc.is_in(self._samples["track"], tracks))
        for row, track in zip(rows.tolist(), self._samples["track"].take(rows).to_pylist(), strict=True):
            if persons[track] in found:
                found[persons[track]].append(row)
        self._of_people |= found

    def _get_whole_span(self, row: int) -> _Spans:
        t0_s = self._places.t0_s.item(row)
        t1_s = self._places.t1_s.item(row)
        return ((0.0, 1.0),) if math.isnan(t0_s) else ((t0_s, t1_s),)

    def _get_overlap_span(self, row: int, place: FaceSpan) -> _Spans:
        t0_s = self._places.t0_s.item(row)
        t1_s = self._places.t1_s.item(row)
        if place.t0_s is None or place.t1_s is None or math.isnan(t0_s):
            return self._get_whole_span(row)
        return ((max(t0_s, place.t0_s), min(t1_s, place.t1_s)),)


def _minus(spans: _Spans, others: _Spans) -> _Spans:
    """What ``others`` leave of ``spans``, apart from slivers at their borders."""
    for start_s, end_s in others:
        sides = (side for t0_s, t1_s in spans for side in ((t0_s, min(t1_s, start_s)), (max(t0_s, end_s), t1_s)))
        spans = tuple(side for side in sides if side[1] - side[0] > OVERLAP_TOLERANCE_S or side in spans)
    return spans


def _is_about_samples(decision: ReviewDecision) -> bool:
    if decision.action == "cut":
        return True
    return decision.action in ("drop", "keep", "caption") and decision.of != "stretch"
