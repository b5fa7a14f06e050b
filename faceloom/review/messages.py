"""Describe saved decisions in a message for the reviewer, such as "dropped 3 samples".

A merge has the second person's places in ``others``, and a split those of the face tracks that stay.
"""

from collections.abc import Collection, Hashable

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.host.messages.plural import pluralize
from faceloom.review.state import LEFT_OUT, STATUSES, ReviewState
from faceloom.shards.decisions.decisions import TAKEDOWN_DOUBT_RULE, ReviewDecision, find_batch
from faceloom.shards.decisions.left_out import COPY_REASON_PREFIX
from faceloom.shards.format.source_identity import format_video_time

_LAST_ONE_COUNTS = ("keep", "drop", "caption", "name")
"""The actions of which a later one replaces an earlier one about the same subject."""


def describe_batch(state: ReviewState, batch: list[ReviewDecision]) -> str:
    """Return the message that tells the reviewer what a batch of decisions did."""
    first_decision = batch[0]
    if first_decision.undoes:
        undone_batch = find_batch(state.decisions, first_decision.undoes)
        message = describe_batch(state, undone_batch) if undone_batch else "a decision"

        # Undoing an undo restores the original decision, so the two prefixes cancel out.
        return message.removeprefix("undone: ") if message.startswith("undone: ") else f"undone: {message}"

    # The batch of a trim or a stretch is one action on one subject, so its first decision describes it.
    if len(batch) == 1 or first_decision.action == "cut" or first_decision.of == "stretch":
        return _describe_decision(state, first_decision)

    # Several decisions about people keep only one: a drop for each of the others, and then one keep.
    if first_decision.of == "person":
        return f"kept only {_name_person(state, batch[-1])}, and dropped {pluralize(len(batch) - 1, 'other')}"
    verb = {"drop": "dropped", "keep": "kept"}.get(first_decision.action, "changed the captions of")
    return f"{verb} {pluralize(len(batch), _name_subject(first_decision))}"


def describe_still_excluded(state: ReviewState, batch: list[ReviewDecision]) -> str:
    """Return the end of a message that says which of the samples or stills that a batch keeps are excluded all the same.

    It is empty if there is none.
    """
    kept_ids = {decision.places[0].sample for decision in batch if decision.action == "keep"} - {None}
    reasons = []
    if kept_ids and batch[0].of == "still":
        excluded_stills = (still for still in state.stills.kept if still["status"] == STATUSES[LEFT_OUT])
        reasons = [still["left_out"] for still in excluded_stills if still["still_id"] in kept_ids]
    elif kept_ids and batch[0].of == "clip":
        rows = np.flatnonzero(pc.is_in(state.samples.spans["clip_id"], pa.array(kept_ids)))
        reasons = state.left_out.take(rows[state.status[rows] == LEFT_OUT]).to_pylist()

    if not reasons:
        return ""
    if len(batch) > 1:
        return f", but {pluralize(len(reasons), 'of them stays', 'of them stay')} excluded"
    advice = "; to use it instead, drop the better copy" if reasons[0].startswith(COPY_REASON_PREFIX) else ""
    return f", but it stays excluded, because it {reasons[0]}{advice}"


def describe_remaining_decision(state: ReviewState, undo_id: str, own_ids: Collection[str]) -> str:
    """Return the end of a message that says whose decision keeps an undo or a redo from taking effect, or nothing.

    Args:
        own_ids: The ids of the requests that the reviewer's tab has sent.
    """
    batch = find_batch(state.decisions, undo_id)
    while batch and batch[0].undoes:
        batch = find_batch(state.decisions, batch[0].undoes)
    if not (remaining := _find_remaining_decisions(state, batch)):
        return ""

    decision = remaining[0]
    if decision.rule == TAKEDOWN_DOUBT_RULE:
        whose = "a takedown's decision"
    elif decision.id.partition("+")[0] in own_ids:
        whose = "another decision of yours"
    else:
        whose = "the decision of another reviewer or tab"
    extent = f" to {len(remaining):,} of them" if len(batch) > 1 and decision.of in ("clip", "still") else ""
    caption = f" to “{decision.text}”" if decision.action == "caption" and decision.text else ""
    return f", but {whose} still applies{extent}: {_describe_decision(state, decision)}{caption}"


