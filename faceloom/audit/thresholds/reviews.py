"""Read a person's reviews of a dataset's decisions from a table, and score the rules against them.

The audit page saves such a table. Each row names an example, its *outcome* (kept or rejected), and a *verdict*, which
says whether that outcome is right or wrong. The table may have passed through a spreadsheet.

A row may also name a rejected stretch. Its id is then that of :func:`format_stretch_id`, and its times are those of the
stretch.
"""

import re
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.table import list_rules
from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.storage.location import AnyPath, location
from faceloom.tables import tables
from faceloom.tables.cell_values import is_missing, seconds
from faceloom.text.cells import unguarded

COLUMNS: tables.Columns = {
    "clip_id": ("clip", "id"),
    "source": ("source_key", "video"),
    "start": ("t0_s", "start_s"),
    "end": ("t1_s", "end_s"),
    "outcome": (),
    "reason": ("rule",),
    "verdict": (),
    "note": ("notes", "comment"),
}
"""The columns of a table of reviews, each with the other headings that are accepted for it."""
_REQUIRED_COLUMNS = ("clip_id", "source", "outcome", "verdict")
_VERDICTS = {
    **dict.fromkeys(("right", "rightly", "correct", "ok", "yes", "true"), True),
    **dict.fromkeys(("wrong", "wrongly", "incorrect", "no", "false"), False),
}
"""The accepted words for a verdict, and whether each means that the outcome is right."""
_LEADING_RULE_PATTERN = re.compile(r"\s*(\w+)\s*(:|$)")
"""Matches a word at the start of a note that may name a rule, as in ``yaw: in profile`` or just ``yaw``."""


@dataclass(frozen=True)
class Review:
    """A person's judgement of one ledger row or stretch.

    Attributes:
        source: The source key.
        start_s: The start of the example in its source, or None if it starts with the source.
        end_s: The end of the example, or None if it lasts until the source ends.
        keep: Whether the example should be a sample.
        rule: The rule that should reject the example, or None if it should be kept or no rule was named. For a rightly
            rejected example, this is the rule that rejected it. For a wrongly kept example, it is the name with which
            the note begins.
    """

    clip_id: str
    source: str
    start_s: float | None
    end_s: float | None
    keep: bool
    rule: str | None
    note: str

    @property
    def is_of_stretch(self) -> bool:
        """Whether it is about a rejected stretch, rather than a row of the ledger."""
        return "/" in self.clip_id


def format_stretch_id(clip_id: str, face_track: int | None) -> str:
    """Return the id of a rejected stretch in a table of reviews: ``CLIP/LANE``, or ``CLIP/all`` if it has no face track.

    It must differ from the video's id, which is also the id of the video's first sample.
    """
    return f"{clip_id}/{'all' if face_track is None else face_track}"


def read_reviews(
    path: AnyPath,
    option: str = "--labels",
    config: CurationConfig | None = None,
    say: Callable[[str], None] = lambda _: None,
) -> list[Review]:
    """Read the reviews in a table. Rows without a verdict are skipped.

    Args:
        option: The command-line option that named the table, for error messages.
        config: The configuration whose rules a review can name.
        say: Receives a message if any skipped rows have a note.

    Raises:
        UserError: If a row is invalid or contradicts an earlier one, or if no row has a verdict. The message names the
            bad row.
    """
    path = location(path)

    # `in_memory` loads all rows at once, and rejects a table that is too large for that.
    table = tables.Table(path, COLUMNS, _REQUIRED_COLUMNS, option, in_memory=True)
    rule_names = {rule.name for rule in list_rules(config)}
    reviews: dict[tuple[str, str, float | None], Review] = {}
    num_skipped_notes = 0
    for row in table:
        is_right = row.read("verdict", _parse_verdict)
        if is_right is None:
            num_skipped_notes += not is_missing(note := row.cells.get("note")) and note != ""
            continue
        outcome = row.read("outcome", _parse_outcome)
        if outcome is None:
            raise row.bad("outcome", "is empty; write kept or rejected, as recorded in the dataset")
        review = _parse_review(row, outcome == "kept", is_right, rule_names)
        key = (review.clip_id, review.source, review.start_s)
        if reviews.setdefault(key, review).keep != review.keep:
            raise row.bad("verdict", "contradicts that of an earlier row with the same id; remove one of them")
    if not reviews:
        raise UserError(
            f"{path} has no verdict; write right or wrong in the column verdict, or save it from the audit page"
        )
    if num_skipped_notes:
        say(
            f"{pluralize(num_skipped_notes, 'row')} of {path} with a note but no verdict cannot be used; "
            "write right or wrong in the column verdict"
        )
    return list(reviews.values())


