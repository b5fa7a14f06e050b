"""Takes the marks that were saved from the audit page into the decisions of a dataset."""

from collections.abc import Callable, Sequence
from pathlib import Path

from faceloom.audit._marking.marked import ReviewMark, read_marks
from faceloom.curation.config import recorded_config
from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host._plural import pluralize
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.decisions import (
    DECISIONS_NAME,
    MAX_TEXT_CHARACTERS,
    ReviewDecision,
    append_decisions,
    read_decisions,
)
from faceloom.shards._decisions.left_out import get_dropped_ids
from faceloom.shards.dataset import DatasetRecord


def import_marks(root: Path, tables: Sequence[Path], say: Callable[[str], None] = lambda _: None) -> int:
    """Add the marks of ``tables`` to the decisions of the dataset ``root``, and return how many are new.

    The caller holds the lease ``deciding``. A mark is taken only once, so what a reviewer has undone stays undone. No mark
    restores a dropped sample: a table has no date, and may be older than the drop. ``say`` gets a note on marks that are not
    taken. Raises :class:`UserError` and adds nothing if a table cannot be used, or if two contradict each other.
    """
    marks, notes = read_marks(root, recorded_config(DatasetRecord.load(root).config), tables, "--marks")
    judged = [mark for mark in marks if mark.outcome in ("kept", "rejected")]
    if others := len(marks) - len(judged):
        notes.append(
            f"{pluralize(others, 'reviewed clip is', 'reviewed clips are')} neither kept nor rejected in {root}"
        )
    known = {decision.id for decision in read_decisions(root)}
    dropped = get_dropped_ids(SampleTable(root).read_left_out("not_dropped"))
    new = [decision for decision in map(_decision, judged) if decision.id not in known]
    taken = [each for each in new if (each.action, each.of) != ("keep", "clip") or each.places[0].sample not in dropped]
    if others := len(new) - len(taken):
        notes.append(
            f"{pluralize(others, 'clip stays', 'clips stay')} dropped although marked as good; a table restores nothing"
        )
    try:
        if taken:
            append_decisions(root, taken)
    except OSError as error:
        raise UserError(
            f"cannot write {root / DECISIONS_NAME}: {error.strerror}; free some space or fix the permissions"
        ) from None
    for note in notes:
        say(note)
    return len(taken)


def _decision(mark: ReviewMark) -> ReviewDecision:
    review = mark.review
    is_sample = mark.outcome == "kept"
    return ReviewDecision(
        action="keep" if review.keep else "drop",
        of="clip" if is_sample else "stretch",
        text=review.note[:MAX_TEXT_CHARACTERS] or None,
        rule=review.rule if is_sample else mark.rule,
        places=(mark.place,),
        # Not from the place: after another cut, the same row would drop whichever sample has the clip's id then.
        id=fingerprint(clip=mark.place.sample, keep=review.keep)[:16],
    )
