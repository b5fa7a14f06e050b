"""The stretches of footage that gave no sample."""

from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.building._overview.doubt import score_near_misses
from faceloom.curation._time.account import count_full_seconds
from faceloom.curation._time.reading import iter_stretch_batches
from faceloom.curation._time.table import SCHEMA
from faceloom.curation._time.words import MIN_PLAYED_STRETCH_S, label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.tracks import TAKEN_DOWN_RULE


class RejectedStretches:
    """``rows`` are those stretches of ``dataset`` that are long enough to be played, with their ``part`` and ``doubt``."""

    def __init__(self, dataset: Path, config: CurationConfig) -> None:
        self._config = config
        found = [SCHEMA.empty_table()]
        for batch in iter_stretch_batches(dataset):
            shown = (pc.field("outcome") != "kept") & (pc.field("t1_s") - pc.field("t0_s") >= MIN_PLAYED_STRETCH_S)
            found.append(batch.filter(shown & ~pc.field("rule").isin([TAKEN_DOWN_RULE])))
        rows = pa.concat_tables(found).combine_chunks()
        clips = dict(ClipTable(dataset).iter_blocks(["clip_id"]))
        parts = np.repeat(list(clips), [len(each) for each in clips.values()]).astype(np.int32)
        ids = pa.chunked_array([each["clip_id"].combine_chunks() for each in clips.values()], pa.string())
        rows = rows.append_column("part", pa.array(parts).take(pc.index_in(rows["clip_id"], ids)))
        self.rows = rows.append_column("doubt", [score_near_misses(rows)])

    def get_row(self, number: int) -> dict[str, Any]:
        """Raises :class:`UserError` if there is no such stretch."""
        if not 0 <= number < len(self.rows):
            raise UserError("this stretch is no longer in the dataset; reload the page")
        return dict(self.rows.slice(number, 1).to_pylist()[0])

    def find(self, name: str) -> dict[str, Any]:
        """The same for the id of a card."""
        return self.get_row(int(name) if name.isdecimal() and len(name) < 12 else -1)

    def list_reasons(self) -> list[dict[str, Any]]:
        """Each rule with its words and its number of stretches, the costliest first."""
        rows = self.rows.append_column("full", count_full_seconds(self.rows))
        sums = rows.group_by("rule").aggregate([("full", "sum"), ("outcome", "min"), ([], "count_all")])
        return [
            {
                "rule": each["rule"],
                "label": label_outcome(each["outcome_min"], each["rule"], self._config),
                "count": each["count_all"],
            }
            for each in sums.drop_null().sort_by([("full_sum", "descending")]).to_pylist()
        ]
