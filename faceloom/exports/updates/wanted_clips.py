"""Work out which samples an existing export wants, and why it leaves out the others.

Some of this depends on what the export already has:

- A *worse copy* is a near-duplicate of a better sample. It is wanted only if the better one cannot be exported.
- A *twin* is a sample that the export already has under an earlier id. Ids change when a reviewer trims a neighbouring
  clip. The clip with the earlier id *stands in* for it.
"""

from collections.abc import Callable, Iterator
from functools import cached_property
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.id_index import is_among
from faceloom.exports.outcomes import STATE_COLUMNS
from faceloom.exports.references.samples import ChosenClipsByBlock
from faceloom.exports.selection.left_out import SCHEMA, ExportExclusions
from faceloom.exports.selection.silence import find_surplus
from faceloom.exports.split import ExportSplit
from faceloom.exports.states import NO_SIDE_MESSAGE, SET_ASIDE_STATES, STATES_WITH_FILES, ClipExportState, read_state
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import filter_still_left_out
from faceloom.shards.decisions.trims import find_renamed_samples
from faceloom.usable.samples import find_usable_samples


class WantedClips:
    """The samples that an export includes and leaves out.

    Args:
        base: The dataset's record.
        blocks: The blocks that have a fragment and are not stale.
        read_fragment: Returns the fragment of a block.
        chosen: The ids of the clips that the export's condition or selection includes in each block, if they are known.
        silent_share: The maximum fraction of clips in which the person is silent or listens, if the export has one.
    """

    def __init__(
        self,
        dataset: Path,
        base: DatasetRecord,
        blocks: list[int],
        read_fragment: Callable[[int], pa.Table],
        chosen: ChosenClipsByBlock,
        split: ExportSplit | None,
        silent_share: float | None,
    ) -> None:
        self._dataset = dataset
        self._base = base
        self._blocks = blocks
        self._read_fragment = read_fragment
        self._split = split
        self.chosen_ids = None if chosen is None else frozenset[str]().union(*chosen)
        """The ids of the chosen clips of all blocks, including those that stand in for twins. None if no choice was
        passed.
        """
        # A takedown must be able to update an export even if the dataset has lost a file that this does not need.
        table = SampleTable(dataset, base, blocks=range(base.manifest.blocks), checks_files=False)
        self.side_tables = find_usable_samples([table], work="update")[0].table.sources
        """The dataset's tables of samples that are left out, dropped or replaced."""
        self.left_out = self._find_exclusions()
        """The reason for each sample that the export leaves out."""
        self.stand_in_ids = set(self._substitute_twins())
        """The earlier ids of the exported or set-aside clips that stand in for their twins."""
        if self.chosen_ids is not None:
            self.chosen_ids |= self.stand_in_ids
        if silent_share is not None:
            self._limit_silence(silent_share)

    def _find_exclusions(self) -> ExportExclusions:
        """Return the samples that the dataset leaves out, apart from the near-duplicates that the export needs, and those
        that are on neither side of the split.

        A worse copy is needed if its better clip is not chosen, has failed or is unfit for the trainer.
        """
        left_out = self.side_tables.left_out
        unavailable_ids = set[str]()

        # The column `instead` lists the better samples that take a worse copy's place. It is null for all other
        # reasons.
        if len(better_ids := left_out["instead"].combine_chunks().flatten()):
            unavailable_ids = set() if self.chosen_ids is None else set(better_ids.to_pylist()) - self.chosen_ids
            unavailable_ids |= self._unusable_ids
        rows = filter_still_left_out(left_out, pa.array(unavailable_ids, pa.string()))

        # The barred samples are the dropped and the replaced ones, and the worse copies of the dropped ones.
        states = pc.if_else(
            is_among(rows["clip_id"], self.side_tables.barred["clip_id"]),
            ClipExportState.DROPPED,
            ClipExportState.UNWANTED,
        )
        exclusions = pa.table([rows["clip_id"], rows["part"], states, rows["reason"]], SCHEMA)
        if self._split is not None:
            excluded = self._split.excluded
            reason = (pa.repeat(str(cell), len(excluded)) for cell in (ClipExportState.UNWANTED, NO_SIDE_MESSAGE))
            other_rows = exclusions.filter(pc.invert(is_among(exclusions["clip_id"], excluded["clip_id"])))
            exclusions = pa.concat_tables([other_rows, pa.table([*excluded.columns, *reason], SCHEMA)])
        return ExportExclusions(exclusions)

    def _limit_silence(self, max_fraction: float) -> None:
        """Leave out the clips of silent or listening people that exceed the maximum fraction.

        A dropped clip still counts in this calculation, so that dropping a clip changes no other.
        """
        rows = self.left_out.rows
        dropped_ids = self.side_tables.dropped["clip_id"]
        absent_ids = self._unusable_ids.union(
            rows["clip_id"].filter(pc.invert(is_among(rows["clip_id"], dropped_ids))).to_pylist()
        )
        surplus = find_surplus(SampleTable(self._dataset, self._base), max_fraction, self.chosen_ids, absent_ids)
        self.left_out = ExportExclusions(
            pa.concat_tables([rows, surplus.filter(pc.invert(is_among(surplus["clip_id"], dropped_ids)))])
        )

    def _substitute_twins(self) -> Iterator[str]:
        """Let clips that already have files stand in for the identical samples with new ids, and yield the old ids.

        The exclusions are updated so that each such new id is left out instead of the old one. This happens only once
        the generator is exhausted.
        """
        if not (twins := find_renamed_samples(self._dataset, self.side_tables.replaced)):
            return
        blocks = {row["part"] for pair in twins for row in pair}
        rows = (row for block in blocks.intersection(self._blocks) for row in self._read_fragment(block).to_pylist())
        states = {row["clip_id"]: state for row in rows if (state := read_state(row)) in STATES_WITH_FILES}
        pairs = [
            (old_sample["clip_id"], new_sample["clip_id"], new_sample["part"])
            for old_sample, new_sample in twins
            if old_sample["clip_id"] in states
        ]
        left_out_ids = {clip_id for block in blocks for clip_id in self.left_out.get_block_reasons(block)}

        # If several old clips match one sample, prefer an exported clip to one that is set aside.
        twin_rows_by_old_id = {}
        for old_sample, new_sample, block in sorted(pairs, key=lambda pair: states[pair[0]] in SET_ASIDE_STATES):
            is_wanted = new_sample not in left_out_ids and (self.chosen_ids is None or new_sample in self.chosen_ids)
            if is_wanted and new_sample not in states and old_sample in left_out_ids:
                # Swap the two: the old id is wanted again, and the new one is left out.
                left_out_ids ^= {old_sample, new_sample}
                twin_rows_by_old_id[old_sample] = {
                    "clip_id": new_sample,
                    "part": block,
                    "state": ClipExportState.TWIN,
                    "message": f"is exported as {old_sample}",
                }

        other_rows = self.left_out.rows.filter(~pc.field("clip_id").isin(pa.array([*twin_rows_by_old_id], pa.string())))
        self.left_out = ExportExclusions(
            pa.concat_tables([other_rows, pa.Table.from_pylist([*twin_rows_by_old_id.values()], SCHEMA)])
        )
        yield from twin_rows_by_old_id

    @cached_property
    def _unusable_ids(self) -> set[str]:
        """The ids of the clips that have failed, or that the trainer cannot use."""
        return {
            row["clip_id"]
            for rows in map(self._read_fragment, self._blocks)
            for row in rows.select(STATE_COLUMNS).filter(pc.not_equal(rows["outcome"], "exported")).to_pylist()
            if read_state(row) in (ClipExportState.FAILED, ClipExportState.UNFIT)
        }
