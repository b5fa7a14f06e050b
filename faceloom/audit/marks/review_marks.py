"""Match reviewers' judgements to the footage in a dataset's ledger.

A mark's *subject* is a ledger row or a rejected stretch. A decision names its subject by a place, so it can still be
matched after the footage was divided into other samples.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.explain import source_text
from faceloom.audit.marks.migrations import find_shown_stretch
from faceloom.audit.thresholds.reviews import Review, match_stretch_reviews, read_reviews, rows_of_reviews
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.table import list_rules
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.ledger_table import LedgerTable, concat_ledger_rows
from faceloom.shards.decisions.decisions import DECISIONS_NAME, FaceSpan, ReviewDecision, list_active_decisions
from faceloom.shards.decisions.places import FaceSpanIndex, get_face_span
from faceloom.shards.decisions.spot_checks import list_spot_check_items
from faceloom.shards.format.ledger_columns import MADE_BY_COLUMN, STRETCHES_TYPE
from faceloom.shards.format.tracks import get_track_ids

_LEDGER_COLUMNS = (
    "clip_id",
    "of_clip",
    "track",
    "dataset",
    "source_key",
    "t0_s",
    "t1_s",
    "outcome",
    "rule",
    "stretches",
    MADE_BY_COLUMN,
)
_MIN_OVERLAP_FRACTION = 0.5
"""A place that is matched by time must cover more than this fraction of the subject's duration."""


@dataclass(frozen=True)
class ReviewMark:
    """A reviewer's judgement, together with what the ledger says about the same footage.

    Attributes:
        table: The table of reviews from which it comes, or None if it is one of the dataset's decisions.
        place: The time span and the face that it is about.
        outcome: The outcome in the ledger.
        rule: The rule that rejected the footage according to the ledger, if any.
        row: The ledger row, or None for a rejected stretch, which has no row of its own.
        value: For a rejected stretch, the value that its rule measured. No other statistic is stored for it.
        made_by: The version that processed the footage, or None if it is the one that began the dataset.
    """

    review: Review
    table: Path | None
    place: FaceSpan
    outcome: str
    rule: str | None
    row: Mapping[str, Any] | None
    value: float | None = None
    made_by: str | None = None

    @property
    def lacks_rule(self) -> bool:
        """Whether the mark says that a kept sample should be rejected, without naming the rule that should reject it."""
        return self.outcome == "kept" and not self.review.keep and self.review.rule is None


def read_marks(
    root: Path,
    config: CurationConfig,
    tables: Sequence[Path],
    option: str,
    decisions: Sequence[ReviewDecision] = (),
    statistics: Iterable[str] = (),
) -> tuple[list[ReviewMark], list[str]]:
    """Match the reviews in tables and the given decisions to the ledger of the dataset ``root``.

    Args:
        tables: Tables of reviews, as the audit page saves them.
        option: The command-line option that named the tables, for error messages.
        decisions: The active decisions, oldest first. Of several about the same subject, the newest counts.
        statistics: The statistics to include in the marks' rows.

    Returns:
        One mark for each judged row or stretch, in the order of the ledger, and notes on unusable judgements.

    Raises:
        UserError: If a table cannot be read, is about another dataset, or contradicts another table or a decision.
    """
    notes: list[str] = []
    reviews_by_table = {table: read_reviews(table, option, config, notes.append) for table in tables}
    reviews = [review for table_reviews in reviews_by_table.values() for review in table_reviews]
    marking_decisions = [(decision, place) for decision in decisions if is_mark(decision) for place in decision.places]
    if not reviews and not marking_decisions:
        return [], []

    sources = {review.source for review in reviews} | {place.source for _, place in marking_decisions}
    subjects = _MarkSubjects(_read_source_rows(root, sources, {review.clip_id for review in reviews}, statistics))
    rule_names = {rule.name for rule in list_rules(config)}

    # Match the decisions first. A later one overwrites an earlier one about the same subject.
    marks: dict[int, ReviewMark] = {}
    unmatched_places: set[FaceSpan] = set()
    for decision, place in marking_decisions:
        if (subject := subjects.find_best_match(place, decision.of == "stretch")) is None:
            unmatched_places.add(place)
            continue
        should_keep = decision.action == "keep"

        # Only a drop can blame a rule, and only one that this configuration has.
        rule = decision.rule if not should_keep and decision.rule in rule_names else None
        review = Review(
            place.sample or "", place.source, place.t0_s, place.t1_s, should_keep, rule, decision.text or ""
        )

        # Key the marks by what the page shows, so that a mark on a rejected row and one on its shown stretch coincide.
        marks[subjects.get_shown_subject(subject)] = subjects.make_mark(subject, review, None)

    # Then match the tables, which must agree with the marks so far.
    num_missing = len(unmatched_places)
    for table, table_reviews in reviews_by_table.items():
        if not (reviews_by_subject := subjects.match_reviews(table_reviews)):
            raise UserError(
                f"{table} matches none of the videos or samples in {root}; pass the dataset that it was saved from"
            )
        num_missing += len(table_reviews) - len(reviews_by_subject)
        for subject, review in reviews_by_subject.items():
            mark = subjects.make_mark(subject, review, table)
            shown_subject = subjects.get_shown_subject(subject)
            marks[shown_subject] = _merge_marks(marks[shown_subject], mark, root) if shown_subject in marks else mark

    if num_missing:
        notes.append(f"{pluralize(num_missing, 'mark refers', 'marks refer')} to footage that is not in {root}")
    return [marks[subject] for subject in subjects.sort_subjects(marks)], notes


