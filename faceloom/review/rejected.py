"""List the footage that gave no sample, for the review page's view of rejected stretches."""

from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.builder.overview.near_misses import score_near_misses
from faceloom.curation.accounting.account import count_full_seconds
from faceloom.curation.accounting.stretch_reader import iter_stretch_batches
from faceloom.curation.accounting.table import SCHEMA
from faceloom.curation.accounting.words import MIN_PLAYED_STRETCH_S, label_outcome
from faceloom.curation.config import CurationConfig
from faceloom.errors import UserError
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.format.source_identity import SourceNames
from faceloom.shards.format.tracks import TAKEN_DOWN_RULE


class RejectedStretches:
    """The stretches of a dataset that were not kept, are long enough to be played, and were not removed by a takedown.

    Args:
        samples: The dataset's samples, with whose sources those of the stretches must not be confused.

    Attributes:
        source_names: Gives the name by which the page calls the source of a stretch, which may have no face.
        rows: The table of these stretches, with two added columns. ``part`` is the number of the stretch's block, and
            ``doubt`` is near 1 if the stretch only just failed its rule.
    """

    def __init__(self, dataset: Path, config: CurationConfig, samples: pa.Table) -> None:
        self._config = config
        tables = [SCHEMA.empty_table()]
        for batch in iter_stretch_batches(dataset):
            is_shown = (pc.field("outcome") != "kept") & (pc.field("t1_s") - pc.field("t0_s") >= MIN_PLAYED_STRETCH_S)
            tables.append(batch.filter(is_shown & ~pc.field("rule").isin([TAKEN_DOWN_RULE])))
        rows = pa.concat_tables(tables).combine_chunks()

        # Look up the block of each stretch by its ``clip_id``.
        rows_by_block = dict(LedgerTable(dataset).iter_blocks(["clip_id"]))
        blocks = np.repeat(list(rows_by_block), [len(block_rows) for block_rows in rows_by_block.values()]).astype(
            np.int32
        )
        clip_ids = pa.chunked_array(
            [block_rows["clip_id"].combine_chunks() for block_rows in rows_by_block.values()], pa.string()
        )
        rows = rows.append_column("part", pa.array(blocks).take(pc.index_in(rows["clip_id"], clip_ids)))
        self.rows = rows.append_column("doubt", [score_near_misses(rows)])
        self.source_names = SourceNames.from_rows(rows, samples)

    def get_row(self, row: int) -> dict[str, Any]:
        """Return the stretch with this row number. Raise :class:`UserError` if there is none."""
        if not 0 <= row < len(self.rows):
            raise UserError("this time span is no longer in the dataset; reload the page")
        return dict(self.rows.slice(row, 1).to_pylist()[0])

    def find(self, name: str) -> dict[str, Any]:
        """Return the stretch that the page shows under this id, which is its row number. Raise :class:`UserError` if
        there is none.
        """
        return self.get_row(int(name) if name.isdecimal() and len(name) < 12 else -1)

    def list_reasons(self) -> list[dict[str, Any]]:
        """Return each ``rule`` with its ``label`` and its ``count`` of stretches, sorted by that count, and then by the
        footage lost.
        """
        # The lost footage is measured in seconds, counting each person in view separately, and time without anybody
        # once.
        rows = self.rows.append_column("full", count_full_seconds(self.rows))
        totals_by_rule = rows.group_by("rule").aggregate([("full", "sum"), ("outcome", "min"), ([], "count_all")])
        return [
            {
                "rule": totals["rule"],
                "label": label_outcome(totals["outcome_min"], totals["rule"], self._config),
                "count": totals["count_all"],
            }
            for totals in totals_by_rule.drop_null()
            .sort_by([("count_all", "descending"), ("full_sum", "descending")])
            .to_pylist()
        ]
