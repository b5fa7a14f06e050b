"""Summarise, for the audit page, the columns that ``faceloom measure`` has added to a dataset.

A measure's values are stored per block, beside the ledger. Numeric columns get a histogram, and other columns a list of
their most frequent values. ``assets/added.js`` draws both. The column with a transcript's words is left out.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags, Floats
from faceloom.audit.page.compression import pack_columns
from faceloom.audit.page.histograms import HistogramBuilder
from faceloom.curation.audio.transcript import WORDS_COLUMN
from faceloom.host.messages.commands import quote_path
from faceloom.shards.contents.batches import locate_rows_in_batch
from faceloom.shards.contents.ledger_table import BLOCK_COLUMN, ROW_COLUMN
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.query.scratch_sql import ScratchDatabase
from faceloom.shards.query.where import quote_identifier
from faceloom.shards.side_tables.measures import (
    MeasureColumn,
    MeasureRecord,
    join_measure_values,
    read_measure_values,
    read_measures,
)

_MAX_LISTED_VALUES = 8
"""The number of most frequent values that are listed for a non-numeric column."""
_MAX_TEXT_LENGTH = 120
"""The longest text that is shown, in characters. An example's text is truncated, and a longer frequent value is not
listed.
"""


def collect_added_values(dataset: Path, measures: Sequence[MeasureRecord], batch: pa.Table) -> dict[str, pa.Table]:
    """Read the values that each measure has stored for the blocks that occur in a batch of ledger rows.

    Returns:
        One table per measure, by the measure's name. A measure that is listed twice is read once.
    """
    blocks = pc.unique(batch[BLOCK_COLUMN]).to_pylist()
    return {
        name: read_measure_values(dataset, measure, blocks)
        for name, measure in {measure.name: measure for measure in measures}.items()
    }


class AddedColumns:
    """Collects each added column's distribution, its values in the page's examples, and its values in the samples.

    The ledger is read twice. Pass every batch to :meth:`survey`, call :meth:`choose`, and then pass every batch to
    :meth:`count`. Both passes also take the result of :func:`collect_added_values` for the batch.

    Args:
        base: The dataset's own record, against which each measure is checked.
        scratch: A temporary SQL database for the value counts.

    Attributes:
        measures: The measures whose values can be used with this dataset. The page gets a note for each of the others,
            which are unfinished, or were computed before the dataset grew or was curated again.
    """

    def __init__(self, dataset: Path, base: DatasetRecord, scratch: ScratchDatabase) -> None:
        records = read_measures(dataset)
        self.measures = [record for record in records if not record.explain_unusable(base)]
        self._dataset = dataset
        self._notes = [reason for record in records if (reason := record.explain_unusable(base))]
        self._columns: list[_ColumnSummary] = []
        for record in self.measures:
            for column in record.columns:
                if column.name != WORDS_COLUMN:
                    is_numeric = column.kind in ("number", "integer")
                    table_name = f"words_{len(self._columns)}"
                    tally = (
                        _NumericTally(record, column)
                        if is_numeric
                        else _CategoryTally(record, column, scratch, table_name)
                    )
                    self._columns.append(_ColumnSummary(record.name, column, tally))
        self._samples = 0
        self._sampled_rows = np.zeros(0, np.int64)
        self._example_rows: Sequence[int | None] = ()

    def survey(self, batch: pa.Table, values: Mapping[str, pa.Table]) -> None:
        """Record the value range of each numeric column, and the value counts of the others, in the first pass."""
        for summary, cells, is_kept in self._iter_column_cells(batch, values):
            summary.filled |= cells.null_count < len(cells)
            summary.counts.survey(cells, is_kept, batch[ROW_COLUMN][0].as_py())

    def choose(self, kept: Flags, examples: Sequence[int | None], max_rows: int) -> None:
        """Discard the empty columns, and choose the rows whose values are embedded in the page.

        Args:
            kept: For each ledger row, whether it is a sample, ``[N]``.
            examples: The ledger row numbers of the page's examples, in the page's order. An example with None gets no
                values.
            max_rows: If there are more samples than this, a seeded random subset of this size is embedded.
        """
        self._columns = [summary for summary in self._columns if summary.filled]
        self._sampled_rows = np.flatnonzero(kept)
        self._example_rows = examples
        self._samples = len(self._sampled_rows)
        if self._samples > max_rows:
            self._sampled_rows = np.sort(np.random.default_rng(0).choice(self._sampled_rows, max_rows, replace=False))

    def count(self, batch: pa.Table, values: Mapping[str, pa.Table]) -> None:
        """Count the values of a batch, and collect those of the chosen rows, in the second pass."""
        sampled_indices = locate_rows_in_batch(batch, self._sampled_rows)
        example_rows = np.array(sorted({row for row in self._example_rows if row is not None}), np.int64)
        example_indices = locate_rows_in_batch(batch, example_rows)
        for summary, cells, is_kept in self._iter_column_cells(batch, values):
            numbers = summary.counts.count(cells, is_kept)
            summary.missing += int(np.isnan(numbers[is_kept]).sum())
            summary.drawn.append(numbers[sampled_indices])
            summary.examples |= zip(
                batch[ROW_COLUMN].take(example_indices).to_pylist(),
                cells.take(example_indices).to_pylist(),
                strict=True,
            )

    def as_json(self) -> dict[str, Any]:
        """Return the summary and the packed values of every column, as the JSON data for ``assets/added.js``."""
        columns = []
        for summary in self._columns:
            cells = [None if row is None else summary.examples[row] for row in self._example_rows]
            details = {
                "sql": quote_identifier(summary.column.name),
                "missing": summary.missing,
                "examples": [cell[:_MAX_TEXT_LENGTH] if isinstance(cell, str) else cell for cell in cells],
            }
            columns.append(summary.column.model_dump() | summary.counts.as_json() | details)
        packed = pack_columns([np.concatenate(summary.drawn) for summary in self._columns])
        samples = {"samples": self._samples, "rows": len(self._sampled_rows), "packed": packed}
        return {"columns": columns, "notes": self._notes, "dataset": quote_path(self._dataset), **samples}

    def _iter_column_cells(
        self, batch: pa.Table, values: Mapping[str, pa.Table]
    ) -> Iterator[tuple["_ColumnSummary", pa.Array, Flags]]:
        """Yield each column's summary, its value in each row of ``batch``, and a mask of the rows that are samples."""
        rows_by_measure = {
            measure.name: join_measure_values(batch.select(["clip_id"]), values[measure.name])
            for measure in self.measures
        }
        is_kept = pc.equal(batch["outcome"], "kept").to_numpy()
        for summary in self._columns:
            yield summary, rows_by_measure[summary.measure][summary.column.name].combine_chunks(), is_kept


