"""Turn a reviewer's action on the page into saved decisions, and describe these in a message for the reviewer.

To *keep* a sample or still approves it, and to keep a shot or person takes back its drop. To keep or drop a stretch
says that it was wrongly or rightly rejected.

A person is identified by *anchor spans*, which are the places of a few of their face tracks. A merge has the second
person's places in ``others``, and a split has there the places of the face tracks that stay.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Annotated, Any

import pyarrow.compute as pc
from pydantic import BaseModel, ConfigDict, Field, ValidationError

from faceloom.errors import UserError
from faceloom.people.names import normalise_person_name, validate_person_name
from faceloom.review.conflict import Conflict
from faceloom.review.messages import describe_batch, describe_remaining_decision, describe_still_excluded
from faceloom.review.state import ReviewState
from faceloom.review.trim_editor import TrimRequest, TrimTarget, mark_stretch
from faceloom.shards.decisions.decisions import (
    MAX_TEXT_CHARACTERS,
    TAKEDOWN_DOUBT_RULE,
    FaceSpan,
    ReviewAction,
    ReviewDecision,
    Scope,
    find_batch,
    list_active_decisions,
)
from faceloom.shards.decisions.places import choose_anchor_spans, get_face_span
from faceloom.shards.decisions.stills import get_still_span

MAX_BATCH_DECISIONS = 10_000
"""The maximum number of samples or stills that one request may change. Every reader of the dataset applies each decision."""
_MAX_OTHER_PEOPLE = 2_000
"""The maximum number of people that a request to keep only one person may drop."""


class DecisionRequest(BaseModel):
    """One action of the reviewer, as the page sends it.

    Attributes:
        id: The id of the request. The page chooses it, so a request that is sent twice counts once.
        edition: The ``ReviewState.edition`` that the page showed, which changes when rows may have got other numbers.
            It is checked for stretches, whose ids are row numbers.
        of: The kind of thing that the action applies to. None for an undo.
        target: The id of a sample (also for an action on its shot), a still, a person or a stretch. For an undo, it is
            the id of the decision, or empty if the reviewer has none left.
        text: The new caption or name.
        was: The caption or name that the reviewer started editing, which serves to detect a :class:`Conflict`.
        confirmed: Whether the reviewer has answered the question of an earlier :class:`Conflict` with yes.
        lane: The id of a face track that identifies the person, instead of ``target``. It stays correct even if the
            page does not yet know that the person was split.
        only: When keeping a person, also drop everybody else.
        other: The id of the person to merge with.
        lanes: The ids of the face tracks to split off from the person.
        cut: The time span and crop that the reviewer chose for a new sample.
        own: For an undo, the ids of the requests that this tab has sent, so that the answer can say whose decision
            still applies.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    id: Annotated[str, Field(pattern="^[0-9a-f]{16}$")]
    edition: str
    action: ReviewAction
    of: Scope | None = None
    target: str = ""
    text: str = ""
    was: str | None = None
    confirmed: bool = False
    lane: str = ""
    only: bool = False
    other: str = ""
    lanes: tuple[str, ...] = ()
    cut: TrimRequest | None = None
    own: frozenset[str] = frozenset()


def apply_decision_request(state: ReviewState, request: DecisionRequest) -> str:
    """Save and apply the decisions for a request, and return a message that says what was done.

    Raises:
        UserError: If the request cannot be carried out.
        OSError: If saving fails.
    """
    message = save_decisions(state, request.id, lambda: _make_decisions(state, request))
    if request.action == "undo":
        message += describe_remaining_decision(state, request.id, request.own)
    return message


def save_decisions(state: ReviewState, request_id: str, make_decisions: Callable[[], Iterable[ReviewDecision]]) -> str:
    """Save and apply a batch of decisions unless it was saved before, and return a message that describes it.

    The decisions get the ids ``ID``, ``ID+1`` and so on, by which a single undo finds them all.

    Args:
        request_id: The id of the page's request, which becomes ``ID``.
        make_decisions: Creates the decisions. It is not called for a repeated request.
    """
    if not (batch := find_batch(state.decisions, request_id)):
        batch = [
            decision.model_copy(update={"id": f"{request_id}+{index}" if index else request_id})
            for index, decision in enumerate(make_decisions())
        ]
        if not batch:
            raise UserError("there is no sample or still to change")
        state.add(*batch)
    return describe_batch(state, batch) + describe_still_excluded(state, batch)


