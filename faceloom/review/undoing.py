"""Make the decisions that undo a reviewer's action, or refuse if that would not do what the reviewer expects.

One action makes a *batch* of decisions, which is undone as a whole. An undo is a decision too, and undoing it is a redo.
Each tab remembers its own actions, and names the one to undo, so that no key press takes back somebody else's work.
"""

from faceloom.review.conflict import Conflict
from faceloom.review.messages import describe_batch
from faceloom.review.state import ReviewState
from faceloom.shards.decisions.decisions import TAKEDOWN_DOUBT_RULE, ReviewDecision, find_batch, list_active_decisions


def make_undos(state: ReviewState, decision_id: str) -> list[ReviewDecision]:
    """Return an undo for each decision of the batch that contains ``decision_id``.

    Raises:
        Conflict: If the id is empty or unknown, or if the undo would change nothing.
    """
    if not decision_id:
        raise Conflict("you have nothing to undo in this tab", latest=_describe_latest(state))
    if not (batch := find_batch(state.decisions, decision_id)):
        raise Conflict("nothing was undone, because that decision is not in the dataset", spent=True)

    # Leave the batch's own undos out of this check. A cut may have undone an earlier one, which must not return if the
    # cut was replaced in turn.
    undos = {decision: ReviewDecision(action="undo", undoes=decision.id) for decision in batch}
    main_undos = [undo for decision, undo in undos.items() if decision.action != "undo"] or undos.values()
    if list_active_decisions([*state.decisions, *main_undos]) == state.in_force:
        raise Conflict(f"this was already taken back elsewhere: {describe_batch(state, batch)}", spent=True)
    return list(undos.values())


def _describe_latest(state: ReviewState) -> dict[str, str] | None:
    """Return the id and the description of the newest active decision, which the page offers to undo, or None."""
    # A takedown (the removal of a person on request) drops the samples that may show that person. These are restored
    # one by one, after looking at them.
    latest = next((decision for decision in reversed(state.in_force) if decision.rule != TAKEDOWN_DOUBT_RULE), None)
    if latest is None:
        return None
    return {"id": latest.id, "said": describe_batch(state, find_batch(state.decisions, latest.id))}
