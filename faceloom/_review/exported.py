"""What the export of a build holds of each sample."""

from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom._review.clips import Clips
from faceloom._review.flags import Flags, flags
from faceloom.curation.exports._recaptioning import has_caption
from faceloom.curation.exports._recut import find_exported_twins
from faceloom.curation.exports.outcomes import SCHEMA, fragment_path, read_fragment
from faceloom.curation.exports.plan import ExportRecord
from faceloom.shards._format.left_out import REASONS
from faceloom.shards._format.nulls import null_where


@dataclass(frozen=True)
class Exported:
    """For each sample, whether it is ``listed`` for the trainer, and its prompt.

    ``unfit`` says why the export itself has left a sample out, or is null.
    """

    record: ExportRecord
    listed: Flags
    prompts: pa.Array
    unfit: pa.Array
    _rows: pa.Table
    _row_of_clip: pa.Array

    @classmethod
    def of(cls, dataset: Path, export: Path, record: ExportRecord, clips: Clips) -> "Exported":
        """Read it, as far as it is finished. Raises :class:`UserError` if it is damaged."""
        parts = [part for part in clips.samples["part"].unique().to_pylist() if fragment_path(export, part).is_file()]
        twins = find_exported_twins(dataset, export)
        needed = {*parts, *(old["part"] for old in twins.values())}
        tables = [SCHEMA.empty_table(), *(read_fragment(export, part) for part in needed)]
        rows = pa.concat_tables(tables, promote_options="permissive").combine_chunks()
        ids, earlier = clips.samples["clip_id"], pa.array([old["clip_id"] for old in twins.values()], pa.string())
        ids = pc.coalesce(earlier.take(pc.index_in(ids, pa.array(list(twins), pa.string()))), ids)
        at = pc.index_in(ids, rows["clip_id"]).combine_chunks()
        outcome, message, prompts = (rows[name].combine_chunks().take(at) for name in ("outcome", "message", "caption"))
        listed, said = flags(pc.equal(outcome, "exported")), message.fill_null("")
        by_dataset = np.any([flags(pc.starts_with(said, reason)) for reason in REASONS], axis=0)
        # Any other sample without a row is not cut yet.
        chooses = record.selection is not None or record.where is not None
        unchosen = chooses & flags(at.is_null()) & np.isin(clips.samples["part"], parts)
        unfit = pc.if_else(unchosen, "was not chosen for the export", null_where(listed | by_dataset, message))
        return cls(record, listed, prompts, unfit, rows, at)

    def has_caption(self, row: int, caption: str) -> bool:
        """Whether the prompt of the listed sample ``row`` was made from ``caption``."""
        (own,) = self._rows.slice(self._row_of_clip[row].as_py(), 1).to_pylist()
        return has_caption(self.record.target, own, caption)