def _make_decisions(state: ReviewState, request: DecisionRequest) -> Iterator[ReviewDecision]:
    """Yield the decisions that carry out a request. Raise :class:`UserError` if it is invalid or out of date."""
    if request.action == "undo":
        yield from make_undos(state, request.target)
        return

    if request.only and (request.action, request.of) == ("keep", "person"):
        # The keep comes last, so that it holds if one of the others is merged with this person later.
        yield from _drop_others(state, _find_person(state, request))

    if request.of == "stretch" and request.edition != state.edition:
        raise UserError("the dataset has changed; reload the page")
    if len(request.text) > MAX_TEXT_CHARACTERS:
        raise UserError(f"the text has {len(request.text):,} characters; shorten it to {MAX_TEXT_CHARACTERS:,}")

    if request.of == "stretch" and request.action in ("keep", "cut") and not request.confirmed:
        _check_stretch_person(state, request.target)

    try:
        if request.action == "cut" and request.of in ("clip", "stretch"):
            yield from TrimTarget.find(state, str(request.of), request.target).make_decisions(request.cut)
        elif request.action in ("keep", "drop") and request.of == "stretch":
            yield from mark_stretch(state, request.target, request.action == "keep")
        else:
            yield ReviewDecision(action=request.action, of=request.of, **_make_decision_fields(state, request))
    except ValidationError as error:
        raise UserError(error.errors()[0]["msg"]) from None


def _check_stretch_person(state: ReviewState, card_id: str) -> None:
    """Raise :class:`Conflict` to ask before a sample is made of a dropped person, since a trim overrules that drop."""
    row = state.people.find_stretch_person(state.rejected.find(card_id))
    if row is not None and (person_id := state.people.ids[row].as_py()) in state.dropped_people:
        raise Conflict(
            f"this time span shows {state.people.describe(person_id)}, who is dropped. A sample that you make from it "
            "will be used for training all the same",
            confirm="Make the sample",
        )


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
    row = state.find_sample_row(request.target)
    if request.of == "shot":
        return {"places": _find_shot_places(state, row, request)}

    # A trim may have given the sample a new id and a new generated caption, which is nobody's edit.
    sample = state.get_sample(row)
    if request.action == "caption" and (sample["clip_id"] == request.target or row in state.verdicts.captions):
        _check_unchanged("caption", state.get_caption(row), request.was, request.text.strip())
    return {"places": [state.get_place(sample)], "text": request.text.strip() or None}


def _check_unchanged(noun: str, current_text: str, seen_text: str | None, new_text: str) -> None:
    """Raise :class:`Conflict` if a text is now neither the one that the reviewer started from nor the one being saved."""
    if seen_text is not None and current_text not in (seen_text, new_text):
        change = f"changed elsewhere to “{current_text}”" if current_text else "removed elsewhere"
        raise Conflict(f"the {noun} was {change}; save again to replace it with yours", now=current_text)


def _find_shot_places(state: ReviewState, row: int, request: DecisionRequest) -> list[FaceSpan]:
    """Return the places for a decision to drop or restore the shot that contains the sample at ``row``.

    A shot is restored with the places by which it was dropped, because this sample may give another span for the shot.
    """
    # Here, ``restored`` has the samples of a video that was overwritten, which count again after having been replaced.
    # They share only the source's name with the other samples, so a time span would not identify their footage.
    if request.target in state.samples.replaced.restored:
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
    if request.action == "caption":
        _check_unchanged("caption", still["caption"] or "", request.was, request.text.strip())
    return {"places": [get_still_span(still)], "text": request.text.strip() or None}


def _find_person(state: ReviewState, request: DecisionRequest) -> int:
    """Return the row of the person whom a request names, by its ``lane`` if it has one, and otherwise by its ``target``."""
    people = state.people
    return (
        int(people.of_face_track[people.find_face_track_row(request.lane)])
        if request.lane
        else people.find_row(request.target)
    )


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
            action="drop",
            of="person",
            places=choose_anchor_spans(people.face_tracks.take(people.find_person_face_tracks(row))),
        )


