"""Adapt the review decisions of an earlier build so that a new build can inherit them. The earlier build is only read.

A decision has two sets of places, ``places`` and ``others``. A decision about a person identifies them by a few of
their face tracks, its *anchors*. ``action`` says what a decision does, and ``of`` whether that applies to a sample
(stored as ``clip``), a shot, a stretch or a person. ``others`` holds the second party: the other person of a ``merge``
or a ``split``, or the sample that a ``cut`` replaces. An ``undo`` has no places, but names another decision in
``undoes``.

Sources may have been renamed, overwritten or omitted since the earlier build. So places are translated where that is
possible, and dropped where they would now mean other footage.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation.accounting.stretch_reader import iter_stretch_batches
from faceloom.duplicates.renamed_sources import SourceRenaming
from faceloom.shards.decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards.decisions.places import FaceSpanIndex, choose_anchor_spans, get_face_span, read_sample_spans
from faceloom.shards.decisions.replaced import read_replaced, select_outdated
from faceloom.shards.decisions.verdicts import PEOPLE_SPAN_COLUMNS, find_people_at_anchors
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.receipts import read_receipts, read_takedown_keys

_PlacesTransform = Callable[[tuple[FaceSpan, ...]], tuple[FaceSpan, ...]]
"""Maps one set of a decision's places to new ones."""


def find_decisions_to_inherit(
    earlier: Path,
    earlier_decisions: Sequence[ReviewDecision],
    dataset: Path,
    current_decisions: Sequence[ReviewDecision],
) -> list[ReviewDecision]:
    """Return the decisions of an earlier dataset that ``dataset`` lacks, with their places translated to it.

    Decisions that a takedown has removed from ``dataset`` are skipped, and so is an undo of an unknown decision.

    Args:
        earlier: The earlier dataset.
        earlier_decisions: Its decisions.
        current_decisions: The decisions that ``dataset`` already has.
    """
    known_ids = {decision.id for decision in current_decisions}
    removed_ids = {name for receipt in read_receipts(dataset) for name in receipt.removed_decisions}
    if not (
        new_decisions := [
            decision
            for decision in earlier_decisions
            if decision.id not in known_ids and decision.id not in removed_ids
        ]
    ):
        return []

    new_decisions = _drop_replaced_places(earlier, new_decisions)

    # ``renaming`` matches the sources of the two datasets by the checksums of their files. The steps run from the
    # inside out: give the places times, move them to the new sources, add missing anchors, and remove those in
    # overwritten videos.
    renaming = SourceRenaming(earlier, dataset)
    new_decisions = _drop_overwritten_anchors(
        _add_anchors(earlier, _trace_decisions(_add_times(earlier, new_decisions), renaming), renaming), renaming
    )

    # ``keys`` identify the footage that was taken down. This tests whether the new dataset has a takedown that the
    # earlier one lacks, so that the earlier decisions may still refer to that footage.
    if read_takedown_keys(dataset).keys - read_takedown_keys(earlier).keys:
        new_decisions = _drop_taken_down_places(dataset, new_decisions)

    inherited = []
    for decision in new_decisions:
        if decision.action != "undo" or decision.undoes in known_ids:
            known_ids.add(decision.id)
            inherited.append(decision)
    return inherited


