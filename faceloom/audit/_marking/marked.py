"""Finds what each mark is about in a ledger: the marks of saved tables, and those among a dataset's decisions."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.explain import source_text
from faceloom.audit.reviews import Review, read_reviews, rows_of_reviews
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.table import rules_under
from faceloom.errors import UserError
from faceloom.host._plural import pluralize
from faceloom.shards._contents.clips import ClipTable, concat_ledger_rows
from faceloom.shards._decisions.decisions import DECISIONS_NAME, FaceSpan, ReviewDecision, list_active_decisions
from faceloom.shards._decisions.places import FaceSpanIndex, get_face_span
from faceloom.shards._decisions.spot_checks import list_spot_check_items
from faceloom.shards._format.ledger_columns import STRETCHES_TYPE
from faceloom.shards._format.tracks import get_track_ids

_COLUMNS = ("clip_id", "of_clip", "track", "dataset", "source_key", "t0_s", "t1_s", "outcome", "rule", "stretches")
_MOST_OF = 0.5


@dataclass(frozen=True)
class ReviewMark:
    """A ``review`` of what lies at ``place``, whose ``outcome`` and ``rule`` are those of the ledger.

    The mark is from ``table``, or else a decision. It is about the ledger's ``row``, or about a rejected stretch. That has no
    row of its own, and only the ``value`` that its rule measured.
    """

    review: Review
    table: Path | None
    place: FaceSpan
    outcome: str
    rule: str | None
    row: Mapping[str, Any] | None
    value: float | None = None

    @property
    def lacks_rule(self) -> bool:
        """Whether it is a sample that should not be one, and nobody said which rule should reject it."""
        return self.outcome == "kept" and not self.review.keep and self.review.rule is None


def read_marks(
    root: Path,
    config: CurationConfig,
    tables: Sequence[Path],
    option: str,
    decisions: Sequence[ReviewDecision] = (),
    statistics: Iterable[str] = (),
) -> tuple[list[ReviewMark], list[str]]:
    """One mark for each clip or stretch of the dataset ``root`` that has any, in the ledger's order, and notes on the rest.

    The user gave the ``tables`` with ``option``. Of the ``decisions``, which are in force, the newest about a clip or stretch
    counts. Rows have these ``statistics``. Raises :class:`UserError` if a table cannot be read, is about another dataset, or
    contradicts another table or a decision.
    """
    saved = {table: read_reviews(table, option, config) for table in tables}
    reviews = [review for own in saved.values() for review in own]
    decided = [(each, place) for each in decisions if is_mark(each) for place in each.places]
    if not reviews and not decided:
        return [], []
    sources = {review.source for review in reviews} | {place.source for _, place in decided}
    subjects = _Subjects(_rows_of(root, sources, {review.clip_id for review in reviews}, statistics))
    rules = {rule.name for rule in rules_under(config)}
    marks: dict[int, ReviewMark] = {}
    gone: set[FaceSpan] = set()
    for decision, place in decided:
        if (subject := subjects.find_best_match(place, decision.of == "stretch")) is None:
            gone.add(place)
            continue
        keep = decision.action == "keep"
        rule = decision.rule if not keep and decision.rule in rules else None
        review = Review(place.sample or "", place.source, place.t0_s, place.t1_s, keep, rule, decision.text or "")
        marks[subjects.shown_for(subject)] = subjects.make_mark(subject, review, None)
    missing = len(gone)
    for table, own in saved.items():
        if not (found := rows_of_reviews(subjects.rows, own)):
            raise UserError(
                f"{table} is about none of the clips in {root}; review that dataset, or name the one it is from"
            )
        missing += len(own) - len(found)
        for row, review in found.items():
            mark = subjects.make_mark(row, review, table)
            shown = subjects.shown_for(row)
            marks[shown] = _agreed(marks[shown], mark, root) if shown in marks else mark
    notes = [f"{pluralize(missing, 'reviewed clip is', 'reviewed clips are')} not in {root}"] if missing else []
    return [marks[subject] for subject in subjects.in_order(marks)], notes


def merge_spot_check_marks(decisions: Sequence[ReviewDecision]) -> list[ReviewDecision]:
    """The ``decisions`` in force, and in their order the marks of spot checks, as keeps and drops that have a ``check``."""
    found = {line.id: line for line in list_active_decisions(decisions)} | {
        list(item.marks)[-1]: item.line.model_copy(update={"action": "keep" if item.mark == "fit" else "drop"})
        for item in list_spot_check_items(decisions)
        if item.mark in ("fit", "unfit")
    }
    return [found[line.id] for line in decisions if line.id in found]


def is_mark(decision: ReviewDecision) -> bool:
    """Whether ``decision`` judges the rules. A shot or a person is dropped for what it shows."""
    return decision.action in ("drop", "keep") and decision.of in ("clip", "stretch")


def _agreed(earlier: ReviewMark, mark: ReviewMark, root: Path) -> ReviewMark:
    review = mark.review
    if earlier.review.keep != review.keep:
        raise UserError(
            f"{mark.table} says that {source_text(review.source, review.start_s or 0.0, review.end_s)} (clip "
            f"{review.clip_id}) should {'be' if review.keep else 'not be'} kept, which contradicts "
            f"{earlier.table or root / DECISIONS_NAME}; remove that row, or leave the table out"
        )
    # A decision stays one when a table repeats it.
    rule = review.rule or earlier.review.rule
    return replace(mark, review=replace(review, rule=rule), table=earlier.table)


def _rows_of(root: Path, sources: set[str], clips: set[str], statistics: Iterable[str]) -> pa.Table:
    """The ledger's rows of these ``sources``, and of the sources of these ``clips``."""
    named, ids = (pa.array(each, pa.string()) for each in (sources, clips))
    found = []
    for batch in ClipTable(root).iter_batches([*_COLUMNS, *statistics]):
        keys = batch["source_key"].cast(pa.string())
        of_clips = keys.filter(pc.is_in(batch["clip_id"], ids)).combine_chunks()
        found.append(batch.filter(pc.or_(pc.is_in(keys, named), pc.is_in(keys, of_clips))))
    if not found:
        raise UserError(f"{root} has no decided clips yet; try again when `faceloom curate` has decided some")
    return concat_ledger_rows(found)