def _make_person_fields(state: ReviewState, request: DecisionRequest) -> dict[str, Any]:
    """Return the ``places``, and any ``text`` or ``others``, of a decision to name, merge, split, keep or drop a person."""
    people = state.people
    row = _find_person(state, request)
    face_tracks = people.face_tracks.take(people.find_person_face_tracks(row))
    if request.action == "name":
        name = validate_person_name(request.text)
        _check_name(state, row, name, request)
        return {"places": choose_anchor_spans(face_tracks), "text": name or None}

    if request.action == "merge":
        other_row = people.find_row(request.other)
        if other_row == row:
            raise UserError("select another person to merge with")
        # The merged person gets the name and id of the first. So prefer a person with a name, and then the one who is
        # seen for longer.
        first, second = sorted(
            (row, other_row), key=lambda person_row: (not people.names[person_row].is_valid, -people.seen_s[person_row])
        )
        if not request.confirmed:
            _check_merge(state, first, second)
        places, others = (
            choose_anchor_spans(people.face_tracks.take(people.find_person_face_tracks(person_row)))
            for person_row in (first, second)
        )
        return {"places": places, "others": others}

    if request.action == "split":
        # Without any face tracks, match an empty id, because Arrow cannot infer the type of an empty list.
        is_leaving = pc.field("lane_id").isin(request.lanes or [""])
        leaving_face_tracks = face_tracks.filter(is_leaving)
        staying_face_tracks = face_tracks.filter(~is_leaving)
        if not len(leaving_face_tracks) or len(leaving_face_tracks) != len(set(request.lanes)):
            raise UserError("select the faces of this person that you want to split off")
        if not len(staying_face_tracks):
            raise UserError("at least one face must stay with this person, so these faces cannot be split off")
        return {
            "places": [get_face_span(face_track) for face_track in leaving_face_tracks.to_pylist()],
            "others": choose_anchor_spans(staying_face_tracks),
        }
    return {"places": choose_anchor_spans(face_tracks)}


def _check_name(state: ReviewState, row: int, name: str, request: DecisionRequest) -> None:
    """Raise :class:`Conflict` if the person at ``row`` was renamed elsewhere, or to ask before a name is given twice."""
    people = state.people
    _check_unchanged("name", state.get_person_name(row), request.was and normalise_person_name(request.was), name)
    has_name = pc.equal(pc.utf8_lower(people.names), pc.utf8_lower(name))
    namesake_ids = [person for person in people.ids.filter(has_name).to_pylist() if person != people.ids[row].as_py()]
    if namesake_ids and not request.confirmed:
        raise Conflict(
            f"{people.describe(namesake_ids[0])} already has this name. If both are the same person, merge them "
            "instead. Otherwise, choose another name, so that you can tell them apart",
            confirm="Use the name twice",
        )


def _check_merge(state: ReviewState, first_row: int, second_row: int) -> None:
    """Raise :class:`Conflict` to ask before a merge drops or restores one of the two people, or discards a name.

    The merged person gets the name of the one at ``first_row``.
    """
    people = state.people
    ids = people.ids.take([first_row, second_row]).to_pylist()
    will_be_dropped = state.is_dropped_if_merged(ids)
    effects = [
        f"{'drop' if will_be_dropped else 'restore'} all samples of {people.describe(person)}, because "
        f"{people.describe(other)} {'is dropped' if will_be_dropped else 'was restored later'}"
        for person, other in (ids, ids[::-1])
        if (person in state.dropped_people) != will_be_dropped
    ]
    first_name, second_name = map(state.get_person_name, (first_row, second_row))
    if second_name not in ("", first_name):
        effects.append(f"replace the name “{second_name}” with “{first_name}”")
    if effects:
        raise Conflict(f"merging will {', and it will '.join(effects)}", confirm="Merge")


def make_undos(state: ReviewState, decision_id: str) -> list[ReviewDecision]:
    """Return an undo for each decision of the batch that contains ``decision_id``.

    An undo is a decision too, and undoing it is a redo. Each tab remembers its own actions, and names the one to undo,
    so that no key press takes back somebody else's work.

    Raises:
        Conflict: If the id is empty or unknown, or if the undo would change nothing.
    """
    if not decision_id:
        raise Conflict("you have nothing to undo in this tab", latest=_describe_latest(state))
    if not (batch := find_batch(state.decisions, decision_id)):
        raise Conflict("nothing was undone, because that decision is not in the dataset", spent=True)

    # Refuse an undo that would change nothing. The batch of a trim may also hold an undo of the pending trim that it
    # replaced: if trim B replaced trim A, undoing B's batch brings A back. That must not happen if B has since been
    # replaced too, so leave the batch's own undos out of this check.
    undos = {decision: ReviewDecision(action="undo", undoes=decision.id) for decision in batch}
    main_undos = [undo for decision, undo in undos.items() if decision.action != "undo"] or undos.values()
    if list_active_decisions([*state.decisions, *main_undos]) == state.in_force:
        raise Conflict(f"this was already taken back elsewhere: {describe_batch(state, batch)}", spent=True)
    return list(undos.values())


def _describe_latest(state: ReviewState) -> dict[str, str] | None:
    """Return the id and the description of the newest active decision, which the page offers to undo, or None."""
    # A takedown drops the samples that may show that person. These are restored one by one, after looking at them.
    latest = next((decision for decision in reversed(state.in_force) if decision.rule != TAKEDOWN_DOUBT_RULE), None)
    if latest is None:
        return None
    return {"id": latest.id, "said": describe_batch(state, find_batch(state.decisions, latest.id))}
