"""Turn a reviewer's action on the page into saved decisions, and describe these in a message for the reviewer.

A *decision* is one line of the dataset's ``decisions.jsonl``, such as a drop or a new caption. It identifies its
subject by *places*: time spans of a face in a source video. The subject is a clip (the video of one sample), a shot, a
person, a *still* (a single training image), or a *stretch* (here, a time span of footage that gave no sample). A *lane*
is one face tracked through one shot, and a person is a group of lanes.

One request can make several decisions. They form a *batch*, which is saved and undone as a whole.

A decision's ``action`` says what is done, and ``of`` names the kind of subject. To *keep* a clip or still approves it,
and to keep a shot or person takes back its drop. To keep or drop a stretch says that it was wrongly or rightly
rejected. A person is identified by *anchor spans*, which are the places of a few of their lanes. A merge has the second
person's places in ``others``, and a split has there the places of the lanes that stay.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Any

import pyarrow.compute as pc
from pydantic import BaseModel, ConfigDict, Field, ValidationError

from faceloom.curation.accounting.words import format_video_time
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.people.names import validate_person_name
from faceloom.review.cutting import CutRequest, CutTarget, mark_stretch
from faceloom.review.state import ReviewState
from faceloom.shards.decisions.decisions import (
    MAX_TEXT_CHARACTERS,
    TAKEDOWN_DOUBT_RULE,
    FaceSpan,
    ReviewAction,
    ReviewDecision,
    Scope,
)
from faceloom.shards.decisions.places import choose_anchor_spans, get_face_span
from faceloom.shards.decisions.stills import get_still_span

MAX_BATCH_DECISIONS = 10_000
"""The maximum number of clips or stills that one request may change. Every reader of the dataset applies each decision."""
_MAX_OTHER_PEOPLE = 2_000
"""The maximum number of people that a request to keep only one person may drop."""


class Conflict(UserError):
    """Somebody else has changed the caption that the reviewer was editing.

    Attributes:
        now: The current caption.
    """

    def __init__(self, now: str) -> None:
        super().__init__(f"the caption was changed elsewhere to “{now}”; save again to replace it with yours")
        self.now = now


class DecisionRequest(BaseModel):
    """One action of the reviewer, as the page sends it.

    Attributes:
        id: The id of the request. The page chooses it, so a request that is sent twice counts once.
        edition: The ``ReviewState.edition`` that the page showed, which changes when rows may have got other numbers.
            It is checked for stretches, whose ids are row numbers.
        of: The kind of thing that the action applies to. None for an undo.
        target: The id of a clip (also for an action on its shot), a still, a person or a stretch. For an undo, it is
            the id of the decision, or empty to undo the newest one.
        text: The new caption or name.
        was: The caption that the reviewer started editing, which serves to detect a :class:`Conflict`.
        lane: The id of a lane that identifies the person, instead of ``target``. It stays correct even if the page does
            not yet know that the person was split.
        only: When keeping a person, also drop everybody else.
        other: The id of the person to merge with.
        lanes: The ids of the lanes to split off from the person.
        cut: The time span and crop that the reviewer chose for a new clip.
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


def apply_decision_request(state: ReviewState, request: DecisionRequest) -> str:
    """Save and apply the decisions for a request, and return a message that says what was done.

    Raises:
        UserError: If the request cannot be carried out.
        OSError: If saving fails.
    """
    return save_decisions(state, request.id, lambda: _make_decisions(state, request))


def save_decisions(state: ReviewState, request_id: str, make_decisions: Callable[[], Iterable[ReviewDecision]]) -> str:
    """Save and apply a batch of decisions unless it was saved before, and return a message that describes it.

    The decisions get the ids ``ID``, ``ID+1`` and so on, by which a single undo finds them all.

    Args:
        request_id: The id of the page's request, which becomes ``ID``.
        make_decisions: Creates the decisions. It is not called for a repeated request.
    """
    if not (batch := _find_batch(state, request_id)):
        batch = [
            decision.model_copy(update={"id": f"{request_id}+{index}" if index else request_id})
            for index, decision in enumerate(make_decisions())
        ]
        if not batch:
            raise UserError("there is no sample or still to change")
        state.add(*batch)
    return _describe_batch(state, batch)


def _find_batch(state: ReviewState, decision_id: str) -> list[ReviewDecision]:
    """Return the saved decisions, undone or not, that come from the same request as the one with ``decision_id``."""
    request_id = decision_id.partition("+")[0]
    return [decision for decision in state.decisions if decision.id.partition("+")[0] == request_id]