def merge_spot_check_marks(decisions: Sequence[ReviewDecision]) -> list[ReviewDecision]:
    """Return the active decisions together with the final marks of spot checks, in the order of ``decisions``.

    In a spot check, a reviewer marks randomly drawn items. An item that is marked as fit becomes a ``keep``, and an
    unfit one a ``drop``. They can be recognised by their field ``check``.
    """
    # Decisions are active unless they were undone. An item's `marks` are its answers by their ids, `mark` is its final
    # verdict, and `line` is its question. The result takes the position of the last answer.
    decisions_by_id = {line.id: line for line in list_active_decisions(decisions)} | {
        list(item.marks)[-1]: item.line.model_copy(update={"action": "keep" if item.mark == "fit" else "drop"})
        for item in list_spot_check_items(decisions)
        if item.mark in ("fit", "unfit")
    }
    return [decisions_by_id[line.id] for line in decisions if line.id in decisions_by_id]


def is_mark(decision: ReviewDecision) -> bool:
    """Return whether a decision keeps or drops a sample or a stretch, and so says something about the rules.

    Dropping a whole shot or person does not count, because that is done for what the footage shows.
    """
    return decision.action in ("drop", "keep") and decision.of in ("clip", "stretch")


def _merge_marks(earlier: ReviewMark, mark: ReviewMark, root: Path) -> ReviewMark:
    """Combine a table's mark with an earlier mark on the same subject. Raise :class:`UserError` if they contradict."""
    review = mark.review
    if earlier.review.keep != review.keep:
        raise UserError(
            f"{mark.table} says that {source_text(review.source, review.start_s or 0.0, review.end_s)} (id "
            f"{review.clip_id}) should {'be' if review.keep else 'not be'} kept, which contradicts "
            f"{earlier.table or root / DECISIONS_NAME}; remove that row, or do not pass this table"
        )

    # Keep the earlier origin, so that a decision still counts as a decision when a table repeats it.
    rule = review.rule or earlier.review.rule
    note = review.note or earlier.review.note
    return replace(mark, review=replace(review, rule=rule, note=note), table=earlier.table)


def _read_source_rows(root: Path, sources: set[str], clip_ids: set[str], statistics: Iterable[str]) -> pa.Table:
    """Read the ledger rows of the given sources, and of the sources of the given rows.

    The source of a row is looked up only within the batch of rows that holds the row.

    Raises:
        UserError: If the ledger has no rows yet.
    """
    source_keys, id_array = (pa.array(names, pa.string()) for names in (sources, clip_ids))
    matching_batches = []
    for batch in LedgerTable(root).iter_batches([*_LEDGER_COLUMNS, *statistics]):
        keys = batch["source_key"].cast(pa.string())
        row_source_keys = keys.filter(pc.is_in(batch["clip_id"], id_array)).combine_chunks()
        matching_batches.append(batch.filter(pc.or_(pc.is_in(keys, source_keys), pc.is_in(keys, row_source_keys))))
    if not matching_batches:
        raise UserError(f"{root} has no results yet; try again when `faceloom curate` has processed some videos")
    return concat_ledger_rows(matching_batches)


