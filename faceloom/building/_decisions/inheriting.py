"""Takes over the decisions of an earlier build, which is only read."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation._time.reading import iter_stretch_batches
from faceloom.managing._copies.renaming import SourceRenaming
from faceloom.shards._decisions.decisions import FaceSpan, ReviewDecision
from faceloom.shards._decisions.places import FaceSpanIndex, choose_anchor_spans, get_face_span, read_sample_spans
from faceloom.shards._decisions.replaced import read_replaced, select_outdated
from faceloom.shards._decisions.verdicts import PEOPLE_SPAN_COLUMNS, find_people_at_anchors
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.receipts import kept_out, read_receipts

_Change = Callable[[tuple[FaceSpan, ...]], tuple[FaceSpan, ...]]


def find_decisions_to_inherit(
    earlier: Path, theirs: Sequence[ReviewDecision], dataset: Path, own: Sequence[ReviewDecision]
) -> list[ReviewDecision]:
    """Those of ``theirs`` that ``dataset`` lacks, with places that can be found there."""
    known = {each.id for each in own}
    removed = {name for receipt in read_receipts(dataset) for name in receipt.removed_decisions}
    if not (new := [each for each in theirs if each.id not in known and each.id not in removed]):
        return []
    new = _without_replaced(earlier, new)
    renaming = SourceRenaming(earlier, dataset)
    new = _without_strangers(
        _with_other_anchors(earlier, _trace(_with_times(earlier, new), renaming), renaming), renaming
    )
    if kept_out(dataset).keys - kept_out(earlier).keys:
        new = _without_taken_down(dataset, new)
    found = []
    for each in new:
        if each.action != "undo" or each.undoes in known:
            known.add(each.id)
            found.append(each)
    return found


def merge_decisions(
    own: Sequence[ReviewDecision], theirs: Sequence[ReviewDecision], new: Sequence[ReviewDecision]
) -> Iterator[ReviewDecision]:
    """``own`` and ``new`` by their time. Whatever the clocks said, both keep their order: ``new`` that of ``theirs``."""
    positions = {each.id: n for n, each in enumerate(own)}
    by_id = {each.id: each for each in new}
    at = 0
    for each in theirs:
        start = at
        at = max(at, positions.get(each.id, -1) + 1)
        while each.id in by_id and at < len(own) and own[at].time <= each.time:
            at += 1
        yield from own[start:at]
        if each.id in by_id:
            yield by_id[each.id]
    yield from own[at:]


def _changed(decision: ReviewDecision, change: _Change) -> ReviewDecision:
    return decision.model_copy(update={"places": change(decision.places), "others": change(decision.others)})


def _trace(decisions: list[ReviewDecision], renaming: SourceRenaming) -> list[ReviewDecision]:
    from faceloom.managing._copies.tracing import DecisionTracer, is_about_footage  # imports SciPy

    follow = DecisionTracer(renaming, decisions).trace_decision
    traced = (
        follow(each) if is_about_footage(each) else _changed(each, renaming.rename_face_spans) for each in decisions
    )
    return [each for each in map(ReviewDecision.without_overwritten, traced) if each.places or each.undoes]


def _is_shown(place: FaceSpan, renaming: SourceRenaming) -> bool:
    return (source := (place.dataset, place.source)) in renaming.sources and not renaming.is_other_video(source)


def _without_strangers(decisions: list[ReviewDecision], renaming: SourceRenaming) -> list[ReviewDecision]:
    """No lane of a video that was overwritten since the earlier build stands for a person."""

    def staying(places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        return tuple(place for place in places if not renaming.is_other_video((place.dataset, place.source)))

    return _with_places_left((each, _changed(each, staying) if each.of == "person" else each) for each in decisions)


def _without_replaced(earlier: Path, decisions: list[ReviewDecision]) -> list[ReviewDecision]:
    """The place of a replaced sample or lane may show other pictures now, and somebody else."""
    if not (replaced := read_replaced(earlier)):
        return decisions
    people = read_people(earlier)
    samples = set(select_outdated(replaced.read_samples())["clip_id"].to_pylist())
    lanes = FaceSpanIndex(people)
    is_old = replaced.is_replaced(people)
    current = replaced.drop_replaced(people)

    def staying(places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        return tuple(place for place in places if set(is_old[lanes.match_lanes(place)]) != {True})

    def anchored(places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        if staying(places) == places or len(ids := find_people_at_anchors(lanes, people["person"], places)) != 1:
            return staying(places)
        return choose_anchor_spans(current.filter(pc.equal(current["person"], ids[0])))

    return _with_places_left(
        (each, _changed(each, staying if each.action == "split" else anchored) if each.of == "person" else each)
        for each in decisions
        if each.action != "caption" or samples.isdisjoint(place.sample for place in each.places if not place.file)
    )


def _with_times(earlier: Path, decisions: list[ReviewDecision]) -> list[ReviewDecision]:
    """A dataset without stretches names a sample by its id, which means nothing in another cut."""
    if not (untimed := {place.sample for each in decisions for place in each.places if place.t0_s is None}):
        return decisions
    rows = (row for batch in iter_stretch_batches(earlier) for row in batch.to_pylist() if row["sample"] in untimed)
    timed = {row["sample"]: get_face_span(row, row["sample"]) for row in rows}

    def with_times(places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        return tuple(timed.get(place.sample, place) if place.t0_s is None else place for place in places)

    return [_changed(each, with_times) for each in decisions]


def _with_other_anchors(
    earlier: Path, decisions: list[ReviewDecision], renaming: SourceRenaming
) -> list[ReviewDecision]:
    """A build of other footage may show a person, but have none of the few lanes that stand for them."""

    def is_here(places: tuple[FaceSpan, ...]) -> bool:
        return not places or any(_is_shown(place, renaming) for place in places)

    if all(is_here(each.places) and is_here(each.others) for each in decisions if each.of == "person"):
        return decisions
    people = read_people(earlier)
    whose = partial(find_people_at_anchors, FaceSpanIndex(people), people["person"])

    def anchored(places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        if is_here(places) or len(ids := whose(places)) != 1:
            return places
        lanes = people.filter(pc.equal(people["person"], ids[0]))
        here = [is_here(renaming.rename_face_spans((get_face_span(lane),))) for lane in lanes.to_pylist()]
        return places + renaming.rename_face_spans(choose_anchor_spans(lanes.filter(here)))

    # The places of a split are the very lanes that leave.
    return [_changed(each, anchored) if each.of == "person" and each.action != "split" else each for each in decisions]


def _without_taken_down(dataset: Path, decisions: list[ReviewDecision]) -> list[ReviewDecision]:
    """Receipts have no places. So after a takedown, only decisions about what ``dataset`` still shows come in."""
    shown = FaceSpanIndex(read_sample_spans(dataset)), FaceSpanIndex(read_people(dataset, PEOPLE_SPAN_COLUMNS))

    def still_shown(places: tuple[FaceSpan, ...]) -> tuple[FaceSpan, ...]:
        return tuple(place for place in places if any(len(each.find_overlapping(place)) for each in shown))

    return _with_places_left((each, _changed(each, still_shown)) for each in decisions)


def _with_places_left(pairs: Iterable[tuple[ReviewDecision, ReviewDecision]]) -> list[ReviewDecision]:
    return [now for was, now in pairs if (bool(now.places), bool(now.others)) == (bool(was.places), bool(was.others))]