def _make_decisions(state: ReviewState, request: DecisionRequest) -> Iterator[ReviewDecision]:
    """Yield the decisions that carry out a request. Raise :class:`UserError` if it is invalid or out of date."""
    if request.action == "undo":
        yield from (
            ReviewDecision(action="undo", undoes=decision.id) for decision in _find_batch_to_undo(state, request.target)
        )
        return

    if request.only and (request.action, request.of) == ("keep", "person"):
        # The keep comes last, so that it holds if one of the others is merged with this person later.
        yield from _drop_others(state, _find_person(state, request))

    if request.of == "stretch" and request.edition != state.edition:
        raise UserError("the dataset has changed; reload the page")
    if len(request.text) > MAX_TEXT_CHARACTERS:
        raise UserError(f"the text has {len(request.text):,} characters; shorten it to {MAX_TEXT_CHARACTERS:,}")

    try:
        if request.action == "cut" and request.of in ("clip", "stretch"):
            yield from CutTarget.find(state, str(request.of), request.target).make_decisions(request.cut)
        elif request.action in ("keep", "drop") and request.of == "stretch":
            yield from mark_stretch(state, request.target, request.action == "keep")
        else:
            yield ReviewDecision(action=request.action, of=request.of, **_make_decision_fields(state, request))
    except ValidationError as error:
        raise UserError(error.errors()[0]["msg"]) from None


def _make_decision_fields(state: ReviewState, request: DecisionRequest) -> dict[str, Any]:
    """Return the fields of a request's decision other than ``action`` and ``of``: its ``places``, and any ``text`` or
    ``others``.

    Raises:
        Conflict: If the request edits a caption that has been changed elsewhere.
    """
    if request.of == "still":
        return _make_still_fields(state, request)
    if request.of == "person":
        return _make_person_fields(state, request)
    row = state.clips.find_row(request.target)
    if request.of == "shot":
        return {"places": _find_shot_places(state, row, request)}

    # A caption conflicts only if it is now neither the one that the reviewer started from nor the one being saved.
    if (
        request.action == "caption"
        and request.was is not None
        and state.get_caption(row) not in (request.was, request.text.strip())
    ):
        raise Conflict(state.get_caption(row))
    (sample,) = state.clips.samples.slice(row, 1).to_pylist()
    return {"places": [get_face_span(sample, request.target)], "text": request.text.strip() or None}


def _find_shot_places(state: ReviewState, row: int, request: DecisionRequest) -> list[FaceSpan]:
    """Return the places for a decision to drop or restore the shot that contains the sample at ``row``.

    A shot is restored with the places by which it was dropped, because this sample may give another span for the shot.
    """
    # Here, ``restored`` has the samples of a video that was overwritten, which count again after having been replaced.
    # They share only the source's name with the other samples, so a time span would not identify their footage.
    if request.target in state.clips.replaced.restored:
        raise UserError(
            "the video of this sample was overwritten, so its shot is unknown; keep or drop its samples one by one"
        )

    # ``verdicts.drops`` maps the row of each dropped sample to the decisions that drop it.
    dropped_places = [place for drop in state.verdicts.drops.get(row, ()) if drop.of == "shot" for place in drop.places]
    return dropped_places if dropped_places and request.action == "keep" else state.people.find_shot_spans(row)


def _make_still_fields(state: ReviewState, request: DecisionRequest) -> dict[str, Any]:
    """Return the ``places`` and ``text`` of a decision about a still, or of one that keeps a rejected photo.

    Raises:
        Conflict: If the request edits a caption that has been changed elsewhere.
        UserError: If the still is unknown, or if it was rejected and the request does not or cannot keep it.
    """
    still = state.stills.find(request.target)

    # A rejected photo has no still of its own, so the decision names the candidate still of its tallest eligible face.
    if still["status"] == "rejected":
        if request.action != "keep":
            raise UserError("no still was made from this photo")
        still = state.stills.find_face(still)
    current_caption = still["caption"] or ""
    if (
        request.action == "caption"
        and request.was is not None
        and current_caption not in (request.was, request.text.strip())
    ):
        raise Conflict(current_caption)
    return {"places": [get_still_span(still)], "text": request.text.strip() or None}


def _find_person(state: ReviewState, request: DecisionRequest) -> int:
    """Return the row of the person whom a request names, by its ``lane`` if it has one, and otherwise by its ``target``."""
    people = state.people
    return int(people.of_lane[people.find_lane_row(request.lane)]) if request.lane else people.find_row(request.target)


def _drop_others(state: ReviewState, kept_person_row: int) -> Iterator[ReviewDecision]:
    """Yield a drop decision for every person except one. Raise :class:`UserError` if there are no others, or too many."""
    people = state.people
    other_rows = [row for row in range(len(people.ids)) if row != kept_person_row]
    if not other_rows:
        raise UserError("there is nobody else in the dataset")
    if len(other_rows) > _MAX_OTHER_PEOPLE:
        raise UserError(
            f"there are more than {_MAX_OTHER_PEOPLE:,} other people to drop; run faceloom build with --person "
            f"{people.ids[kept_person_row]} instead"
        )
    for row in other_rows:
        yield ReviewDecision(
            action="drop", of="person", places=choose_anchor_spans(people.lanes.take(people.find_person_lanes(row)))
        )


