"""Convert the rules and the ledger's rows to the audit page's JSON data.

This covers the texts of the rules, the failures and the licences.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.accounting.words import label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.curation.rules.expressions import (
    Choice,
    Constant,
    Expression,
    Operation,
    Setting,
    StatisticRef,
    Where,
)
from faceloom.curation.rules.table import list_rules
from faceloom.shards.format.source_identity import NAME_COLUMNS, SourceNames

_MAX_FAILURE_CAUSES = 50
_MAX_MESSAGES_PER_CAUSE = 3


def rule_texts(config: CurationConfig | None = None) -> list[dict[str, Any]]:
    """Return the rules as JSON data, each with its label and its condition as a readable formula."""
    return [
        {
            "name": rule.name,
            "label": label_outcome("rejected", rule.name, config),
            "asks": f"{describe(rule.value)} {'≤' if rule.at_most else '≥'} {describe(rule.threshold)}",
        }
        for rule in list_rules(config)
    ]


class FailureTally:
    """Counts the failed videos by stage and error, in ledger rows that arrive in batches."""

    def __init__(self) -> None:
        self._video_counts: Counter[tuple[str, str]] = Counter()
        self._example_rows: defaultdict[tuple[str, str], list[dict[str, str]]] = defaultdict(list)

    def add(self, batch: pa.Table) -> None:
        """Count the failures in a batch, and store the first few messages of each cause."""
        columns = ("stage", "error", "message", "clip_id", *NAME_COLUMNS)
        failed_rows = batch.select([name for name in columns if name in batch.column_names])
        failed_rows = failed_rows.filter(pc.equal(batch["outcome"], "failed"))
        for group in (
            failed_rows.group_by(["stage", "error"], use_threads=False).aggregate([([], "count_all")]).to_pylist()
        ):
            cause = stage, error = group["stage"], group["error"]
            self._video_counts[cause] += group["count_all"]
            if num_missing := _MAX_MESSAGES_PER_CAUSE - len(self._example_rows[cause]):
                cause_rows = failed_rows.filter(
                    pc.and_(pc.equal(failed_rows["stage"], stage), pc.equal(failed_rows["error"], error))
                )
                self._example_rows[cause] += cause_rows.slice(0, num_missing).to_pylist()

    def as_json(self, source_names: SourceNames) -> list[dict[str, Any]]:
        """Return the most frequent causes in descending order. Each has its example messages under ``told``."""
        causes = sorted(self._video_counts, key=lambda cause: (-self._video_counts[cause], *map(str, cause)))[
            :_MAX_FAILURE_CAUSES
        ]
        return [
            {
                "stage": cause[0],
                "error": cause[1],
                "clips": self._video_counts[cause],
                "told": [
                    {"source": source_names.format_row(row), "clip": row["clip_id"], "message": row["message"]}
                    for row in self._example_rows[cause]
                ],
            }
            for cause in causes
        ]


class LicenceTally:
    """Counts ledger rows that arrive in batches, by licence and outcome."""

    def __init__(self) -> None:
        self._clips: defaultdict[str, Counter[str]] = defaultdict(Counter)

    def add(self, batch: pa.Table) -> None:
        """Count the rows of a batch."""
        groups = batch.select(["licence", "outcome"]).group_by(["licence", "outcome"], use_threads=False)
        for row in groups.aggregate([("licence", "count")]).to_pylist():
            self._clips[row["licence"]][row["outcome"]] += row["licence_count"]

    def as_json(self) -> list[dict[str, Any]]:
        """Return each licence with its total and its count per outcome, the most frequent licence first."""
        sorted_counts = sorted(self._clips.items(), key=lambda item: (-item[1].total(), item[0]))
        return [
            {"licence": licence, "clips": clips.total(), **dict(sorted(clips.items()))}
            for licence, clips in sorted_counts
        ]


def describe(expression: Expression) -> str:
    """Format an expression as a readable formula, such as ``face_height_px / (480 / crop.max_upscale)``.

    A rule's value and threshold are expression trees. ``StatisticRef`` is a statistic of a video, ``Setting`` a number
    from the configuration, and ``Operation`` an arithmetic operation. ``Choice`` picks an option by the value of a
    string setting. ``Where`` picks ``then`` if ``condition.low < condition.high``, and ``otherwise`` if not.
    """
    match expression:
        case Constant(value):
            return f"{value:g}"
        case StatisticRef(name):
            return name
        case Setting(path):
            return path
        case Choice(path, options):
            return "; ".join(f"{describe(option)} if {path} is {word}" for word, option in options)
        case Where(condition, then, otherwise):
            condition_text = f"{describe(condition.low)} < {describe(condition.high)}"
            return f"{describe(then)} if {condition_text} else {describe(otherwise)}"
        case Operation("abs", (operand,)):
            return f"|{describe(operand)}|"
        case Operation("minimum" | "maximum" as name, _):
            return f"{name[:3]}({', '.join(map(describe, _flatten_operands(expression, name)))})"
        case Operation("fmin", operands):
            return describe(Operation("minimum", operands))
        case Operation(sign, operands):
            return f" {sign} ".join(
                f"({describe(operand)})" if _needs_parentheses(operand) else describe(operand) for operand in operands
            )
    raise TypeError(f"{expression!r} is not an expression")


def _flatten_operands(expression: Expression, name: str) -> Iterator[Expression]:
    """Yield the operands of nested applications of the operation ``name``, such as a, b and c for ``min(min(a, b), c)``."""
    match expression:
        case Operation(operation, operands) if operation == name:
            for operand in operands:
                yield from _flatten_operands(operand, name)
        case _:
            yield expression


def _needs_parentheses(expression: Expression) -> bool:
    """Return whether an expression needs parentheses as an operand, because it is arithmetic or conditional."""
    match expression:
        case Operation(operation, _):
            return operation in {"+", "-", "*", "/"}
        case Where() | Choice():
            return True
    return False
