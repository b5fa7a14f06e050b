"""Import the marks that were saved from the audit page into a dataset's decisions."""

import operator
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from faceloom.audit.marks.review_marks import ReviewMark, read_marks
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.decisions import (
    DECISIONS_NAME,
    MAX_TEXT_CHARACTERS,
    ReviewDecision,
    append_decisions,
    read_decisions,
    write_decisions,
)
from faceloom.shards.decisions.left_out import get_dropped_ids
from faceloom.shards.decisions.origins import get_sample_place
from faceloom.shards.decisions.places import read_sample_spans
from faceloom.shards.decisions.trims import read_made_trims


def import_marks(root: Path, tables: Sequence[Path], say: Callable[[str], None] = lambda _: None) -> int:
    """Add the marks in ``tables`` to the decisions of the dataset ``root``, and return how many were added.

    The caller must hold the lease (lock) ``deciding``. A mark is imported only once, so what a reviewer has undone
    stays undone. A mark never restores a dropped sample, because a table has no date and may be older than the drop.
    If an imported mark has got another note since, its decision gets that note, and keeps its place in the file.

    Args:
        say: Called with each note on marks that could not be used.

    Raises:
        UserError: If a table cannot be used, or if two contradict each other. Nothing is added then. Also if the
            decisions cannot be written.
    """
    marks, notes = read_marks(root, recorded_config(DatasetRecord.load(root).config), tables, "--marks")
    usable_marks = [mark for mark in marks if mark.outcome in ("kept", "rejected")]
    if num_skipped := len(marks) - len(usable_marks):
        notes.append(
            f"{pluralize(num_skipped, 'mark refers', 'marks refer')} to footage that is neither kept nor rejected in {root}"
        )

    decisions = read_decisions(root)
    known_ids = {decision.id for decision in decisions}
    made_trims = read_made_trims(root, read_sample_spans(root), decisions)

    # The scope `not_dropped` leaves out the samples that reviewers have dropped, and those that were replaced.
    dropped_ids = get_dropped_ids(SampleTable(root).read_left_out("not_dropped"))
    marked_decisions = [_make_decision(mark, made_trims) for mark in usable_marks]
    new_decisions = [decision for decision in marked_decisions if decision.id not in known_ids]
    accepted_decisions = [
        decision
        for decision in new_decisions
        if (decision.action, decision.of) != ("keep", "clip") or decision.places[0].sample not in dropped_ids
    ]
    if num_skipped := len(new_decisions) - len(accepted_decisions):
        notes.append(
            f"{pluralize(num_skipped, 'sample stays', 'samples stay')} dropped although marked as good; "
            "a table cannot undo a drop"
        )

    annotated_decisions = _update_notes(decisions, marked_decisions)
    if num_annotated := sum(map(operator.ne, decisions, annotated_decisions, strict=True)):
        notes.append(f"updated the note of {pluralize(num_annotated, 'mark')} from an earlier import")

    try:
        if num_annotated:
            write_decisions(root, [*annotated_decisions, *accepted_decisions])
        elif accepted_decisions:
            append_decisions(root, accepted_decisions)
    except OSError as error:
        raise UserError(
            f"cannot write {root / DECISIONS_NAME}: {error.strerror}; free some space or fix the permissions"
        ) from None
    for note in notes:
        say(note)
    return len(accepted_decisions)


def _update_notes(decisions: Sequence[ReviewDecision], marked: Sequence[ReviewDecision]) -> list[ReviewDecision]:
    """Return the decisions with the notes that their marks have now, and with the rules that these notes blame.

    A mark without a note changes nothing, because its table may be the older one.

    Args:
        marked: The decisions that the marks would become.
    """
    changes_by_id = {
        decision.id: {"text": decision.text, "rule": decision.rule} for decision in marked if decision.text
    }
    return [decision.model_copy(update=changes_by_id.get(decision.id)) for decision in decisions]


def _make_decision(mark: ReviewMark, made_trims: Mapping[str, ReviewDecision]) -> ReviewDecision:
    """Convert a mark into a decision. Its id depends only on the footage and the verdict, so that a second import is
    noticed.

    Args:
        made_trims: The trim that has made each sample, by sample id.
    """
    review = mark.review
    is_sample = mark.outcome == "kept"
    place = mark.place
    # A sample's origin is its time span before a reviewer trimmed it by hand.
    if is_sample:  # Its place needs the sample's origin, so that the decision follows it through trims.
        place = get_sample_place(place.model_dump() | {"source_key": place.source, "clip_id": place.sample}, made_trims)

    # Choose what the decision's id is hashed from. For a sample, that is only the sample's id. If its time span were
    # included, the same row of the table would be imported again after the footage was divided into other samples, and
    # would drop whichever sample then has that id. All stretches of a video share the video's id, so they are told
    # apart by their place.
    subject = [place.dataset, place.source, *place.span_s, place.face] if review.is_of_stretch else place.sample

    # For a sample, the rule is the one that the reviewer blames, if any. For a stretch, it is the one that rejected it.
    return ReviewDecision(
        action="keep" if review.keep else "drop",
        of="clip" if is_sample else "stretch",
        text=review.note[:MAX_TEXT_CHARACTERS] or None,
        rule=review.rule if is_sample else mark.rule,
        places=(place,),
        id=fingerprint(clip=subject, keep=review.keep)[:16],
    )
