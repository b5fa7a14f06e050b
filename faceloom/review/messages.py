"""Describe saved decisions in a message for the reviewer, such as "dropped 3 samples".

A merge has the second person's places in ``others``, and a split those of the face tracks that stay.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.host.messages.plural import pluralize
from faceloom.review.state import LEFT_OUT, STATUSES, ReviewState
from faceloom.shards.decisions.decisions import ReviewDecision, find_batch
from faceloom.shards.decisions.left_out import COPY_REASON_PREFIX
from faceloom.shards.format.source_identity import format_video_time


def describe_batch(state: ReviewState, batch: list[ReviewDecision]) -> str:
    """Return the message that tells the reviewer what a batch of decisions did."""
    first_decision = batch[0]
    if first_decision.undoes:
        undone_batch = find_batch(state.decisions, first_decision.undoes)
        message = describe_batch(state, undone_batch) if undone_batch else "a decision"

        # Undoing an undo restores the original decision, so the two prefixes cancel out.
        return message.removeprefix("undone: ") if message.startswith("undone: ") else f"undone: {message}"

    # The batch of a cut or a stretch is one action on one subject, so its first decision describes it.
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
