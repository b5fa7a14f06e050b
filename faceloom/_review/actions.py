"""Turns what a reviewer does on the page into a decision, and a decision into words."""

from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Any

import pyarrow.compute as pc
from pydantic import BaseModel, ConfigDict, Field, ValidationError

from faceloom._review.cutting import CutRequest, CutTarget, mark_stretch
from faceloom._review.state import ReviewState
from faceloom.curation._time.words import format_video_time
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.managing._people.names import validate_person_name
from faceloom.shards._decisions.decisions import (
    MAX_TEXT_CHARACTERS,
    TAKEDOWN_DOUBT_RULE,
    FaceSpan,
    ReviewAction,
    ReviewDecision,
    Scope,
)
from faceloom.shards._decisions.places import choose_anchor_spans, get_face_span
from faceloom.shards._decisions.stills import get_still_span

MAX_BATCH_DECISIONS = 10_000
"""Decisions of one wish. Every reader of the dataset applies each of them."""
_MOST_OTHERS = 2_000


class Conflict(UserError):
    """Somebody else has changed what the reviewer was editing. ``now`` is what it has become."""

    def __init__(self, now: str) -> None:
        super().__init__(f"the caption was changed elsewhere, to “{now}”; save again to replace it with yours")
        self.now = now


class DecisionRequest(BaseModel):
    """What the page sends. The page chooses the ``id``, so a wish that is sent twice counts once.

    ``target`` is the id of a clip (also for its shot), a person or a stretch, or of the decision to undo; without one, the
    newest is undone. A person may be given by a ``lane`` instead, which stays right if the page has not yet heard of a
    split. ``other`` is the person to merge with, and ``lanes`` are the faces to split off. ``was`` is the caption
    that the reviewer began with. To keep ``only`` a person drops all others.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    id: Annotated[str, Field(pattern="^[0-9a-f]{16}$")]
    edition: str
    action: ReviewAction
    of: Scope | None = None
    target: str = ""
    text: str = ""
    was: str | None = None
    lane: str = ""
    only: bool = False
    other: str = ""
    lanes: tuple[str, ...] = ()
    cut: CutRequest | None = None


def apply_decision_request(state: ReviewState, wish: DecisionRequest) -> str:
    """Save and apply what is wished, and say what that was. Raises :class:`UserError`, and ``OSError`` if saving fails."""
    return save_decisions(state, wish.id, lambda: _make(state, wish))


def save_decisions(state: ReviewState, name: str, make: Callable[[], Iterable[ReviewDecision]]) -> str:
    """Save the decisions of the wish ``name``, unless it is known, and say what they were.

    Their ids are ``name``, ``name+1`` and so on, by which one undo finds them all.
    """
    if not (batch := _find_batch(state, name)):
        batch = [each.model_copy(update={"id": f"{name}+{at}" if at else name}) for at, each in enumerate(make())]
        if not batch:
            raise UserError("there is no clip or still to change")
        state.add(*batch)
    return _tell(state, batch)


def _find_batch(state: ReviewState, member: str) -> list[ReviewDecision]:
    name = member.partition("+")[0]
    return [each for each in state.decisions if each.id.partition("+")[0] == name]


def _make(state: ReviewState, wish: DecisionRequest) -> Iterator[ReviewDecision]:
    if wish.action == "undo":
        yield from (ReviewDecision(action="undo", undoes=each.id) for each in _to_undo(state, wish.target))
        return
    if wish.only and (wish.action, wish.of) == ("keep", "person"):
        # The keep comes last, so that it holds if one of the others is merged with this person later.
        yield from _drop_others(state, _find_person(state, wish))
    if wish.of == "stretch" and wish.edition != state.edition:
        raise UserError("the dataset has changed; reload the page")
    if len(wish.text) > MAX_TEXT_CHARACTERS:
        raise UserError(f"the text has {len(wish.text):,} characters; shorten it to {MAX_TEXT_CHARACTERS:,}")
    try:
        if wish.action == "cut" and wish.of in ("clip", "stretch"):
            yield from CutTarget.find(state, str(wish.of), wish.target).make_decisions(wish.cut)
        elif wish.action in ("keep", "drop") and wish.of == "stretch":
            yield from mark_stretch(state, wish.target, wish.action == "keep")
        else:
            yield ReviewDecision(action=wish.action, of=wish.of, **_details(state, wish))
    except ValidationError as error:
        raise UserError(error.errors()[0]["msg"]) from None


def _details(state: ReviewState, wish: DecisionRequest) -> dict[str, Any]:
    if wish.of == "still":
        return _of_still(state, wish)
    if wish.of == "person":
        return _of_person(state, wish)
    row = state.clips.find_row(wish.target)
    if wish.of == "shot":
        return {"places": _shot(state, row, wish)}
    if (
        wish.action == "caption"
        and wish.was is not None
        and state.get_caption(row) not in (wish.was, wish.text.strip())
    ):
        raise Conflict(state.get_caption(row))
    (sample,) = state.clips.samples.slice(row, 1).to_pylist()
    return {"places": [get_face_span(sample, wish.target)], "text": wish.text.strip() or None}


def _shot(state: ReviewState, row: int, wish: DecisionRequest) -> list[FaceSpan]:
    """To restore a shot, it is taken as it was dropped; the clip at hand may know of another span."""
    if wish.target in state.clips.replaced.restored:
        raise UserError("the video of this clip was overwritten; keep or drop its clips one by one")
    dropped = [place for each in state.verdicts.drops.get(row, ()) if each.of == "shot" for place in each.places]
    return dropped if dropped and wish.action == "keep" else state.people.find_shot_spans(row)


def _of_still(state: ReviewState, wish: DecisionRequest) -> dict[str, Any]:
    still = state.stills.find(wish.target)
    if still["status"] == "rejected":
        if wish.action != "keep":
            raise UserError("this photo gave no still")
        still = state.stills.find_face(still)
    now = still["caption"] or ""
    if wish.action == "caption" and wish.was is not None and now not in (wish.was, wish.text.strip()):
        raise Conflict(now)
    return {"places": [get_still_span(still)], "text": wish.text.strip() or None}


def _find_person(state: ReviewState, wish: DecisionRequest) -> int:
    people = state.people
    return int(people.of_lane[people.find_lane_row(wish.lane)]) if wish.lane else people.find_row(wish.target)


def _drop_others(state: ReviewState, person: int) -> Iterator[ReviewDecision]:
    people = state.people
    others = [row for row in range(len(people.ids)) if row != person]
    if not others:
        raise UserError("the dataset shows nobody else")
    if len(others) > _MOST_OTHERS:
        raise UserError(f"there are over {_MOST_OTHERS:,} others; give build --person {people.ids[person]} instead")
    for row in others:
        yield ReviewDecision(
            action="drop", of="person", places=choose_anchor_spans(people.lanes.take(people.find_person_lanes(row)))
        )


def _of_person(state: ReviewState, wish: DecisionRequest) -> dict[str, Any]:
    people = state.people
    row = _find_person(state, wish)
    lanes = people.lanes.take(people.find_person_lanes(row))
    if wish.action == "name":
        return {"places": choose_anchor_spans(lanes), "text": validate_person_name(wish.text) or None}
    if wish.action == "merge":
        other = people.find_row(wish.other)
        if other == row:
            raise UserError("choose another person to merge with")
        # The first keeps its name and id.
        first, second = sorted((row, other), key=lambda at: (not people.names[at].is_valid, -people.seen_s[at]))
        places, others = (
            choose_anchor_spans(people.lanes.take(people.find_person_lanes(at))) for at in (first, second)
        )
        return {"places": places, "others": others}
    if wish.action == "split":
        leaves = pc.field("lane_id").isin(wish.lanes or [""])
        leaving = lanes.filter(leaves)
        staying = lanes.filter(~leaves)
        if not len(leaving) or len(leaving) != len(set(wish.lanes)):
            raise UserError("choose faces of this person to split off")
        if not len(staying):
            raise UserError("this person has no other face, so there is nothing to split")
        return {"places": [get_face_span(lane) for lane in leaving.to_pylist()], "others": choose_anchor_spans(staying)}
    return {"places": choose_anchor_spans(lanes)}


def _to_undo(state: ReviewState, target: str) -> list[ReviewDecision]:
    # Nobody must bring a doubtful track back by taking back what they think is their own last step.
    newest = next((each.id for each in reversed(state.in_force) if each.rule != TAKEDOWN_DOUBT_RULE), "")
    if not (batch := _find_batch(state, target or newest)):
        raise UserError("there is nothing to undo")
    return batch


def _tell(state: ReviewState, batch: list[ReviewDecision]) -> str:
    first = batch[0]
    if first.undoes:
        words = _tell(state, undone) if (undone := _find_batch(state, first.undoes)) else "a decision"
        return words.removeprefix("undone: ") if words.startswith("undone: ") else f"undone: {words}"
    if len(batch) == 1 or first.action == "cut" or first.of == "stretch":
        return _in_words(first)
    if first.of == "person":
        return f"kept only one person, and dropped {pluralize(len(batch) - 1, 'other')}"
    verb = {"drop": "dropped", "keep": "kept"}.get(first.action, "changed the captions of")
    return f"{verb} {pluralize(len(batch), str(first.of))}"


def _in_words(decision: ReviewDecision) -> str:
    place = decision.places[0]
    where = f"{place.source} at {format_video_time(place.t0_s)}" if place.t0_s is not None else place.source
    if decision.action == "cut":
        return f"cut a clip from {place.source}, {' to '.join(map(format_video_time, place.span_s))}"
    if decision.of == "stretch":
        but = f"; it gives no clip, because {decision.text}" if decision.text else ""
        return f"marked {where} as {'rightly' if decision.action == 'drop' else 'wrongly'} rejected{but}"
    verbs = {
        "drop": "dropped",
        "keep": "kept" if decision.of in ("clip", "still") else "restored",
        "caption": "changed the caption of",
        "name": "named",
        "merge": "merged another person with",
        "split": "split off",
    }
    return f"{verbs[decision.action]} the {decision.of} in {where}"