def _parse_review(row: tables.Row, was_kept: bool, is_right: bool, rule_names: Container[str | None]) -> Review:
    """Convert a row of the table into a review.

    Args:
        was_kept: Whether the row's outcome is ``kept``.
        is_right: Whether its verdict agrees with that outcome.
    """

    def parse_time(text: str) -> float:
        return seconds(text, comma_is_decimal=row.table.comma_is_decimal)

    # `unguarded` removes the escape that keeps a spreadsheet from running a cell as a formula.
    note = unguarded(row.text("note"))
    rule_match = _LEADING_RULE_PATTERN.match(note)
    rule: str | None = unguarded(row.text("reason")).lower()
    if was_kept:
        rule = rule_match[1].lower() if rule_match else None

    # An example should be kept if it was rightly kept or wrongly rejected. Only the other examples have a rule.
    return Review(
        clip_id=row.text("clip_id").lower(),
        source=unguarded(row.text("source")),
        start_s=row.read("start", parse_time) or None,
        end_s=row.read("end", parse_time),
        keep=was_kept == is_right,
        rule=rule if was_kept != is_right and rule in rule_names else None,
        note=note,
    )


def _parse_verdict(text: str) -> bool:
    """Return whether a verdict says that the outcome is right. Raise ``ValueError`` for an unknown word."""
    if text.lower() not in _VERDICTS:
        raise ValueError(
            "is not a verdict; write right if the footage was correctly kept or rejected, and wrong otherwise"
        )
    return _VERDICTS[text.lower()]


def _parse_outcome(text: str) -> str:
    """Return ``kept`` or ``rejected`` in lower case. Raise ``ValueError`` for any other outcome."""
    if text.lower() not in {"kept", "rejected"}:
        raise ValueError("is not an outcome that can be reviewed; write kept or rejected")
    return text.lower()


def rows_of_reviews(ledger: pa.Table, reviews: Sequence[Review]) -> dict[int, Review]:
    """Match reviews to the rows of a ledger, and return them by row index. Reviews without a match are left out,
    and so are those of stretches.

    A review is matched by its ``clip_id``. A spreadsheet may have rounded an id that looks like a number, so the source
    and time span serve as a fallback, unless several rows share them, as those of two people can.

    Args:
        ledger: Needs the columns ``clip_id``, ``source_key``, ``t0_s`` and ``t1_s``.
    """
    row_by_id = {clip_id: row for row, clip_id in enumerate(ledger["clip_id"].to_pylist())}

    # A span that several rows share gets -1, which means no match.
    row_by_span: dict[tuple[Any, ...], int] = {}
    for row, span in enumerate(
        zip(*(ledger[name].to_pylist() for name in ("source_key", "t0_s", "t1_s")), strict=True)
    ):
        key = _make_span_key(*span)
        row_by_span[key] = -1 if key in row_by_span else row
    reviews_by_row: dict[int, Review] = {}
    for review in reviews:
        row = row_by_id.get(
            review.clip_id, row_by_span.get(_make_span_key(review.source, review.start_s, review.end_s), -1)
        )
        if row >= 0 and not review.is_of_stretch:
            reviews_by_row[row] = review
    return reviews_by_row