class _MarkSubjects:
    """Everything in some ledger rows that a mark can be about.

    Subjects are identified by number. The rows come first, followed by their rejected stretches.
    """

    def __init__(self, rows: pa.Table) -> None:
        has_stretches = "stretches" in rows.column_names
        stretch_lists = rows["stretches"].combine_chunks() if has_stretches else pa.nulls(len(rows), STRETCHES_TYPE)
        rows = rows.drop_columns([name for name in ("stretches", "track") if name in rows.column_names]).append_column(
            "track", get_track_ids(rows)
        )
        ids = rows["clip_id"].cast(pa.string()).combine_chunks()

        stretches = pc.list_flatten(stretch_lists)

        # A stretch that has a sample belongs to that sample's row, and so is not a subject of its own.
        is_rejected = pc.and_(pc.equal(stretches.field("outcome"), "rejected"), pc.is_null(stretches.field("sample")))
        sample_stretches = stretches.take(pc.index_in(ids, stretches.field("sample")))
        self.rows = rows
        """The ledger rows, without their stretches, and with the id of each row's ``track``."""
        self._has_stretches = np.asarray(stretch_lists.is_valid())
        """Whether each row has a list of stretches."""
        self._stretches = pa.concat_arrays([sample_stretches, stretches.filter(is_rejected)])
        """The stretch of each subject. For a row, it is the stretch of the row's sample, or null if there is none."""
        self._row_indices = np.concatenate(
            [np.arange(len(rows)), np.asarray(pc.list_parent_indices(stretch_lists).filter(is_rejected))]
        )
        """For each subject, the index of the ledger row that holds it."""

        # Index the subjects by their source, time span and face.
        columns = {name: rows[name].take(self._row_indices) for name in ("dataset", "source_key")}
        columns |= {name: pc.struct_field(self._stretches, name) for name in ("t0_s", "t1_s", "face")}
        columns["clip_id"] = pa.concat_arrays([ids, pa.repeat("", len(self._row_indices) - len(rows))])
        self._table = pa.table(columns)
        self._places = FaceSpanIndex(self._table)

    def match_reviews(self, reviews: Sequence[Review]) -> dict[int, Review]:
        """Return the reviews of a table by their subjects. Those without a match are left out."""
        num_rows = len(self.rows)
        stretches = self._table.select(["source_key", "t0_s", "t1_s"])
        stretches = stretches.append_column("clip_id", self.rows["clip_id"].take(self._row_indices))
        stretches = stretches.append_column("lane", pc.struct_field(self._stretches, "lane")).slice(num_rows)
        return self._match_row_reviews(reviews) | {
            num_rows + index: review for index, review in match_stretch_reviews(stretches, reviews).items()
        }

    def _match_row_reviews(self, reviews: Sequence[Review]) -> dict[int, Review]:
        """Return the reviews of ledger rows by their subjects.

        The row of a video's first sample has the times of the whole video, so it is also listed with those of the sample.
        """
        spans = self.rows.select(["clip_id", "source_key", "t0_s", "t1_s"]).to_pylist()
        subjects = list(range(len(spans)))
        for subject, stretch in enumerate(self._stretches[: len(spans)].to_pylist()):
            if stretch and self._has_stretches[subject]:
                sample_span = spans[subject] | {"t0_s": stretch["t0_s"], "t1_s": stretch["t1_s"]}
                if sample_span != spans[subject]:
                    spans.append(sample_span)
                    subjects.append(subject)
        reviews_by_index = rows_of_reviews(pa.Table.from_pylist(spans), reviews) if spans else {}
        return {subjects[index]: review for index, review in reviews_by_index.items()}

    def find_best_match(self, place: FaceSpan, was_rejected: bool) -> int | None:
        """Return the subject that overlaps ``place`` the longest, or None if there is no match.

        Only one subject is returned, so that a decision stays a single mark after the footage was divided into other samples.

        Args:
            was_rejected: Whether the decision was about a rejected stretch.
        """
        candidates = self._places.find_overlapping(place, _MIN_OVERLAP_FRACTION)
        t0_s = self._places.t0_s[candidates]
        t1_s = self._places.t1_s[candidates]
        if place.t0_s is None or place.t1_s is None:
            return int(candidates[0]) if len(candidates) else None
        overlaps_s = np.minimum(t1_s, place.t1_s) - np.maximum(t0_s, place.t0_s)
        if not np.isnan(overlaps_s).all():
            return int(candidates[np.nanargmax(overlaps_s)])

        # The candidates have no times, and were found by id alone. A decision on a stretch carries the id of its video.
        # The video's first sample has the same id but shows other footage, so such a decision must not match a kept
        # row.
        for row in candidates.tolist():
            if not self._has_stretches[row] and not (was_rejected and self.rows["outcome"][row].as_py() == "kept"):
                return int(row)
        return None

    def get_shown_subject(self, subject: int) -> int:
        """Return the subject that a reviewer saw when judging ``subject``. It differs only for a row without a sample."""
        if subject >= len(self.rows) or self._stretches[subject].is_valid:
            return subject

        # The rejected stretches are ordered by their row, so those of this row are one range of subjects.
        start, stop = len(self.rows) + np.searchsorted(self._row_indices[len(self.rows) :], [subject, subject + 1])
        index = find_shown_stretch(self.rows["rule"][subject].as_py(), self._stretches[start:stop].to_pylist())
        return subject if index is None else int(start + index)

    def make_mark(self, subject: int, review: Review, table: Path | None) -> ReviewMark:
        """Create the mark that a review puts on a subject. ``table`` is the review's file, or None for a decision."""
        (row,) = self.rows.slice(self._row_indices[subject], 1).to_pylist()
        place = get_face_span(self._table.slice(self.get_shown_subject(subject), 1).to_pylist()[0], row["clip_id"])
        if subject < len(self.rows):
            return ReviewMark(review, table, place, row["outcome"], row["rule"], row, made_by=row.get(MADE_BY_COLUMN))
        stretch = self._stretches[subject].as_py()
        return ReviewMark(
            review, table, place, "rejected", stretch["rule"], None, stretch["value"], row.get(MADE_BY_COLUMN)
        )

    def sort_subjects(self, subjects: Iterable[int]) -> list[int]:
        """Return the subjects in the order of the ledger, with each row before its stretches."""
        return sorted(subjects, key=lambda subject: (self._row_indices[subject], subject))
