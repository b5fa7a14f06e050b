"""Find what a training dataset shares with the validation data of its run.

``faceloom shards repack --hold-out-people`` writes two datasets, its *halves*: NAME and NAME-held-out. Both have the same
``repacked_from`` in their records.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.host.messages.commands import format_command
from faceloom.lineage.originals import UNREADABLE
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions import left_out
from faceloom.splits.earlier_sides import HELD_OUT_SUFFIX
from faceloom.splits.in_place import InPlaceSplit
from faceloom.splits.overlap import mask_shared_people
from faceloom.splits.sample_set import SampleSet
from faceloom.usable.footage import mask_shared_footage


class HeldOutSamples:
    """The validation data of a run. Its footage is never trained on, and neither are its people if they were held out.

    Args:
        root: The dataset that has the validation samples.
        data: The run's training datasets.
        split: The split of that dataset, if only one side of it is for validation.
    """

    def __init__(self, root: Path, data: Sequence[Path], split: InPlaceSplit | None = None) -> None:
        self._root = root
        self._data = data
        self._split = split
        self._record = DatasetRecord.load(root)

    def find_shared(self, table: SampleTable) -> tuple[pa.Table, str]:
        """Return a left-out row for each sample of a training dataset that is held out, and a phrase for these samples.

        Raises:
            UserError: If people are held out, and the dataset's faces cannot be compared with theirs.
        """
        # Two cases need no comparison. If the validation dataset is this very dataset, the run has split it, and its
        # lists separate the two sides. And the halves of a repack share nothing, and may be too large to compare at
        # every start.
        is_other_half = self._is_half(table.record) and self._root.name == table.root.name + HELD_OUT_SUFFIX
        if table.record.checksum == self._record.checksum or is_other_half:
            return left_out.SCHEMA.empty_table(), ""
        samples = SampleSet.from_table(table)
        is_shared = mask_shared_footage(samples, self._samples)
        phrase = f"whose footage is in the held-out set {self._root}"
        if self._holds_out_people:
            is_shared |= mask_shared_people(samples, self._samples, self._describe_way_out())
            phrase = f"whose footage or person may be in the held-out set {self._root}"
        return left_out.make_left_out_rows(samples.rows.filter(is_shared), left_out.HELD_OUT_REASON), phrase

    def _describe_way_out(self) -> str:
        """Say how to validate on the same samples, and hold out only their footage. A repack of a half is no half."""
        if self._split is not None:
            return (
                "split the latter with `faceloom shards repack --hold-out-people`, repack its held-out half once more, "
                "and pass that copy as --held-out"
            )
        copy = self._root.with_name(f"{self._root.name}-footage")
        command = format_command("shards", "repack", self._root, "--out", copy)
        return f"hold out only this footage: run `{command}`, and pass that copy as --held-out"

    @cached_property
    def _samples(self) -> SampleSet:
        """The validation samples."""
        return SampleSet.from_dataset(self._root) if self._split is None else self._split.held_out_samples

    @cached_property
    def _holds_out_people(self) -> bool:
        """Whether whole people were held out. A split of one person's footage holds out videos or time spans instead."""
        if self._split is not None:
            return self._split.split.by == "people"
        if not self._is_half(self._record):
            return False

        # A repack does not record the kind of its split, but its halves share a person only if there was no other.
        # Without the training half, the build tells.
        for root in (*self._data, self._root.with_name(self._root.name.removesuffix(HELD_OUT_SUFFIX))):
            with suppress(*UNREADABLE):
                record = DatasetRecord.load(root)
                if self._is_half(record) and record.checksum != self._record.checksum:
                    return not _share_person(SampleSet.from_dataset(root).rows, self._samples.rows)
        build_rows = SampleSet.from_dataset(self._samples.build).rows
        return self._samples.build == self._root or len(build_rows["person"].drop_null().unique()) != 1

    def _is_half(self, record: DatasetRecord) -> bool:
        """Return whether a dataset is a half of the repack that has made the validation dataset."""
        origin = self._record.config.get("repacked_from", {})
        return "hold_out_people" in origin and record.config.get("repacked_from") == origin


def _share_person(rows: pa.Table, other_rows: pa.Table) -> bool:
    """Return whether two tables of samples of one build have a person in common, by clustering or by the user's list."""
    return any(
        pc.any(pc.is_in(rows[name].filter(pc.not_equal(rows[name], "")), other_rows[name])).as_py()
        for name in {"person", "person_id"}.intersection(rows.column_names, other_rows.column_names)
    )
