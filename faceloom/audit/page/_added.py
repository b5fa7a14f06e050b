"""What the page shows of the columns that ``faceloom measure`` has added. ``assets/added.js`` draws it."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.audit.page.histograms import _HistogramBuilder
from faceloom.audit.page.packing import pack_columns
from faceloom.curation._audio.said import WORDS_COLUMN
from faceloom.host._commands import quote_path
from faceloom.shards._contents.batches import locate_rows_in_batch
from faceloom.shards._contents.clips import PART_COLUMN, ROW_COLUMN
from faceloom.shards._selecting.scratch_sql import ScratchDatabase
from faceloom.shards._selecting.where import quote_identifier
from faceloom.shards._side_tables.measures import (
    MeasureColumn,
    MeasureRecord,
    join_measure_values,
    read_measure_values,
    read_measures,
)
from faceloom.shards.dataset import DatasetRecord

_VALUES_SHOWN = 8
_LONGEST = 120
_Flags = npt.NDArray[np.bool_]
_Floats = npt.NDArray[np.float64]


def collect_added_values(dataset: Path, measures: Sequence[MeasureRecord], batch: pa.Table) -> dict[str, pa.Table]:
    """The rows that each of ``measures`` has for the fragments of ``batch``, by its name."""
    parts = pc.unique(batch[PART_COLUMN]).to_pylist()
    return {
        name: read_measure_values(dataset, each, parts) for name, each in {each.name: each for each in measures}.items()
    }


class AddedColumns:
    """Each column's distribution, its values in the examples, and the packed values of the samples.

    All batches go to :meth:`survey`, and after :meth:`choose` to :meth:`count`, with the :func:`collect_added_values` ``measures``.
    """

    def __init__(self, dataset: Path, base: DatasetRecord, scratch: ScratchDatabase) -> None:
        records = read_measures(dataset)
        self.measures = [record for record in records if not record.explain_unusable(base)]
        self._dataset, self._notes = dataset, [why for record in records if (why := record.explain_unusable(base))]
        self._columns: list[_Shown] = []
        for record in self.measures:
            for column in record.columns:
                if column.name != WORDS_COLUMN:
                    numeric = column.kind in ("number", "integer")
                    table = f"words_{len(self._columns)}"
                    counts = _Numbers(record, column) if numeric else _Words(record, column, scratch, table)
                    self._columns.append(_Shown(record.name, column, counts))
        self._samples = 0
        self._drawn = self._examples = np.zeros(0, np.int64)

    def survey(self, batch: pa.Table, values: Mapping[str, pa.Table]) -> None:
        """Note the range or the words of each column."""
        for shown, cells, kept in self._cells(batch, values):
            shown.filled |= cells.null_count < len(cells)
            shown.counts.survey(cells, kept, batch[ROW_COLUMN][0].as_py())

    def choose(self, kept: _Flags, examples: Sequence[int], most_rows: int) -> None:
        """``kept[N]`` marks the samples among all rows. Of more than ``most_rows``, so many are drawn at random."""
        self._columns = [shown for shown in self._columns if shown.filled]
        self._drawn, self._examples = np.flatnonzero(kept), np.array(examples, np.int64)
        self._samples = len(self._drawn)
        if self._samples > most_rows:
            self._drawn = np.sort(np.random.default_rng(0).choice(self._drawn, most_rows, replace=False))

    def count(self, batch: pa.Table, values: Mapping[str, pa.Table]) -> None:
        """Count the values, and take those of the chosen rows."""
        drawn = locate_rows_in_batch(batch, self._drawn)
        examples = locate_rows_in_batch(batch, np.sort(self._examples))
        for shown, cells, kept in self._cells(batch, values):
            numbers = shown.counts.count(cells, kept)
            shown.missing += int(np.isnan(numbers[kept]).sum())
            shown.drawn.append(numbers[drawn])
            shown.examples |= zip(
                batch[ROW_COLUMN].take(examples).to_pylist(), cells.take(examples).to_pylist(), strict=True
            )

    def as_json(self) -> dict[str, Any]:
        """What the page gets."""
        columns = []
        for shown in self._columns:
            cells = [shown.examples[row] for row in self._examples.tolist()]
            more = {
                "sql": quote_identifier(shown.column.name),
                "missing": shown.missing,
                "examples": [cell[:_LONGEST] if isinstance(cell, str) else cell for cell in cells],
            }
            columns.append(shown.column.model_dump() | shown.counts.as_json() | more)
        packed = pack_columns([np.concatenate(shown.drawn) for shown in self._columns])
        samples = {"samples": self._samples, "rows": len(self._drawn), "packed": packed}
        return {"columns": columns, "notes": self._notes, "dataset": quote_path(self._dataset), **samples}

    def _cells(self, batch: pa.Table, values: Mapping[str, pa.Table]) -> Iterator[tuple["_Shown", pa.Array, _Flags]]:
        rows = {each.name: join_measure_values(batch.select(["clip_id"]), values[each.name]) for each in self.measures}
        kept = pc.equal(batch["outcome"], "kept").to_numpy()
        for shown in self._columns:
            yield shown, rows[shown.measure][shown.column.name].combine_chunks(), kept


class _Shown:
    """What is known of a column so far. ``filled`` is whether any row has a value."""

    def __init__(self, measure: str, column: MeasureColumn, counts: "_Numbers | _Words") -> None:
        self.measure = measure
        self.column = column
        self.counts = counts
        self.filled = False
        self.missing = 0
        self.drawn: list[_Floats] = []
        self.examples: dict[int, Any] = {}


class _Numbers:
    """The histogram, and the range that the limits of the measure allow."""

    def __init__(self, record: MeasureRecord, column: MeasureColumn) -> None:
        limits = [limit for limit in record.limits if limit.column == column.name]
        self._lows = [limit.value for limit in limits if not limit.at_most and not limit.absolute]
        self._lows += [-limit.value for limit in limits if limit.at_most and limit.absolute]
        self._highs = [limit.value for limit in limits if limit.at_most]
        self._counting = _HistogramBuilder([*self._lows, *self._highs], countable=column.kind == "integer")

    def survey(self, cells: pa.Array, _kept: _Flags, _start: int) -> None:
        self._counting.survey(self._numbers(cells))

    def count(self, cells: pa.Array, kept: _Flags) -> _Floats:
        numbers = self._numbers(cells)
        self._counting.count(numbers, kept)
        return numbers

    def as_json(self) -> dict[str, Any]:
        drawn = self._counting.histogram
        assert drawn is not None
        low = max(self._lows, default=None)
        high = min(self._highs, default=None)
        return {"histogram": asdict(drawn), "low": low, "high": high}

    @staticmethod
    def _numbers(cells: pa.Array) -> _Floats:
        return np.asarray(cells.cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False))


class _Words:
    """The values that most samples have, with their counts. Every sample may have another, so ``table`` holds them."""

    def __init__(self, record: MeasureRecord, column: MeasureColumn, scratch: ScratchDatabase, table: str) -> None:
        self._failures = column.name == record.failure_column
        self._scratch = scratch
        self._table = table
        self._others = 0

    def survey(self, cells: pa.Array, kept: _Flags, start: int) -> None:
        if not self._failures:
            word, samples = pc.value_counts(cells.filter(kept).drop_null()).flatten()
            seen = start + np.arange(len(word))
            self._scratch.append(self._table, pa.table({"word": word, "samples": samples, "seen": seen}))

    @cached_property
    def _common(self) -> list[list[Any]]:
        query = (
            f"SELECT word, sum(samples)::BIGINT AS samples FROM {self._table} "  # noqa: S608
            f"GROUP BY word ORDER BY 2 DESC, min(seen) LIMIT {_VALUES_SHOWN}"
        )
        rows = [] if self._failures else [row for some in self._scratch.select(query) for row in some.to_pylist()]
        return [[row["word"], row["samples"]] for row in rows if len(str(row["word"])) <= _LONGEST]

    def count(self, cells: pa.Array, kept: _Flags) -> _Floats:
        """Each row gets the position of its value; others come last."""
        at = pc.index_in(cells, pa.array([word for word, _ in self._common], cells.type)).fill_null(len(self._common))
        numbers = np.where(cells.is_valid().to_numpy(zero_copy_only=False), at.to_numpy(), np.nan)
        self._others += int(np.sum(numbers[kept] == len(self._common)))
        return numbers

    def as_json(self) -> dict[str, Any]:
        return {"values": self._common, "others": self._others, "failures": self._failures}
