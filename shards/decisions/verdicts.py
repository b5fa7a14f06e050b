"""Work out what the reviewers' decisions mean for each sample of a dataset in its present state.

Since a decision was made, the footage may have been split into other samples, and the faces clustered into other
people. :class:`DecisionResolver` finds the samples at the decision's places, and replays the decisions in order. The
result, the *verdicts*, says which samples are dropped, approved or captioned.

A decision's ``action`` says what is done, and ``of`` to what: a sample, a shot, a person, a still, or a stretch of
rejected footage. A takedown adds drops too, for the samples that may show the removed person.

A place's ``sample`` is the id of the sample that the reviewer saw, if that is recorded. A place without a time
(``t0_s`` is None) is found by this id alone.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.shards.decisions.decisions import (
    TAKEDOWN_DOUBT_RULE,
    FaceSpan,
    ReviewDecision,
    list_active_decisions,
    read_decisions,
)
from faceloom.shards.decisions.origins import MIN_SAME_SAMPLE_OVERLAP, get_sample_place, get_trim_origin, is_at_origin
from faceloom.shards.decisions.places import (
    OVERLAP_TOLERANCE_S,
    SAMPLE_SPANS_SCHEMA,
    FaceSpanIndex,
    is_same_face,
    read_sample_spans,
)
from faceloom.shards.decisions.replaced import list_retrimmed_ids, read_replaced, select_outdated
from faceloom.shards.decisions.sample_places import SAMPLE_ID_COLUMNS, iter_sample_spans
from faceloom.shards.decisions.trims import read_made_trims
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.reviewed_people import get_decision_targets

PEOPLE_SPAN_COLUMNS = ["dataset", "source_key", "t0_s", "t1_s", "face", "track", "person"]
"""The columns of ``people.parquet`` that are needed to resolve decisions about people."""
_Spans = tuple[tuple[float, float], ...]
"""Time spans within one sample, as pairs of start and end in seconds. A sample without a time counts as lasting from 0
to 1.
"""


@dataclass(frozen=True)
class ReviewVerdicts:
    """The effect of the reviewers' decisions on a table of samples. Samples are identified by their row index in that
    table.

    Attributes:
        samples: The table, usually with the columns of :data:`SAMPLE_SPANS_SCHEMA`.
        drops: For each dropped sample, the decisions that drop it, oldest first.
        kept: The samples that a reviewer has approved, and that nothing has dropped since.
        captions: The captions that reviewers have written.
    """

    samples: pa.Table
    drops: dict[int, list[ReviewDecision]] = field(default_factory=dict)
    kept: set[int] = field(default_factory=set)
    captions: dict[int, str] = field(default_factory=dict)

    @property
    def withheld(self) -> set[int]:
        """The row indices of the samples that a takedown has dropped, because they may show the removed person."""
        return {row for row, drops in self.drops.items() if get_withheld_reason(drops)}


def get_withheld_reason(drops: Iterable[ReviewDecision]) -> str | None:
    """Return the reason to report if a takedown has made one of ``drops``, and otherwise None."""
    return "may show somebody who was taken down" if any(drop.rule == TAKEDOWN_DOUBT_RULE for drop in drops) else None


def list_withheld_samples(root: Path) -> set[str]:
    """Return the ids of the samples that a takedown has dropped, because they may show the removed person."""
    if not get_withheld_reason(read_decisions(root)):
        return set()
    verdicts = read_verdicts(root)
    return {verdicts.samples["clip_id"][row].as_py() for row in verdicts.withheld}


def read_verdicts(
    root: Path, blocks: Iterable[int] | None = None, replaced_in: Iterable[int] | None = None
) -> ReviewVerdicts:
    """Apply the active decisions of the dataset ``root`` to the samples of ``blocks``, or of all blocks.

    If no decision concerns samples, the result's table of samples is empty too.

    Args:
        replaced_in: The blocks that hold the replaced samples of the relevant sources, or None to search all blocks.

    Raises:
        UserError: If a file cannot be read.
    """
    all_decisions = read_decisions(root)
    decisions = [decision for decision in list_active_decisions(all_decisions) if _is_about_samples(decision)]
    if not decisions:
        return ReviewVerdicts(SAMPLE_SPANS_SCHEMA.empty_table())
    people = read_people(root, PEOPLE_SPAN_COLUMNS) if any(decision.of == "person" for decision in decisions) else None
    samples = read_sample_spans(root, blocks)
    replaced = read_replaced(root)
    trims = read_made_trims(root, samples, all_decisions)
    return DecisionResolver(samples, people, replaced.read_samples(replaced_in), trims, replaced.restored).resolve(
        decisions
    )


def find_dropped_and_kept(
    root: Path, blocks: Sequence[int] | None, replaced: pa.Table | None = None, restored: Collection[str] = ()
) -> tuple[pa.Table, pa.Table]:
    """Find the samples that reviewers have dropped, and those that they have approved.

    This is cheaper than :func:`read_verdicts`. Only the samples of sources that a decision names are resolved one by
    one, and any other sample is dropped exactly if its person is.

    Args:
        blocks: The blocks to consider, or None for all.
        replaced: The dataset's replaced samples.
        restored: The ids of replaced rows that count again.

    Returns:
        The :data:`SAMPLE_ID_COLUMNS` of the dropped samples, and of the approved ones. Both tables are empty if no
        active decision is a drop.
    """
    all_decisions = read_decisions(root)
    decisions = [
        decision
        for decision in list_active_decisions(all_decisions)
        if _is_about_samples(decision) and decision.action != "caption"
    ]
    if not any(decision.action == "drop" for decision in decisions):
        return SAMPLE_SPANS_SCHEMA.empty_table().select(SAMPLE_ID_COLUMNS), SAMPLE_SPANS_SCHEMA.empty_table().select(
            SAMPLE_ID_COLUMNS
        )

    # Keep only the ids of all samples, and the full rows of those in a source that a decision names.
    sources = pa.array({place.source for decision in decisions for place in decision.places}, pa.string())
    id_tables = []
    named_source_tables = []
    for table in iter_sample_spans(root, blocks):
        is_named = pc.is_in(table["source_key"], sources)
        id_tables.append(table.select(SAMPLE_ID_COLUMNS).append_column("is_named", is_named))
        named_source_tables.append(table.filter(is_named))
    samples = pa.concat_tables(id_tables)
    named_source_samples = pa.concat_tables(named_source_tables).combine_chunks()

    # Drop the samples of dropped people.
    is_dropped = np.zeros(len(samples), bool)
    face_tracks = None
    person_decisions = [decision for decision in decisions if decision.of == "person"]
    if person_decisions and len(people := read_people(root, PEOPLE_SPAN_COLUMNS)):
        # The resolver needs only the face tracks of the named sources, and those of their samples' tracks.
        is_relevant = pc.or_(
            pc.is_in(people["source_key"], sources), pc.is_in(people["track"], named_source_samples["track"])
        )
        # Pass at least one face track, because the resolver takes an empty table to mean that nobody has identified
        # people.
        face_tracks = people.filter(is_relevant).combine_chunks() if pc.any(is_relevant).as_py() else people[:1]
        is_dropped |= np.asarray(
            pc.is_in(samples["track"], _find_dropped_tracks(person_decisions, face_tracks, people))
        )

    # For the samples of the named sources, the full resolution overrides that result.
    trims = read_made_trims(root, named_source_samples, all_decisions)
    verdicts = DecisionResolver(named_source_samples, face_tracks, replaced, trims, restored).resolve(decisions)
    is_dropped[np.asarray(samples["is_named"], bool)] = np.isin(
        np.arange(len(named_source_samples)), list(verdicts.drops)
    )
    return samples.select(SAMPLE_ID_COLUMNS).filter(is_dropped), named_source_samples.select(SAMPLE_ID_COLUMNS).take(
        pa.array(sorted(verdicts.kept), pa.int64())
    )


def _find_dropped_tracks(
    decisions: Sequence[ReviewDecision], face_tracks: pa.Table, people: pa.Table
) -> pa.ChunkedArray:
    """Return the tracks of the people whose last decision is a drop.

    Args:
        decisions: The active decisions about people, oldest first.
        face_tracks: At least those rows of ``people`` that the decisions name.
        people: All rows of ``people.parquet``.
    """
    dropped_people = pa.array(find_dropped_people(decisions, face_tracks), pa.string())
    return people["track"].filter(pc.is_in(people["person"], dropped_people))


def find_dropped_people(decisions: Sequence[ReviewDecision], face_tracks: pa.Table) -> set[str]:
    """Return the ids of the people whom the active ``decisions`` drop, given the rows of ``people.parquet``."""
    face_track_index = FaceSpanIndex(face_tracks)
    last_action = {
        person: decision.action
        for decision in decisions
        if decision.of == "person" and decision.action in ("drop", "keep")
        for person in people_of(decision, face_track_index, face_tracks)
    }
    return {person for person, action in last_action.items() if action == "drop"}


def people_of(decision: ReviewDecision, face_tracks: FaceSpanIndex, people: pa.Table) -> list[str]:
    """Return the present ids of the people whom a decision to drop or keep a person concerns, even after merges and
    splits.

    Args:
        face_tracks: An index of the table ``people``.
    """
    # The table's metadata names the person directly if a later split may have separated them from the face tracks that
    # the decision names.
    person = get_decision_targets(people).get(decision.id)
    return [person] if person else find_people_at_anchors(face_tracks, people["person"], decision.places)


def find_people_at_anchors(
    face_tracks: FaceSpanIndex, person: pa.ChunkedArray | pa.Array, anchors: Iterable[FaceSpan]
) -> list[str]:
    """Return the id of the person who is seen at more of the places ``anchors`` than anybody else, or several ids in a tie.

    The list is empty if no face track lies at any of them.

    Args:
        person: The person id of each row in the index ``face_tracks``.
    """
    votes = Counter[str]()
    for place in anchors:
        # Processing the footage again may have merged several face tracks into a long one, so fall back on any overlap.
        rows = face_tracks.match_face_tracks(place).tolist() or face_tracks.find_overlapping(place).tolist()
        votes.update({person[row].as_py() for row in rows})
    return sorted(person_id for person_id, count in votes.items() if count == max(votes.values()))


class DecisionResolver:
    """Applies reviewers' decisions to a table of samples, and caches which samples each decision concerns.

    A source file may have changed since a decision, so that it is unknown whether the decision's place still shows the
    same footage. To be safe, a drop then still applies to whatever is at that place, but a caption or an approval
    applies only to the sample that the reviewer saw.

    Args:
        samples: The samples, with the columns of :data:`SAMPLE_SPANS_SCHEMA`.
        people: The :data:`PEOPLE_SPAN_COLUMNS` of ``people.parquet``. If it is None or empty, a decision about a person
            applies only to its own places.
        replaced: The dataset's replaced samples.
        trims: The trim that has made each sample, by sample id, as :func:`read_made_trims` returns them.
        restored: The ids of the restored samples. They share only the name of their source with the other samples, not
            its footage.
    """

    def __init__(
        self,
        samples: pa.Table,
        people: pa.Table | None,
        replaced: pa.Table | None = None,
        trims: Mapping[str, ReviewDecision] | None = None,
        restored: Collection[str] = (),
    ) -> None:
        self._restored = restored
        self._trim_by_sample = trims or {}
        replaced = SAMPLE_SPANS_SCHEMA.empty_table() if replaced is None else replaced
        outdated_samples = select_outdated(replaced)
        self._outdated_ids = set(outdated_samples["clip_id"].to_pylist())
        """The replaced samples whose source may show something else now."""
        self._retrimmed_ids = list_retrimmed_ids(replaced)
        """The replaced samples whose footage is unchanged."""
        self._changed_sources = set(
            zip(outdated_samples["dataset"].to_pylist(), outdated_samples["source_key"].to_pylist(), strict=True)
        )
        self._samples = samples
        self._people = people
        self._sample_index = FaceSpanIndex(samples)
        self._rows_by_decision: dict[str, dict[int, _Spans]] = {}
        """The cached results of :meth:`_find_affected_rows`, by the id of the decision."""
        self._rows_by_person: dict[str, list[int]] = {}

    def resolve(self, decisions: Sequence[ReviewDecision]) -> ReviewVerdicts:
        """Replay the active ``decisions``, which must be oldest first, and return their effect on the samples.

        The samples may have other borders than those that the reviewer saw:

        - A drop applies to every sample that overlaps it, since the fault may lie anywhere in the dropped footage. It
          holds until all of that overlap is kept again.
        - A sample is approved once decisions to keep samples cover all of it.
        - A caption applies to the samples that lie mostly within the sample that the reviewer saw.
        - A decision that stores the origin of its sample follows that sample through trims, and through their undoing.
        - A reviewer may drop or keep the sample of a trim that this dataset has not made, for example because a build
          with other settings refused the trim. The decision then applies to the samples that overlap the trim's footage.
        - A trim frees the sample that it made from earlier drops. A trim that is waiting or was refused frees nothing.
        """
        self._index_decisions(
            [
                decision
                for decision in decisions
                if decision.id not in self._rows_by_decision and _is_about_samples(decision)
            ]
        )
        verdicts = ReviewVerdicts(self._samples)

        # For each sample, track its drops with the time spans in which they still hold, and the spans that are yet to
        # be approved.
        active_drops: dict[int, list[tuple[ReviewDecision, _Spans]]] = {}
        unapproved_spans: dict[int, _Spans] = {}
        unmade_places = self._group_unmade_places(decisions)
        for decision in filter(_is_about_samples, decisions):
            spans_by_row = self._find_rows_at_unmade_trims(decision, unmade_places) | self._find_affected_rows(decision)
            for row, spans in spans_by_row.items():
                if decision.action == "drop":
                    active_drops.setdefault(row, []).append((decision, spans))
                    unapproved_spans.pop(row, None)
                elif decision.action == "cut":
                    trim = self._trim_by_sample.get(self._samples["clip_id"][row].as_py())
                    if trim is not None and trim.id == decision.id:
                        active_drops.pop(row, None)
                elif decision.action == "keep":
                    remaining_drops = (
                        (
                            drop,
                            _subtract_spans(dropped_spans, spans)
                            if self._can_lift_drop(decision, drop)
                            else dropped_spans,
                        )
                        for drop, dropped_spans in active_drops.get(row, ())
                    )
                    active_drops[row] = [
                        (drop, dropped_spans) for drop, dropped_spans in remaining_drops if dropped_spans
                    ]
                    if decision.of == "clip" and self._was_seen(row, decision):
                        unapproved_spans[row] = _subtract_spans(
                            unapproved_spans.get(row, self._get_whole_span(row)), spans
                        )
                # The remaining action is a caption. An empty text takes the reviewer's caption back.
                elif not self._was_seen(row, decision):
                    continue
                elif decision.text and decision.text.strip():
                    verdicts.captions[row] = decision.text
                else:
                    verdicts.captions.pop(row, None)
        verdicts.drops.update((row, [drop for drop, _ in drops]) for row, drops in active_drops.items() if drops)
        verdicts.kept.update(
            row
            for row, remaining_spans in unapproved_spans.items()
            if not remaining_spans and row not in verdicts.drops
        )
        return verdicts

    def find_people(self, decision: ReviewDecision) -> list[str]:
        """Return the present ids of the people whom a decision to drop or keep a person concerns. This requires a table
        of people.
        """
        assert self._people is not None
        return people_of(decision, self._face_track_index, self._people)

    def find_sample(self, place: FaceSpan) -> list[int]:
        """Return the rows that the sample at ``place`` has now, even if trims have moved it or given it another id."""
        return list(self._find_place_rows(place, MIN_SAME_SAMPLE_OVERLAP))

    def _can_lift_drop(self, keep: ReviewDecision, drop: ReviewDecision) -> bool:
        """Return whether the decision ``keep`` lifts ``drop`` where they overlap.

        Keeping a sample lifts any drop, and keeping a shot or a person only a drop of the same scope.

        A place that has no time and names an outdated sample matches every sample of its source, because any of them
        may be the same footage. The reviewer has not approved all of these, so a keep with such a place lifts only the
        drops that name the same outdated sample.
        """
        outdated_ids = {place.sample for place in keep.places if place.t0_s is None} & self._outdated_ids
        return keep.of in ("clip", drop.of) and (
            not outdated_ids or outdated_ids >= {place.sample for place in drop.places}
        )

    def _was_seen(self, row: int, decision: ReviewDecision) -> bool:
        """Return whether the sample at ``row`` can be assumed to show the footage that the reviewer saw when making
        ``decision``.

        This is always so if the source is unchanged.
        """
        sample = self._samples["clip_id"][row].as_py()

        # In a changed source, one of three things must hold: the place names no sample and this one is not outdated;
        # the sample that was seen has only been retrimmed; or it is this very sample.
        return any(
            (place.dataset, place.source) not in self._changed_sources
            or (place.sample is None and sample not in self._outdated_ids)
            or place.sample in self._retrimmed_ids
            or place.sample == sample
            for place in decision.places
        )

    def _is_same_file(self, row: int, place: FaceSpan) -> bool:
        """Return whether the sample at ``row`` and ``place`` can refer to the same file. A restored sample matches only
        itself.
        """
        sample = self._samples["clip_id"][row].as_py()
        return sample == place.sample or not (sample in self._restored or place.sample in self._restored)

    def _find_affected_rows(self, decision: ReviewDecision) -> dict[int, _Spans]:
        """Return a mapping from the row of each sample that ``decision`` concerns to the affected time spans within it."""
        if (spans_by_row := self._rows_by_decision.get(decision.id)) is not None:
            return spans_by_row
        if decision.of == "person" and self._people is not None and len(self._people):
            person_ids = self.find_people(decision)
            spans_by_row = {
                row: self._get_whole_span(row)
                for person_id in person_ids
                for row in self._rows_by_person.get(person_id, ())
            }
        else:  # If nobody has identified people, a person is known only by the decision's places.
            spans_by_row = {}
            for place in decision.places:
                if decision.of == "clip" and decision.action != "cut":
                    rows = self._find_place_rows(place, MIN_SAME_SAMPLE_OVERLAP * (decision.action == "caption"))
                else:
                    rows = self._find_overlapping_rows(place, 0.0)
                for row, spans in rows.items():
                    if not self._restored or self._is_same_file(row, place):
                        spans_by_row[row] = (*spans_by_row.get(row, ()), *spans)
        self._rows_by_decision[decision.id] = spans_by_row
        return spans_by_row

    def _group_unmade_places(self, decisions: Sequence[ReviewDecision]) -> dict[tuple[str, str], list[FaceSpan]]:
        """Return, by source, the places of the trims among ``decisions`` that have made no sample of the present footage."""
        made_trim_ids = {
            trim.id
            for sample, trim in self._trim_by_sample.items()
            if sample not in self._outdated_ids and sample not in self._restored
        }
        places = defaultdict(list)
        for decision in decisions:
            if decision.action == "cut" and decision.id not in made_trim_ids:
                for place in decision.without_overwritten().places:
                    origin_s = get_trim_origin(decision, place.source)
                    places[place.dataset, place.source].append(place.model_copy(update={"origin_s": origin_s}))
        return places

    def _find_rows_at_unmade_trims(
        self, decision: ReviewDecision, unmade_places: Mapping[tuple[str, str], Sequence[FaceSpan]]
    ) -> dict[int, _Spans]:
        """Return the rows that a drop or keep reaches if its sample came from a trim that this dataset has not made.

        That happens if a build with other settings refuses the trim. The decision then applies to the samples that
        curation has chosen by itself in the same footage. The result maps the row of each of these to its overlap with
        the decision's place. It must not be cached, because undoing the trim changes it.
        """
        spans_by_row: dict[int, _Spans] = {}
        for place in decision.places if decision.of == "clip" and decision.action in ("drop", "keep") else ():
            if any(
                place.origin_s == trim_place.origin_s and is_at_origin(trim_place.span_s, place.span_s)
                for trim_place in unmade_places.get((place.dataset, place.source), ())
            ):
                trim_rows = self._trim_places.get((place.dataset, place.source), {})
                for row, spans in self._find_overlapping_rows(place, 0.0).items():
                    if row not in trim_rows and self._is_same_file(row, place):
                        spans_by_row[row] = (*spans_by_row.get(row, ()), *spans)
        return spans_by_row

    def _find_overlapping_rows(self, place: FaceSpan, min_overlap: float) -> dict[int, _Spans]:
        """Map each sample that has more than the fraction ``min_overlap`` within ``place`` to that overlap."""
        rows = self._sample_index.find_overlapping(place, min_overlap)
        if place.t0_s is None and place.sample in self._outdated_ids:  # Any new sample may be the same footage.
            rows = self._sample_index.find_source_rows(place)
        return {row: self._get_overlap_span(row, place) for row in rows.tolist()}

    def _find_place_rows(self, place: FaceSpan, min_overlap: float) -> dict[int, _Spans]:
        """Map each sample that a decision about the sample at ``place`` concerns to the affected spans, following trims.

        Args:
            min_overlap: The fraction of a sample that must lie within the place, unless a trim has moved either.
        """
        if place.t0_s is None or place.file:
            return self._find_overlapping_rows(place, min_overlap)
        trim_places = self._trim_places.get((place.dataset, place.source), {})

        if place.origin_s:
            # Compare origins only. A sample that was merely moved over this one, or away from it, is another sample.
            at_origin = place.model_copy(update={"t0_s": place.origin_s[0], "t1_s": place.origin_s[1]})
            rows = self._find_overlapping_rows(
                at_origin, min_overlap if at_origin == place else MIN_SAME_SAMPLE_OVERLAP
            )
            rows = {row: spans for row, spans in rows.items() if row not in trim_places}
        else:
            rows = self._find_overlapping_rows(place, min_overlap)

        # Add the samples that trims have made from the sample at `place`. This needs an `origin_s` in the place or in
        # the trim. If neither has one, as in decisions from before origins were stored, only the match by time above
        # applies.
        made_by = self._trim_by_sample.get(str(place.sample))
        origin_s = place.origin_s or (get_trim_origin(made_by, place.source) if made_by else place.span_s)
        for row, trim_place in trim_places.items():
            trim = self._trim_by_sample[str(trim_place.sample)]
            if (
                (place.origin_s or trim.places[0].origin_s)
                and is_at_origin(origin_s, trim_place.origin_s or trim_place.span_s)
                and is_same_face(place.face, trim_place.face)
            ):
                rows[row] = self._get_whole_span(row)
        return rows

    @cached_property
    def _trim_places(self) -> dict[tuple[str, str], dict[int, FaceSpan]]:
        """The places, with their origins, of the samples that trims have made, by source and then by row."""
        if not self._trim_by_sample:
            return {}
        rows = np.flatnonzero(pc.is_in(self._samples["clip_id"], pa.array(list(self._trim_by_sample))))
        places = defaultdict[tuple[str, str], dict[int, FaceSpan]](dict)
        for row, sample in zip(rows.tolist(), self._samples.take(rows).to_pylist(), strict=True):
            places[sample["dataset"], sample["source_key"]][row] = get_sample_place(sample, self._trim_by_sample)
        return places

    @cached_property
    def _face_track_index(self) -> FaceSpanIndex:
        """The index that finds the face tracks at a place, which is built on first use."""
        assert self._people is not None
        return FaceSpanIndex(self._people)

    def _index_decisions(self, decisions: Sequence[ReviewDecision]) -> None:
        """Find in advance the samples of the sources and people that ``decisions`` name, in one pass over all samples."""
        self._sample_index.index_sources(place for decision in decisions for place in decision.places)
        people = self._people
        person_decisions = [decision for decision in decisions if decision.of == "person"]
        if people is None or not len(people) or not person_decisions:
            return
        self._face_track_index.index_sources(place for decision in person_decisions for place in decision.places)
        rows_by_person: dict[str, list[int]] = {
            person: [] for decision in person_decisions for person in self.find_people(decision)
        }

        # Go from the named people to their tracks, and from the tracks to the rows of the samples.
        tracks = (
            people["track"].filter(pc.is_in(people["person"], pa.array(list(rows_by_person), pa.string()))).drop_null()
        )
        face_tracks = people.select(["track", "person"]).filter(pc.is_in(people["track"], tracks))
        person_by_track = dict(zip(face_tracks["track"].to_pylist(), face_tracks["person"].to_pylist(), strict=True))
        rows = np.flatnonzero(pc.is_in(self._samples["track"], tracks))
        for row, track in zip(rows.tolist(), self._samples["track"].take(rows).to_pylist(), strict=True):
            if person_by_track[track] in rows_by_person:
                rows_by_person[person_by_track[track]].append(row)
        self._rows_by_person |= rows_by_person

    def _get_whole_span(self, row: int) -> _Spans:
        """Return the whole time span of the sample at ``row``, or the span from 0 to 1 if it has no time."""
        t0_s = self._sample_index.t0_s.item(row)
        t1_s = self._sample_index.t1_s.item(row)
        return ((0.0, 1.0),) if math.isnan(t0_s) else ((t0_s, t1_s),)

    def _get_overlap_span(self, row: int, place: FaceSpan) -> _Spans:
        """Return the overlap of the sample at ``row`` with ``place``, or the whole sample if either has no time."""
        t0_s = self._sample_index.t0_s.item(row)
        t1_s = self._sample_index.t1_s.item(row)
        if place.t0_s is None or place.t1_s is None or math.isnan(t0_s):
            return self._get_whole_span(row)
        return ((max(t0_s, place.t0_s), min(t1_s, place.t1_s)),)


def _subtract_spans(spans: _Spans, others: _Spans) -> _Spans:
    """Return the parts of ``spans`` that ``others`` do not cover.

    A shortened span is discarded unless it is longer than :data:`OVERLAP_TOLERANCE_S`.
    """
    for start_s, end_s in others:
        # Each span leaves a remainder before and one after the other span. An empty one has no positive length, and is
        # discarded below.
        remainders = (
            remainder for t0_s, t1_s in spans for remainder in ((t0_s, min(t1_s, start_s)), (max(t0_s, end_s), t1_s))
        )
        spans = tuple(
            remainder
            for remainder in remainders
            if remainder[1] - remainder[0] > OVERLAP_TOLERANCE_S or remainder in spans
        )
    return spans


def _is_about_samples(decision: ReviewDecision) -> bool:
    """Return whether a decision can drop, approve, caption or free a sample. A drop or keep of rejected footage cannot."""
    if decision.action == "cut":
        return True
    return decision.action in ("drop", "keep", "caption") and decision.of != "stretch"