def match_stretch_reviews(stretches: pa.Table, reviews: Sequence[Review]) -> dict[int, Review]:
    """Match the reviews of stretches to rejected stretches, and return them by index. Others are left out.

    The source, the time span and the face track must be the same, so a review never reaches footage that was divided
    into other samples or has become a sample. The video's id may have changed, and only decides between sources of the
    same name.

    Args:
        stretches: Needs the columns ``clip_id``, ``source_key``, ``t0_s``, ``t1_s`` and ``lane``.
    """
    stretch_reviews = [review for review in reviews if review.is_of_stretch]
    indices_by_span: dict[tuple[Any, ...], dict[str, int]] = {}
    for index, stretch in enumerate(stretches.to_pylist() if stretch_reviews else ()):
        stretch_id = format_stretch_id(stretch["clip_id"], stretch["lane"])
        span = _make_span_key(stretch["source_key"], stretch["t0_s"], stretch["t1_s"])
        indices_by_span.setdefault((*span, stretch_id.partition("/")[2]), {})[stretch_id] = index

    reviews_by_index = {}
    for review in stretch_reviews:
        span = _make_span_key(review.source, review.start_s, review.end_s)
        index_by_id = indices_by_span.get((*span, review.clip_id.partition("/")[2]), {})
        if review.clip_id in index_by_id:
            reviews_by_index[index_by_id[review.clip_id]] = review
        elif len(index_by_id) == 1:
            reviews_by_index |= dict.fromkeys(index_by_id.values(), review)
    return reviews_by_index


def _make_span_key(source: str, start_s: float | None, end_s: float | None) -> tuple[str, float, float | None]:
    """Return a key for a source and time span. Times are rounded to hundredths of a second, as spreadsheets show no more."""
    return source, round(start_s or 0.0, 2), None if end_s is None else round(end_s, 2)


@dataclass(frozen=True)
class RuleScore:
    """How well one rule agrees with the reviews.

    Attributes:
        rejected: The number of reviewed examples that the rule rejected.
        rightly: How many of those should indeed not be kept.
        meant: The number of examples that the reviews say this rule should reject.
        caught: How many of those were rejected, by this rule or another.
    """

    rule: str
    rejected: int
    rightly: int
    meant: int
    caught: int

    @property
    def precision(self) -> float | None:
        """The fraction of the rule's rejections that are right, or None if it rejected no reviewed example."""
        return self.rightly / self.rejected if self.rejected else None

    @property
    def recall(self) -> float | None:
        """The fraction of the examples meant for this rule that any rule rejected, or None if there are no such examples."""
        return self.caught / self.meant if self.meant else None


def score(decided: Iterable[tuple[str, str | None, Review]], config: CurationConfig | None = None) -> list[RuleScore]:
    """Return the score of every rule that rejected a reviewed example or is named by a review, in the order of the rules.

    Args:
        decided: The outcome, the rejecting rule and the review of each example. Only kept and rejected examples count.
    """
    examples = [entry for entry in decided if entry[0] in {"kept", "rejected"}]
    scores = []
    for name in (rule.name for rule in list_rules(config)):
        rejected_reviews = [review for _, rule, review in examples if rule == name]
        meant_outcomes = [outcome for outcome, _, review in examples if review.rule == name]
        if rejected_reviews or meant_outcomes:
            num_rightly_rejected = sum(not review.keep for review in rejected_reviews)
            scores.append(
                RuleScore(
                    name,
                    len(rejected_reviews),
                    num_rightly_rejected,
                    len(meant_outcomes),
                    meant_outcomes.count("rejected"),
                )
            )
    return scores


def as_json(scores: Sequence[RuleScore]) -> list[Mapping[str, Any]]:
    """Return the scores as JSON objects, including their precision and recall."""
    return [
        {**vars(rule_score), "precision": rule_score.precision, "recall": rule_score.recall} for rule_score in scores
    ]