class _ColumnSummary:
    """The data that has been collected for one added column so far.

    Attributes:
        measure: The name of the measure that the column belongs to.
        counts: The distribution of the column's values.
        filled: Whether any row has a value.
        missing: The number of samples without a value.
        drawn: The values of the rows that are embedded in the page, as one array of numbers per batch.
        examples: The values of the page's examples, by ledger row number.
    """

    def __init__(self, measure: str, column: MeasureColumn, counts: "_NumericTally | _CategoryTally") -> None:
        self.measure = measure
        self.column = column
        self.counts = counts
        self.filled = False
        self.missing = 0
        self.drawn: list[Floats] = []
        self.examples: dict[int, Any] = {}


class _NumericTally:
    """The histogram of a numeric column, and the range of values that the measure's thresholds allow."""

    def __init__(self, record: MeasureRecord, column: MeasureColumn) -> None:
        # A limit is a maximum if `at_most` is set, and otherwise a minimum. With `absolute`, it bounds the magnitude:
        # such a maximum also gives a lower bound, and such a minimum cannot be shown as one range.
        limits = [limit for limit in record.limits if limit.column == column.name]
        self._lower_limits = [limit.value for limit in limits if not limit.at_most and not limit.absolute]
        self._lower_limits += [-limit.value for limit in limits if limit.at_most and limit.absolute]
        self._upper_limits = [limit.value for limit in limits if limit.at_most]
        self._histogram_builder = HistogramBuilder(
            [*self._lower_limits, *self._upper_limits], countable=column.kind == "integer"
        )

    def survey(self, cells: pa.Array, _is_kept: Flags, _start: int) -> None:
        """Record the range of a batch's values, in the first pass."""
        self._histogram_builder.survey(self._to_floats(cells))

    def count(self, cells: pa.Array, is_kept: Flags) -> Floats:
        """Add a batch's values to the histogram, and return them as floats with NaN for null."""
        numbers = self._to_floats(cells)
        self._histogram_builder.count(numbers, is_kept)
        return numbers

    def as_json(self) -> dict[str, Any]:
        """Return the histogram, and the strictest lower and upper threshold, which are None where there is none."""
        histogram = self._histogram_builder.histogram
        assert histogram is not None
        low = max(self._lower_limits, default=None)
        high = min(self._upper_limits, default=None)
        return {"histogram": asdict(histogram), "low": low, "high": high}

    @staticmethod
    def _to_floats(cells: pa.Array) -> Floats:
        """Convert a column to float64, with NaN for null."""
        return np.asarray(cells.cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False))


