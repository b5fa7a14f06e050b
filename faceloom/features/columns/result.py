"""Summarise what a measure has found in a dataset, and build the SQL condition that keeps only the samples that pass.

Measuring a finished dataset removes nothing. The user applies the condition by *repacking*, which copies the chosen
samples into a new dataset.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa

from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.shards.derivation.display import advise_on_retry, list_failures
from faceloom.shards.side_tables.measures import MEASURES_FOLDER, MeasureBound, MeasureRecord, read_measure_values


@dataclass(frozen=True)
class Measured:
    """The result of running one measure on a dataset.

    A sample without a value passes every limit. A sample on which the measure failed with an error does not pass.
    """

    name: str
    values: pa.Table
    """A table with ``clip_id`` and the measure's columns, with one row per sample."""
    failed: Mapping[str, str]
    """The error of each sample on which the measure failed, by its id."""
    breaking: Mapping[str, int]
    """Maps each limit that is set, written as an SQL condition, to the number of samples that violate it."""
    where: str | None
    """The condition for ``--where`` that keeps only the samples that pass, or None if all of them do."""

    @classmethod
    def of(cls, root: Path, record: MeasureRecord) -> "Measured":
        """Read the stored values of a measure from the dataset ``root``, and summarise them."""
        values = read_measure_values(root, record)
        errors = values.select(["clip_id", record.failure_column]).drop_null()
        failed = dict(zip(*(column.to_pylist() for column in errors.columns), strict=True))
        breaking = {}
        conditions = [f"{record.failure_column} IS NULL"] if failed else []
        for limit in record.limits:
            column = values[limit.column]
            condition = _format_condition(limit)
            numbers = np.abs(column.to_numpy()) if limit.absolute else column.to_numpy()
            breaking[condition] = int(np.sum(numbers > limit.value if limit.at_most else numbers < limit.value))
            if breaking[condition]:
                # SQL would reject the samples without a value, so let them through explicitly.
                has_missing_values = column.null_count > len(failed)
                conditions.append(
                    f"({condition} OR {_quote_column(limit.column)} IS NULL)" if has_missing_values else condition
                )
        return cls(record.name, values, failed, breaking, " AND ".join(conditions) or None)

    def lines(self, root: Path) -> Iterator[str]:
        """Yield the lines that the command prints: the counts, a summary of each column, the limits, and the first
        failures.
        """
        yield f"{MEASURES_FOLDER}/{self.name}: {len(self.values) - len(self.failed):,} measured, {len(self.failed):,} failed"

        # The first column is `clip_id`, and the last one holds the errors.
        for name in self.values.column_names[1:-1]:
            if pa.types.is_string(self.values[name].type):
                num_filled = sum(map(bool, self.values[name].to_pylist()))
                yield f"  {name}: text in {pluralize(num_filled, 'sample', 'samples', grouped=True)}"
                continue
            numbers = self.values[name].drop_null().to_numpy()
            spread = (
                "from {:.4g} to {:.4g}, median {:.4g}".format(*np.quantile(numbers, [0, 1, 0.5]))
                if len(numbers)
                else ""
            )
            yield f"  {name}: {spread or 'no values'}"
        for condition, num_samples in self.breaking.items():
            yield (
                f"  {pluralize(num_samples, 'sample fails', 'samples fail', grouped=True)} the threshold {condition}"
            )
        failures = (f"failed in {self.name}: {clip_id}: {error}" for clip_id, error in self.failed.items())
        yield from list_failures(failures, len(self.failed))
        if self.failed:
            yield advise_on_retry(root / MEASURES_FOLDER / self.name)


def format_repack_command(root: Path, results: Sequence[Measured]) -> str | None:
    """Return the command that copies the dataset without the samples that failed or violate a limit, or None if there
    are none.
    """
    where = " AND ".join(result.where for result in results if result.where)
    return format_command("shards", "repack", root, "--out", "NEW", "--where", where) if where else None


def _format_condition(limit: MeasureBound) -> str:
    """Return the SQL condition that a value must meet to pass ``limit``."""
    column = f"abs({_quote_column(limit.column)})" if limit.absolute else _quote_column(limit.column)
    return f"{column} {'<=' if limit.at_most else '>='} {repr(limit.value).removesuffix('.0')}"


def _quote_column(column: str) -> str:
    """Return a column's name as SQL needs it."""
    from faceloom.shards.query.where import quote_identifier  # A measure without thresholds does not wait for DuckDB.

    return quote_identifier(column)