class _Subjects:
    """What a mark can be about, by number: first the ``rows`` of a ledger, and then their rejected stretches."""

    def __init__(self, rows: pa.Table) -> None:
        has_stretches = "stretches" in rows.column_names
        lists = rows["stretches"].combine_chunks() if has_stretches else pa.nulls(len(rows), STRETCHES_TYPE)
        rows = rows.drop_columns([name for name in ("stretches", "track") if name in rows.column_names]).append_column(
            "track", get_track_ids(rows)
        )
        ids = rows["clip_id"].cast(pa.string()).combine_chunks()
        stretches = pc.list_flatten(lists)
        lost = pc.and_(pc.equal(stretches.field("outcome"), "rejected"), pc.is_null(stretches.field("sample")))
        of_samples = stretches.take(pc.index_in(ids, stretches.field("sample")))
        self.rows = rows
        self._is_tiled = np.asarray(lists.is_valid())
        self._stretches = pa.concat_arrays([of_samples, stretches.filter(lost)])
        self._holders = np.concatenate([np.arange(len(rows)), np.asarray(pc.list_parent_indices(lists).filter(lost))])
        columns = {name: rows[name].take(self._holders) for name in ("dataset", "source_key")}
        columns |= {name: pc.struct_field(self._stretches, name) for name in ("t0_s", "t1_s", "face")}
        columns["clip_id"] = pa.concat_arrays([ids, pa.repeat("", len(self._holders) - len(rows))])
        self._table = pa.table(columns)
        self._places = FaceSpanIndex(self._table)

    def find_best_match(self, place: FaceSpan, was_rejected: bool) -> int | None:
        """What has most in common with ``place``. After another cut, one decision is still only one mark."""
        found = self._places.find_overlapping(place, _MOST_OF)
        t0_s = self._places.t0_s[found]
        t1_s = self._places.t1_s[found]
        if place.t0_s is None or place.t1_s is None:
            return int(found[0]) if len(found) else None
        common = np.minimum(t1_s, place.t1_s) - np.maximum(t0_s, place.t0_s)
        if not np.isnan(common).all():
            return int(found[np.nanargmax(common)])
        # Found by its id alone. That of a stretch is also the id of its clip's first sample, which lies elsewhere.
        for row in found.tolist():
            if not self._is_tiled[row] and not (was_rejected and self.rows["outcome"][row].as_py() == "kept"):
                return int(row)
        return None

    def shown_for(self, subject: int) -> int:
        """What the audit page shows of ``subject``: of a clip without a sample, the longest stretch that its rule cost."""
        if subject >= len(self.rows) or self._stretches[subject].is_valid:
            return subject
        start, stop = len(self.rows) + np.searchsorted(self._holders[len(self.rows) :], [subject, subject + 1])
        rule = self.rows["rule"][subject].as_py()
        own = self._stretches[start:stop].to_pylist()
        lengths_s = {at: each["t1_s"] - each["t0_s"] for at, each in enumerate(own, start) if each["rule"] == rule}
        return max(lengths_s, key=lengths_s.__getitem__, default=subject)

    def make_mark(self, subject: int, review: Review, table: Path | None) -> ReviewMark:
        """The mark that ``review`` puts on ``subject``."""
        (row,) = self.rows.slice(self._holders[subject], 1).to_pylist()
        place = get_face_span(self._table.slice(self.shown_for(subject), 1).to_pylist()[0], row["clip_id"])
        if subject < len(self.rows):
            return ReviewMark(review, table, place, row["outcome"], row["rule"], row)
        stretch = self._stretches[subject].as_py()
        return ReviewMark(review, table, place, "rejected", stretch["rule"], None, stretch["value"])

    def in_order(self, subjects: Iterable[int]) -> list[int]:
        """The ``subjects`` in the order of the ledger."""
        return sorted(subjects, key=lambda subject: (self._holders[subject], subject))