def _make_person_fields(state: ReviewState, request: DecisionRequest) -> dict[str, Any]:
    """Return the ``places``, and any ``text`` or ``others``, of a decision to name, merge, split, keep or drop a person."""
    people = state.people
    row = _find_person(state, request)
    lanes = people.lanes.take(people.find_person_lanes(row))
    if request.action == "name":
        return {"places": choose_anchor_spans(lanes), "text": validate_person_name(request.text) or None}

    if request.action == "merge":
        other_row = people.find_row(request.other)
        if other_row == row:
            raise UserError("select another person to merge with")
        # The merged person gets the name and id of the first. So prefer a person with a name, and then the one who is
        # seen for longer.
        first, second = sorted(
            (row, other_row), key=lambda person_row: (not people.names[person_row].is_valid, -people.seen_s[person_row])
        )
        places, others = (
            choose_anchor_spans(people.lanes.take(people.find_person_lanes(person_row)))
            for person_row in (first, second)
        )
        return {"places": places, "others": others}

    if request.action == "split":
        # Without any lanes, match an empty id, because Arrow cannot infer the type of an empty list.
        is_leaving = pc.field("lane_id").isin(request.lanes or [""])
        leaving_lanes = lanes.filter(is_leaving)
        staying_lanes = lanes.filter(~is_leaving)
        if not len(leaving_lanes) or len(leaving_lanes) != len(set(request.lanes)):
            raise UserError("select the faces of this person that you want to split off")
        if not len(staying_lanes):
            raise UserError("at least one face must stay with this person, so these faces cannot be split off")
        return {
            "places": [get_face_span(lane) for lane in leaving_lanes.to_pylist()],
            "others": choose_anchor_spans(staying_lanes),
        }
    return {"places": choose_anchor_spans(lanes)}


def _find_batch_to_undo(state: ReviewState, decision_id: str) -> list[ReviewDecision]:
    """Return the batch that contains a decision, or that of the newest active decision if ``decision_id`` is empty.

    Raises:
        UserError: If there is no such batch.
    """
    # A takedown (the removal of a person on request) drops the samples that may show that person. Skip these drops, so
    # that a reviewer who means to undo their own last step does not bring the samples back.
    newest_id = next((decision.id for decision in reversed(state.in_force) if decision.rule != TAKEDOWN_DOUBT_RULE), "")
    if not (batch := _find_batch(state, decision_id or newest_id)):
        raise UserError("there is nothing to undo")
    return batch


def _describe_batch(state: ReviewState, batch: list[ReviewDecision]) -> str:
    """Return the message that tells the reviewer what a batch of decisions did, such as "dropped 3 samples"."""
    first_decision = batch[0]
    if first_decision.undoes:
        message = (
            _describe_batch(state, undone_batch)
            if (undone_batch := _find_batch(state, first_decision.undoes))
            else "a decision"
        )
        # Undoing an undo restores the original decision, so the two prefixes cancel out.
        return message.removeprefix("undone: ") if message.startswith("undone: ") else f"undone: {message}"

    # The batch of a cut or a stretch is one action on one subject, so its first decision describes it.
    if len(batch) == 1 or first_decision.action == "cut" or first_decision.of == "stretch":
        return _describe_decision(state, first_decision)

    # Several decisions about people come from ``only``: a drop for each of the others, and then one keep.
    if first_decision.of == "person":
        return f"kept only one person, and dropped {pluralize(len(batch) - 1, 'other')}"
    verb = {"drop": "dropped", "keep": "kept"}.get(first_decision.action, "changed the captions of")
    return f"{verb} {pluralize(len(batch), _name_subject(first_decision))}"


def _describe_decision(state: ReviewState, decision: ReviewDecision) -> str:
    """Return a message that says what a single decision did, and where in the footage. It must not be an undo."""
    place = decision.places[0]
    source = state.source_names.format_row({"dataset": place.dataset, "source_key": place.source})
    location = f"{source} at {format_video_time(place.t0_s)}" if place.t0_s is not None else source
    if decision.action == "cut":
        return f"cut a sample from {source}, {' to '.join(map(format_video_time, place.span_s))}"
    if decision.of == "stretch":
        no_clip_note = f"; no sample can be made from it, because {decision.text}" if decision.text else ""
        return f"marked {location} as {'correctly' if decision.action == 'drop' else 'wrongly'} rejected{no_clip_note}"
    verbs = {
        "drop": "dropped",
        "keep": "kept" if decision.of in ("clip", "still") else "restored",
        "caption": "changed the caption of",
        "name": "named",
        "merge": "merged another person with",
        "split": "split off",
    }
    return f"{verbs[decision.action]} the {_name_subject(decision)} in {location}"


def _name_subject(decision: ReviewDecision) -> str:
    """Return the noun for what a decision is about. Stored decisions call a sample a ``clip``."""
    return "sample" if decision.of == "clip" else str(decision.of)