class _CategoryTally:
    """The most frequent values of a non-numeric column, with the number of samples that have each.

    Every sample may have a different value, so the counts are kept in the scratch database, in the table named
    ``table``. No values are listed for the column in which a measure stores its error messages.
    """

    def __init__(self, record: MeasureRecord, column: MeasureColumn, scratch: ScratchDatabase, table: str) -> None:
        self._is_failure_column = column.name == record.failure_column
        self._scratch = scratch
        self._table = table
        self._num_others = 0

    def survey(self, cells: pa.Array, is_kept: Flags, first_row: int) -> None:
        """Store the value counts of a batch's samples, in the first pass.

        Args:
            first_row: The ledger row number at which the batch starts. Values with equal counts are listed in the order
                in which they first occur.
        """
        if not self._is_failure_column:
            words, sample_counts = pc.value_counts(cells.filter(is_kept).drop_null()).flatten()
            first_seen_ranks = first_row + np.arange(len(words))
            self._scratch.append(
                self._table, pa.table({"word": words, "samples": sample_counts, "seen": first_seen_ranks})
            )

    @cached_property
    def _frequent_values(self) -> list[list[Any]]:
        """The ``[value, number of samples]`` pairs to list, most frequent first. Read it only after the first pass."""
        query = (
            f"SELECT word, sum(samples)::BIGINT AS samples FROM {self._table} "  # noqa: S608
            f"GROUP BY word ORDER BY 2 DESC, min(seen) LIMIT {_MAX_LISTED_VALUES}"
        )
        rows = (
            []
            if self._is_failure_column
            else [row for table in self._scratch.select(query) for row in table.to_pylist()]
        )
        return [[row["word"], row["samples"]] for row in rows if len(str(row["word"])) <= _MAX_TEXT_LENGTH]

    def count(self, cells: pa.Array, is_kept: Flags) -> Floats:
        """Count the samples whose value is not listed, and return each row's value encoded as a number.

        The number is the value's index in the list of frequent values. It is the length of that list for any other
        value, and NaN for null.
        """
        value_indices = pc.index_in(cells, pa.array([word for word, _ in self._frequent_values], cells.type)).fill_null(
            len(self._frequent_values)
        )
        numbers = np.where(cells.is_valid().to_numpy(zero_copy_only=False), value_indices.to_numpy(), np.nan)
        self._num_others += int(np.sum(numbers[is_kept] == len(self._frequent_values)))
        return numbers

    def as_json(self) -> dict[str, Any]:
        """Return the frequent values, the number of samples with other values, and whether the column holds error
        messages.
        """
        return {"values": self._frequent_values, "others": self._num_others, "failures": self._is_failure_column}
