"""What the page shows of the columns that ``faceloom measure`` has added. ``assets/added.js`` draws it."""

import shlex
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.curation.audit.page.histograms import histogram
from faceloom.curation.audit.page.packing import pack_columns
from faceloom.curation.measure._said import WORDS_COLUMN
from faceloom.shards._measures import Column, MeasureRecord, read_measures, read_values, with_values
from faceloom.shards._where import identifier
from faceloom.shards.dataset import DatasetRecord

_VALUES_SHOWN = 8
_LONGEST = 120


def added_columns(
    dataset: Path, base: DatasetRecord, ledger: pa.Table, examples: Sequence[int], most_rows: int
) -> dict[str, Any]:
    """Each column with its distribution and its values in the rows ``examples``, and the packed values of the samples.

    Of more than ``most_rows`` samples, so many are drawn at random.
    """
    kept = pc.equal(ledger["outcome"], "kept").to_numpy()
    drawn = np.flatnonzero(kept)
    if len(drawn) > most_rows:
        drawn = np.sort(np.random.default_rng(0).choice(drawn, most_rows, replace=False))
    columns, packed, notes = [], [], []
    for record in read_measures(dataset):
        if why := record.shortfall(base):
            notes.append(why)
            continue
        rows = with_values(ledger.select(["clip_id"]), read_values(dataset, record))
        for column in record.columns:
            values = rows[column.name].combine_chunks()
            if values.null_count == len(values) or column.name == WORDS_COLUMN:
                continue
            numeric = column.kind in ("number", "integer")
            shown, numbers = _numbers(record, column, values, kept) if numeric else _words(record, column, values, kept)
            cells = values.take(pa.array(examples, pa.int64())).to_pylist()
            shown |= {
                "sql": identifier(column.name),
                "missing": int(np.isnan(numbers[kept]).sum()),
                "examples": [cell[:_LONGEST] if isinstance(cell, str) else cell for cell in cells],
            }
            columns.append(column.model_dump() | shown)
            packed.append(numbers[drawn])
    samples = {"samples": int(kept.sum()), "rows": len(drawn), "packed": pack_columns(packed)}
    return {"columns": columns, "notes": notes, "dataset": shlex.quote(str(dataset)), **samples}


def _numbers(
    record: MeasureRecord, column: Column, values: pa.Array, kept: npt.NDArray[np.bool_]
) -> tuple[dict[str, Any], npt.NDArray[np.float64]]:
    """The histogram, and the range that the limits of the measure allow."""
    numbers = values.cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False)
    limits = [limit for limit in record.limits if limit.column == column.name]
    lows = [limit.value for limit in limits if not limit.at_most and not limit.absolute]
    lows += [-limit.value for limit in limits if limit.at_most and limit.absolute]
    highs = [limit.value for limit in limits if limit.at_most]
    drawn = histogram(numbers, kept, [*lows, *highs], countable=column.kind == "integer")
    assert drawn is not None
    return {"histogram": asdict(drawn), "low": max(lows, default=None), "high": min(highs, default=None)}, numbers


def _words(
    record: MeasureRecord, column: Column, values: pa.Array, kept: npt.NDArray[np.bool_]
) -> tuple[dict[str, Any], npt.NDArray[np.float64]]:
    """The values that most samples have, with their counts. Each row gets the position of its value; others come last."""
    failures = column.name == record.failure_column
    counts = pc.value_counts(values.filter(pa.array(kept)).drop_null())
    order = np.argsort(-counts.field("counts").to_numpy(), kind="stable")[: 0 if failures else _VALUES_SHOWN]
    common = [one for one in counts.take(pa.array(order)).to_pylist() if len(str(one["values"])) <= _LONGEST]
    at = pc.index_in(values, pa.array([one["values"] for one in common], values.type)).fill_null(len(common))
    numbers = np.where(values.is_valid().to_numpy(zero_copy_only=False), at.to_numpy(), np.nan)
    others = int(np.sum(numbers[kept] == len(common)))
    return {
        "values": [[one["values"], one["counts"]] for one in common],
        "others": others,
        "failures": failures,
    }, numbers