def merge_decisions(
    current_decisions: Sequence[ReviewDecision],
    earlier_decisions: Sequence[ReviewDecision],
    inherited: Sequence[ReviewDecision],
) -> Iterator[ReviewDecision]:
    """Yield a dataset's own decisions and the inherited ones, interleaved by time.

    Each of the two sequences keeps its order, even if the clocks disagreed.

    Args:
        current_decisions: The decisions that the dataset already has.
        earlier_decisions: All decisions of the earlier dataset, which determine the order of the inherited ones.
        inherited: The result of :func:`find_decisions_to_inherit`.
    """
    positions = {decision.id: index for index, decision in enumerate(current_decisions)}
    inherited_by_id = {decision.id: decision for decision in inherited}
    position = 0

    # Walk through the earlier decisions, and let ``position`` advance through the current ones. It moves past any
    # decision that both datasets have, and before an inherited one, past the current decisions that are not newer.
    for decision in earlier_decisions:
        start = position
        position = max(position, positions.get(decision.id, -1) + 1)
        while (
            decision.id in inherited_by_id
            and position < len(current_decisions)
            and current_decisions[position].time <= decision.time
        ):
            position += 1
        yield from current_decisions[start:position]
        if decision.id in inherited_by_id:
            yield inherited_by_id[decision.id]
    yield from current_decisions[position:]


def _transform_places(decision: ReviewDecision, transform: _PlacesTransform) -> ReviewDecision:
    """Return a copy of ``decision`` with ``transform`` applied to both its ``places`` and its ``others``."""
    return decision.model_copy(update={"places": transform(decision.places), "others": transform(decision.others)})


def _trace_decisions(decisions: list[ReviewDecision], renaming: SourceRenaming) -> list[ReviewDecision]:
    """Move the places of each decision to the sources of the new dataset.

    Decisions about footage follow it into other files; the others only follow renamed sources. Places that are marked
    as overwritten are dropped, and so is a decision without places, unless it is an undo.
    """
    from faceloom.duplicates.decision_tracer import DecisionTracer, is_about_footage  # imports SciPy

    trace = DecisionTracer(renaming, decisions).trace_decision
    traced_decisions = (
        trace(decision) if is_about_footage(decision) else _transform_places(decision, renaming.rename_face_spans)
        for decision in decisions
    )
    return [
        decision
        for decision in map(ReviewDecision.without_overwritten, traced_decisions)
        if decision.places or decision.undoes
    ]


def _has_source(place: FaceSpan, renaming: SourceRenaming) -> bool:
    """Return whether the new dataset has the source of ``place``, and no other video has taken that name."""
    return (source := (place.dataset, place.source)) in renaming.sources and not renaming.is_other_video(source)


