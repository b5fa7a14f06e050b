"""What a measure has found in a dataset, and the condition that drops the samples that break its limits."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

import numpy as np
import pyarrow as pa

from faceloom.host._commands import format_command
from faceloom.host._plural import pluralize
from faceloom.shards._selecting.where import quote_identifier
from faceloom.shards._side_tables.measures import MEASURES_FOLDER, MeasureBound, MeasureRecord, read_measure_values

_LISTED = 20


@dataclass(frozen=True)
class Measured:
    """The result of one measure. A sample without a value passes every limit; one that failed passes none."""

    name: str
    values: pa.Table
    """``clip_id`` and the measure's columns, one row per sample."""
    failed: Mapping[str, str]
    """The error of each sample that failed, by its clip id."""
    breaking: Mapping[str, int]
    """For each limit that is set, as a SQL condition: how many samples break it."""
    where: str | None
    """The condition for ``--where`` that keeps only the samples that pass; None if all do."""

    @classmethod
    def of(cls, root: Path, record: MeasureRecord) -> "Measured":
        """From the stored values."""
        values = read_measure_values(root, record)
        errors = values.select(["clip_id", record.failure_column]).drop_null()
        failed = dict(zip(*(column.to_pylist() for column in errors.columns), strict=True))
        breaking = {}
        conditions = [f"{record.failure_column} IS NULL"] if failed else []
        for limit in record.limits:
            column, condition = values[limit.column], _condition(limit)
            numbers = np.abs(column.to_numpy()) if limit.absolute else column.to_numpy()
            breaking[condition] = int(np.sum(numbers > limit.value if limit.at_most else numbers < limit.value))
            if breaking[condition]:
                unjudged = column.null_count > len(failed)
                conditions.append(
                    f"({condition} OR {quote_identifier(limit.column)} IS NULL)" if unjudged else condition
                )
        return cls(record.name, values, failed, breaking, " AND ".join(conditions) or None)

    def lines(self, root: Path) -> Iterator[str]:
        """What the command prints about it."""
        yield f"{MEASURES_FOLDER}/{self.name}: {len(self.values) - len(self.failed):,} measured, {len(self.failed):,} failed"
        for name in self.values.column_names[1:-1]:
            if pa.types.is_string(self.values[name].type):
                filled = sum(map(bool, self.values[name].to_pylist()))
                yield f"  {name}: text in {pluralize(filled, 'sample', 'samples', grouped=True)}"
                continue
            numbers = self.values[name].drop_null().to_numpy()
            spread = (
                "from {:.4g} to {:.4g}, median {:.4g}".format(*np.quantile(numbers, [0, 1, 0.5]))
                if len(numbers)
                else ""
            )
            yield f"  {name}: {spread or 'no values'}"
        for condition, samples in self.breaking.items():
            yield f"  {pluralize(samples, 'sample breaks', 'samples break', grouped=True)} the limit {condition}"
        for clip, error in islice(self.failed.items(), _LISTED):
            yield f"failed in {self.name}: {clip}: {error}"
        if len(self.failed) > _LISTED:
            yield f"and {len(self.failed) - _LISTED:,} more"
        if self.failed:
            folder = root / MEASURES_FOLDER / self.name
            yield f"to try these samples again, delete their parts in {folder} and run the same command again"


def format_repack_command(root: Path, results: Sequence[Measured]) -> str | None:
    """The command that drops the samples that failed or break a limit; None if there are none."""
    where = " AND ".join(result.where for result in results if result.where)
    return format_command("shards", "repack", root, "--out", "NEW", "--where", where) if where else None


def _condition(limit: MeasureBound) -> str:
    column = f"abs({quote_identifier(limit.column)})" if limit.absolute else quote_identifier(limit.column)
    return f"{column} {'<=' if limit.at_most else '>='} {repr(limit.value).removesuffix('.0')}"
