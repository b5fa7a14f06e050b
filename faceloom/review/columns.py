"""Read columns of the dataset on demand, so that the review page can filter and sort samples by them.

These are the columns that ``faceloom audit sql`` offers: those of the ledger, and those that are joined to it. A
*statistic* is a column of measured numbers, from which a rule computes its value.
"""

import math
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.nulls import null_where
from faceloom.curation.rules.descriptions import describe_statistic
from faceloom.curation.rules.expressions import evaluate, statistics_in
from faceloom.curation.rules.statistics import list_statistics
from faceloom.curation.rules.table import find_rule
from faceloom.errors import UserError
from faceloom.review.matches import SearchRanker
from faceloom.review.samples import ReviewSamples
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.query.sample_view import list_visible_columns

MAX_CONDITIONS = 8
"""The maximum length of a query's list of column conditions."""
_MAX_CACHED_COLUMNS = MAX_CONDITIONS + 2
"""Enough for a query's conditions, the condition that is still being typed, and the sort column."""
_COMMON_COLUMN_LABELS = {
    "face_height_px": "face height (px)",
    "face_crop_share": "face size in the crop (0 to 1)",
    "picture_clear_px": "clear detail (px)",
    "sharpness": "sharpness",
    "picture_light": "brightness (0 to 255)",
    "yaw_p95_deg": "head yaw (°)",
    "head_range_deg": "head movement (°)",
    "expression_strength": "expression strength",
    "expression_activity": "expression change (0 to 1)",
    "speaker_speaking_s": "speaking time (s)",
}
"""The labels of the most useful columns, which the page offers first."""


class ReviewColumns:
    """Reads columns for the samples of a review, and caches the most recently used ones.

    Attributes:
        matches: Scores and ranks the same samples for a search.
    """

    def __init__(self, dataset: Path, samples: ReviewSamples) -> None:
        self._dataset = dataset
        self._samples = samples
        self._cached_columns: dict[str, pa.Array] = {}
        self.matches = SearchRanker(dataset, samples)

    @cached_property
    def kinds(self) -> dict[str, str]:
        """The kind of each column by name: ``text`` for strings and booleans, and otherwise ``number``. Nested columns
        are omitted.
        """
        table = SampleTable(self._dataset)
        fields = (
            field
            for field in map(table.schema.field, list_visible_columns(table))
            if not pa.types.is_nested(field.type)
        )
        return {field.name: "text" if field.type in (pa.string(), pa.bool_()) else "number" for field in fields}

    def list_columns(self) -> list[dict[str, Any]]:
        """Return the ``name``, ``label`` and ``meaning`` of each column, the common ones first and the rest
        alphabetically.

        Only common columns have a label. Only statistics have a meaning, which includes their unit.
        """
        statistics = list_statistics(self._samples.config)
        return [
            {
                "name": name,
                "label": _COMMON_COLUMN_LABELS.get(name),
                "meaning": f"{describe_statistic(statistics[name], self._samples.config)} ({statistics[name].unit})"
                if name in statistics
                else None,
            }
            for name in dict.fromkeys([*_COMMON_COLUMN_LABELS, *sorted(self.kinds)])
            if name in self.kinds
        ]

    def read_column(self, name: str) -> pa.Array:
        """Return a column with one string or float per sample, and null for missing values and NaN.

        Raises:
            UserError: If there is no such column.
        """
        if name not in self.kinds:
            raise UserError(f"the dataset has no column {name!r}")

        # The scope ``stored`` includes the samples that are dropped or left out of training, which the page shows too.
        if name not in self._cached_columns:
            rows = SampleTable(self._dataset).read(["clip_id", name], "stored")
            values = rows[name].cast(pa.string() if self.kinds[name] == "text" else pa.float64(), safe=False)
            values = null_where(pc.is_null(values, nan_is_null=True), values)
            if len(self._cached_columns) == _MAX_CACHED_COLUMNS:
                del self._cached_columns[next(iter(self._cached_columns))]
            (self._cached_columns[name],) = self._samples.align_columns(
                pa.table({"clip_id": rows["clip_id"], "value": values})
            )
        self._cached_columns[name] = self._cached_columns.pop(name)  # Move it to the end, so that it is evicted last.
        return self._cached_columns[name]

    def apply_rule(self, name: str) -> tuple[pa.Array, float]:
        """Evaluate a rule, and return its value for each sample (null instead of NaN) and its threshold.

        Raises:
            UserError: If there is no such rule.
        """
        config = self._samples.config
        if (rule := find_rule(name, config)) is None:
            raise UserError(f"the dataset has no filter with the rule name {name!r}")

        # A rule's ``value`` is an expression over statistics and settings. Its ``threshold`` is evaluated from the
        # settings alone.
        statistic_names = statistics_in(rule.value) & self.kinds.keys()
        columns = {
            statistic: self.read_column(statistic).to_numpy(zero_copy_only=False) for statistic in statistic_names
        }
        values = np.full(len(self._samples.spans), evaluate(rule.value, columns, config), np.float64)
        return pa.array(values, from_pandas=True), float(evaluate(rule.threshold, {}, config))

    def read_sample_values(self, row: int) -> dict[str, Any]:
        """Return the values of the sample at ``row`` by column name, omitting nulls and numbers that are not finite."""
        # Read only the sample's block.
        block, clip_id = (self._samples.spans[name][row].as_py() for name in ("part", "clip_id"))
        rows = SampleTable(self._dataset).read(sorted(self.kinds), "stored", [block])
        sample = rows.filter(pc.equal(rows["clip_id"], clip_id)).to_pylist()[0]
        return {
            name: value
            for name, value in sample.items()
            if value is not None and (not isinstance(value, float) or math.isfinite(value))
        }