def _drop_overwritten_anchors(decisions: list[ReviewDecision], renaming: SourceRenaming) -> list[ReviewDecision]:
    """Remove the places in videos that were overwritten since the earlier build from the decisions about people.

    Such a place may show somebody else now. A decision that loses a whole set of places is dropped.
    """

    def keep_valid(places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        return tuple(place for place in places if not renaming.is_other_video((place.dataset, place.source)))

    return _keep_with_places(
        (decision, _transform_places(decision, keep_valid) if decision.of == "person" else decision)
        for decision in decisions
    )


def _drop_replaced_places(earlier: Path, decisions: list[ReviewDecision]) -> list[ReviewDecision]:
    """Remove the references to samples and face tracks that were replaced when the earlier dataset curated their
    sources again.

    Their places may show other footage now, and another person. Captions of such samples are dropped. A decision about
    a person gets new anchors among that person's current face tracks, if the person is unambiguous and the decision is
    not a split. Otherwise, it loses the replaced face tracks.
    """
    if not (replaced := read_replaced(earlier)):
        return decisions

    # ``people`` has one row per face track, with its person. A replaced sample is *outdated* unless it was merely
    # retrimmed from the same footage.
    people = read_people(earlier)
    outdated_sample_ids = set(select_outdated(replaced.read_samples())["clip_id"].to_pylist())
    face_tracks = FaceSpanIndex(people)
    is_replaced = replaced.is_replaced(people)
    current_face_tracks = replaced.drop_replaced(people)

    def keep_current(places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        # Drop a place only if it matches some face tracks, and all of them are replaced.
        return tuple(place for place in places if set(is_replaced[face_tracks.match_face_tracks(place)]) != {True})

    def reanchor(places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        if (
            keep_current(places) == places
            or len(person_ids := find_people_at_anchors(face_tracks, people["person"], places)) != 1
        ):
            return keep_current(places)
        return choose_anchor_spans(current_face_tracks.filter(pc.equal(current_face_tracks["person"], person_ids[0])))

    # A place with ``file`` is already marked as lying in an overwritten video, so it does not cause a caption to be
    # dropped here.
    return _keep_with_places(
        (
            decision,
            _transform_places(decision, keep_current if decision.action == "split" else reanchor)
            if decision.of == "person"
            else decision,
        )
        for decision in decisions
        if decision.action != "caption"
        or outdated_sample_ids.isdisjoint(place.sample for place in decision.places if not place.file)
    )


def _add_times(earlier: Path, decisions: list[ReviewDecision]) -> list[ReviewDecision]:
    """Give a time span to each place that only has a sample id, if the earlier dataset can provide it.

    Such places come from a dataset without recorded time spans, and the id means nothing in another build.
    """
    if not (untimed_ids := {place.sample for decision in decisions for place in decision.places if place.t0_s is None}):
        return decisions
    rows = (row for batch in iter_stretch_batches(earlier) for row in batch.to_pylist() if row["sample"] in untimed_ids)
    spans_by_sample = {row["sample"]: get_face_span(row, row["sample"]) for row in rows}

    def with_times(places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        return tuple(spans_by_sample.get(place.sample, place) if place.t0_s is None else place for place in places)

    return [_transform_places(decision, with_times) for decision in decisions]


def _add_anchors(earlier: Path, decisions: list[ReviewDecision], renaming: SourceRenaming) -> list[ReviewDecision]:
    """Add anchors to the decisions about people whose anchors are all in sources that the new dataset lacks.

    A build of other footage may show a person, but have none of the few face tracks that identify them.
    """

    def is_present(places: tuple[FaceSpan, ...]) -> bool:
        return not places or any(_has_source(place, renaming) for place in places)

    if all(
        is_present(decision.places) and is_present(decision.others) for decision in decisions if decision.of == "person"
    ):
        return decisions
    people = read_people(earlier)
    find_people = partial(find_people_at_anchors, FaceSpanIndex(people), people["person"])

    def extend_anchors(places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        if is_present(places) or len(person_ids := find_people(places)) != 1:
            return places
        face_tracks = people.filter(pc.equal(people["person"], person_ids[0]))
        is_face_track_present = [
            is_present(renaming.rename_face_spans((get_face_span(face_track),)))
            for face_track in face_tracks.to_pylist()
        ]
        return places + renaming.rename_face_spans(choose_anchor_spans(face_tracks.filter(is_face_track_present)))

    # A split is skipped, because its places are exactly the face tracks that are split off.
    return [
        _transform_places(decision, extend_anchors)
        if decision.of == "person" and decision.action != "split"
        else decision
        for decision in decisions
    ]


def _drop_taken_down_places(dataset: Path, decisions: list[ReviewDecision]) -> list[ReviewDecision]:
    """Keep only the places that overlap a sample or a face track of ``dataset``.

    A decision that loses a whole set of places is dropped. This is used after a takedown. Receipts have no places, so
    whatever the dataset does not show may have been taken down.
    """
    span_indexes = FaceSpanIndex(read_sample_spans(dataset)), FaceSpanIndex(read_people(dataset, PEOPLE_SPAN_COLUMNS))

    def still_shown(places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        return tuple(place for place in places if any(len(index.find_overlapping(place)) for index in span_indexes))

    return _keep_with_places((decision, _transform_places(decision, still_shown)) for decision in decisions)


def _keep_with_places(pairs: Iterable[tuple[ReviewDecision, ReviewDecision]]) -> list[ReviewDecision]:
    """Return the changed decision of each ``(original, changed)`` pair, unless it has lost a whole set of places."""
    return [
        changed
        for original, changed in pairs
        if (bool(changed.places), bool(changed.others)) == (bool(original.places), bool(original.others))
    ]