def _find_remaining_decisions(state: ReviewState, batch: list[ReviewDecision]) -> list[ReviewDecision]:
    """Return the active decisions of other batches by which undoing or redoing this batch makes no difference."""
    batch = [decision for decision in batch if decision.action in _LAST_ONE_COUNTS]
    if not batch:
        return []
    is_redone = batch[0] in state.in_force
    if not is_redone and (batch[0].action, batch[0].of) == ("drop", "clip"):
        return state.find_remaining_drops(batch)  # These include the drops of the samples' shots and people.

    latest_by_subject = {
        _get_subject(state, decision): decision
        for decision in state.in_force
        if decision.of == batch[0].of and decision.action in _LAST_ONE_COUNTS
    }
    index_by_id = {decision.id: index for index, decision in enumerate(state.decisions)}
    remaining = []
    for decision in batch:
        if (latest := latest_by_subject.get(_get_subject(state, decision))) is None:
            continue
        is_same = latest.action == decision.action and (
            latest.action in ("keep", "drop") or latest.text == decision.text
        )
        is_newer = index_by_id[latest.id] > index_by_id[decision.id]
        if not is_same if is_redone else is_same or is_newer:
            remaining.append(latest)
    return remaining


def _get_subject(state: ReviewState, decision: ReviewDecision) -> Hashable:
    """Return a key that is equal for two decisions of one scope if the later one replaces the earlier."""
    kind = "drop" if decision.action == "keep" else decision.action
    if decision.of == "person":
        return kind, *state.find_people(decision)

    # A trim changes the id and the times of a sample, but not its origin. A still has only an id.
    place = decision.places[0]
    when = place.sample if place.t0_s is None else place.origin_s or place.span_s
    return kind, place.dataset, place.source, place.face, when


def _describe_decision(state: ReviewState, decision: ReviewDecision) -> str:
    """Return a message that says what a single decision did, and where in the footage. It must not be an undo."""
    if decision.of == "person":
        return _describe_person_decision(state, decision)
    place = decision.places[0]
    source = state.source_names.format_row({"dataset": place.dataset, "source_key": place.source})
    location = f"{source} at {format_video_time(place.t0_s)}" if place.t0_s is not None else source
    if decision.action == "cut":
        return f"cut a sample from {source}, {' to '.join(map(format_video_time, place.span_s))}"
    if decision.of == "stretch":
        no_sample_note = f"; no sample can be made from it, because {decision.text}" if decision.text else ""
        return (
            f"marked {location} as {'correctly' if decision.action == 'drop' else 'wrongly'} rejected{no_sample_note}"
        )
    verbs = {
        "drop": "dropped",
        "keep": "restored" if decision.of == "shot" else "kept",
        "caption": "changed the caption of",
    }
    return f"{verbs[decision.action]} the {_name_subject(decision)} in {location}"


def _describe_person_decision(state: ReviewState, decision: ReviewDecision) -> str:
    """Return a message that says what a decision did to whom."""
    person = _name_person(state, decision)
    if decision.action in ("drop", "keep"):
        return f"{'dropped' if decision.action == 'drop' else 'restored'} {person}"
    if decision.action == "name":
        person = " and ".join(state.find_people(decision)) or "a person"  # Their name is what has just changed.
        return f"named {person} “{decision.text}”" if decision.text else f"removed the name of {person}"
    other = _name_person(state, decision.model_copy(update={"places": decision.others}))
    if decision.action == "split":
        return f"split {pluralize(len(decision.places), 'face')} off from {other}"

    # While the merge is in effect, both sets of places show the same person.
    return f"merged {'another person' if other == person else other} into {person}"


def _name_person(state: ReviewState, decision: ReviewDecision) -> str:
    """Return the name and the id of the person at the places of a decision."""
    return " and ".join(map(state.people.describe, state.find_people(decision))) or "a person"


def _name_subject(decision: ReviewDecision) -> str:
    """Return the noun for what a decision is about. Stored decisions call a sample a ``clip``."""
    return "sample" if decision.of == "clip" else str(decision.of)
