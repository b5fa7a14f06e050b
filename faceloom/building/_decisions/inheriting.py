"""Takes over the decisions of an earlier build, which is only read."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path

import pyarrow.compute as pc

from faceloom.curation._time.reading import stretch_batches
from faceloom.managing._copies.renaming import Renaming
from faceloom.shards._decisions.decisions import Decision, Place
from faceloom.shards._decisions.places import Places, anchors, place_of, read_samples
from faceloom.shards._decisions.replaced import read_replaced, select_outdated
from faceloom.shards._decisions.verdicts import OF_PEOPLE, people_at
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.receipts import kept_out, read_receipts

_Change = Callable[[tuple[Place, ...]], tuple[Place, ...]]


def to_inherit(earlier: Path, theirs: Sequence[Decision], dataset: Path, own: Sequence[Decision]) -> list[Decision]:
    """Those of ``theirs`` that ``dataset`` lacks, with places that can be found there."""
    known = {each.id for each in own}
    removed = {name for receipt in read_receipts(dataset) for name in receipt.removed_decisions}
    if not (new := [each for each in theirs if each.id not in known and each.id not in removed]):
        return []
    new = _without_replaced(earlier, new)
    renaming = Renaming(earlier, dataset)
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


def merged(own: Sequence[Decision], theirs: Sequence[Decision], new: Sequence[Decision]) -> Iterator[Decision]:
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


def _changed(decision: Decision, change: _Change) -> Decision:
    return decision.model_copy(update={"places": change(decision.places), "others": change(decision.others)})


def _trace(decisions: list[Decision], renaming: Renaming) -> list[Decision]:
    from faceloom.managing._copies.tracing import Tracing, is_about_footage  # imports SciPy

    follow = Tracing(renaming, decisions).trace_decision
    traced = (
        follow(each) if is_about_footage(each) else _changed(each, renaming.rename_face_spans) for each in decisions
    )
    return [each for each in map(Decision.without_overwritten, traced) if each.places or each.undoes]


def _is_shown(place: Place, renaming: Renaming) -> bool:
    return (source := (place.dataset, place.source)) in renaming.sources and not renaming.is_other_video(source)


def _without_strangers(decisions: list[Decision], renaming: Renaming) -> list[Decision]:
    """No lane of a video that was overwritten since the earlier build stands for a person."""

    def staying(places: tuple[Place, ...]) -> tuple[Place, ...]:
        return tuple(place for place in places if not renaming.is_other_video((place.dataset, place.source)))

    return _with_places_left((each, _changed(each, staying) if each.of == "person" else each) for each in decisions)


def _without_replaced(earlier: Path, decisions: list[Decision]) -> list[Decision]:
    """The place of a replaced sample or lane may show other pictures now, and somebody else."""
    if not (replaced := read_replaced(earlier)):
        return decisions
    people = read_people(earlier)
    samples = set(select_outdated(replaced.read_samples())["clip_id"].to_pylist())
    lanes = Places(people)
    is_old = replaced.is_replaced(people)
    current = replaced.drop_replaced(people)

    def staying(places: tuple[Place, ...]) -> tuple[Place, ...]:
        return tuple(place for place in places if set(is_old[lanes.match_lanes(place)]) != {True})

    def anchored(places: tuple[Place, ...]) -> tuple[Place, ...]:
        if staying(places) == places or len(ids := people_at(lanes, people["person"], places)) != 1:
            return staying(places)
        return anchors(current.filter(pc.equal(current["person"], ids[0])))

    return _with_places_left(
        (each, _changed(each, staying if each.action == "split" else anchored) if each.of == "person" else each)
        for each in decisions
        if each.action != "caption" or samples.isdisjoint(place.sample for place in each.places if not place.file)
    )


def _with_times(earlier: Path, decisions: list[Decision]) -> list[Decision]:
    """A dataset without stretches names a sample by its id, which means nothing in another cut."""
    if not (untimed := {place.sample for each in decisions for place in each.places if place.t0_s is None}):
        return decisions
    rows = (row for batch in stretch_batches(earlier) for row in batch.to_pylist() if row["sample"] in untimed)
    timed = {row["sample"]: place_of(row, row["sample"]) for row in rows}

    def with_times(places: tuple[Place, ...]) -> tuple[Place, ...]:
        return tuple(timed.get(place.sample, place) if place.t0_s is None else place for place in places)

    return [_changed(each, with_times) for each in decisions]


def _with_other_anchors(earlier: Path, decisions: list[Decision], renaming: Renaming) -> list[Decision]:
    """A build of other footage may show a person, but have none of the few lanes that stand for them."""

    def is_here(places: tuple[Place, ...]) -> bool:
        return not places or any(_is_shown(place, renaming) for place in places)

    if all(is_here(each.places) and is_here(each.others) for each in decisions if each.of == "person"):
        return decisions
    people = read_people(earlier)
    whose = partial(people_at, Places(people), people["person"])

    def anchored(places: tuple[Place, ...]) -> tuple[Place, ...]:
        if is_here(places) or len(ids := whose(places)) != 1:
            return places
        lanes = people.filter(pc.equal(people["person"], ids[0]))
        here = [is_here(renaming.rename_face_spans((place_of(lane),))) for lane in lanes.to_pylist()]
        return places + renaming.rename_face_spans(anchors(lanes.filter(here)))

    # The places of a split are the very lanes that leave.
    return [_changed(each, anchored) if each.of == "person" and each.action != "split" else each for each in decisions]


def _without_taken_down(dataset: Path, decisions: list[Decision]) -> list[Decision]:
    """Receipts have no places. So after a takedown, only decisions about what ``dataset`` still shows come in."""
    shown = Places(read_samples(dataset)), Places(read_people(dataset, OF_PEOPLE))

    def still_shown(places: tuple[Place, ...]) -> tuple[Place, ...]:
        return tuple(place for place in places if any(len(each.find_overlapping(place)) for each in shown))

    return _with_places_left((each, _changed(each, still_shown)) for each in decisions)


def _with_places_left(pairs: Iterable[tuple[Decision, Decision]]) -> list[Decision]:
    return [now for was, now in pairs if (bool(now.places), bool(now.others)) == (bool(was.places), bool(was.others))]
