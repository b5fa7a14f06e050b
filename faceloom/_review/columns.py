"""Any column of the ledger, read when somebody asks for it. They are the columns that ``audit sql`` knows."""

import math
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.nulls import null_where
from faceloom._review.clips import ReviewClips
from faceloom._review.matches import SearchRanker
from faceloom.curation.rules.expressions import evaluate, statistics_in
from faceloom.curation.rules.statistics import statistics_under
from faceloom.curation.rules.table import find_rule
from faceloom.errors import UserError
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._selecting.sample_view import list_visible_columns

MAX_CONDITIONS = 8
_REMEMBERED = MAX_CONDITIONS + 2  # also the one that is being written, and the order
_USUAL = {
    "face_height_px": "face height (px)",
    "face_crop_share": "face size in the clip (0 to 1)",
    "picture_clear_px": "clear detail (px)",
    "sharpness": "sharpness",
    "picture_light": "brightness (0 to 255)",
    "yaw_p95_deg": "turn to the side (°)",
    "head_range_deg": "head movement (°)",
    "expression_strength": "strength of expression",
    "expression_activity": "change of expression (0 to 1)",
    "speaker_speaking_s": "speaking time (s)",
}


class ReviewColumns:
    """Those of the ``clips`` of ``dataset``."""

    def __init__(self, dataset: Path, clips: ReviewClips) -> None:
        self._dataset = dataset
        self._clips = clips
        self._read: dict[str, pa.Array] = {}
        self.matches = SearchRanker(dataset, clips)

    @cached_property
    def kinds(self) -> dict[str, str]:
        """``text`` or ``number`` by name. Lists are left out."""
        table = SampleTable(self._dataset)
        fields = (
            field
            for field in map(table.schema.field, list_visible_columns(table))
            if not pa.types.is_nested(field.type)
        )
        return {field.name: "text" if field.type in (pa.string(), pa.bool_()) else "number" for field in fields}

    def list_columns(self) -> list[dict[str, Any]]:
        """The name of each, with its meaning and unit if it is a statistic. The usual ones are first, with a ``label``."""
        known = statistics_under(self._clips.config)
        return [
            {
                "name": name,
                "label": _USUAL.get(name),
                "meaning": f"{known[name].meaning} ({known[name].unit})" if name in known else None,
            }
            for name in dict.fromkeys([*_USUAL, *sorted(self.kinds)])
            if name in self.kinds
        ]

    def read_column(self, name: str) -> pa.Array:
        """A text, a float or null for each sample. Raises :class:`UserError` if there is no such column."""
        if name not in self.kinds:
            raise UserError(f"the dataset has no column {name!r}")
        if name not in self._read:
            rows = SampleTable(self._dataset).read(["clip_id", name], "stored")
            values = rows[name].cast(pa.string() if self.kinds[name] == "text" else pa.float64(), safe=False)
            values = null_where(pc.is_null(values, nan_is_null=True), values)
            if len(self._read) == _REMEMBERED:
                del self._read[next(iter(self._read))]
            (self._read[name],) = self._clips.align_columns(pa.table({"clip_id": rows["clip_id"], "value": values}))
        self._read[name] = self._read.pop(name)  # the last to be forgotten
        return self._read[name]

    def apply_rule(self, name: str) -> tuple[pa.Array, float]:
        """The value of the rule ``name`` for each sample, and its limit. Raises :class:`UserError` for an unknown rule."""
        config = self._clips.config
        if (rule := find_rule(name, config)) is None:
            raise UserError(f"the dataset has no rule {name!r}")
        read = statistics_in(rule.value) & self.kinds.keys()
        columns = {each: self.read_column(each).to_numpy(zero_copy_only=False) for each in read}
        values = np.full(len(self._clips.samples), evaluate(rule.value, columns, config), np.float64)
        return pa.array(values, from_pandas=True), float(evaluate(rule.threshold, {}, config))

    def read_clip_values(self, row: int) -> dict[str, Any]:
        """The values that the sample ``row`` has, by column."""
        part, clip_id = (self._clips.samples[name][row].as_py() for name in ("part", "clip_id"))
        rows = SampleTable(self._dataset).read(sorted(self.kinds), "stored", [part])
        found = rows.filter(pc.equal(rows["clip_id"], clip_id)).to_pylist()[0]
        return {
            name: value
            for name, value in found.items()
            if value is not None and (not isinstance(value, float) or math.isfinite(value))
        }
