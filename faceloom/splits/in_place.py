"""Split a dataset into training and validation samples without copying it.

Each side is described by the list of the samples that its reader skips. The result is the same as that of a repack,
which copies the two sides into new datasets, except that training reads no audio, and so keeps the samples in which a
held-out person is heard.

Such a skip list maps a dataset's checksum, and then the number of a block, to space-separated sample ids. The checksum
changes when the dataset grows or loses footage, and ``record.continues`` has the earlier ones. A sample with
``NO_SIDE`` is used for neither training nor validation.
"""

from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host.messages.plural import pluralize
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import group_ids_by_block
from faceloom.shards.reading.skipped import SkippedSamples, serialise_skipped
from faceloom.splits.held_out_groups import HELD_OUT_SIDE, NO_SIDE, TRAINING_SIDE
from faceloom.splits.sample_set import SampleSet
from faceloom.splits.split import HoldOutSplit, split_people


@dataclass(frozen=True)
class InPlaceSplit:
    """The result of :func:`split_in_place`.

    Attributes:
        data: The samples that training skips.
        held_out: The samples that validation skips.
        held_out_samples: The samples that validation gets.
        split: The side of each sample, which the caller can store.
        notes: Messages for the user.
    """

    data: SkippedSamples
    held_out: SkippedSamples
    held_out_samples: SampleSet
    split: HoldOutSplit
    notes: tuple[str, ...]


def split_in_place(
    root: Path,
    out: Path,
    fraction: float,
    before: tuple[SkippedSamples, SkippedSamples] = ({}, {}),
) -> InPlaceSplit:
    """Split the dataset ``root`` as a repack to ``out`` with ``--shuffle 0`` would. Nothing is written.

    Args:
        fraction: The approximate fraction of the samples to hold out.
        before: The ``data`` and ``held_out`` of an earlier :class:`InPlaceSplit` that this one continues.

    Raises:
        UserError: If the dataset cannot be split.
    """
    samples = SampleSet.from_dataset(root)
    if not len(samples.rows):
        raise UserError(f"{root} has no samples to train on; add more footage to it, or train without this dataset")
    table = samples.table
    rows = samples.rows

    # Recover the earlier sides: a sample that only one reader skipped was on the other reader's side.
    training_skipped, validation_skipped = (
        np.asarray(pc.is_in(rows["clip_id"], list_skipped_ids(skipped, table.record))) for skipped in before
    )
    known_sides = np.select(
        [validation_skipped & ~training_skipped, training_skipped & ~validation_skipped],
        [TRAINING_SIDE, HELD_OUT_SIDE],
        NO_SIDE,
    )
    split = split_people(root, table.record, rows, out, fraction, 0, known_sides)
    training_skips = _build_skip_list(table, rows.filter(split.side != TRAINING_SIDE))
    held_out = samples.filter(split.side == HELD_OUT_SIDE)
    people_text = f", with {pluralize(split.groups, 'person', 'people', grouped=True)}" if split.by == "people" else ""
    notes = [f"held out of {root}: {len(held_out.rows):,} of {len(rows):,} samples{people_text}", *split.notes]
    validation_skips = _build_skip_list(table, rows.filter(split.side != HELD_OUT_SIDE))
    return InPlaceSplit(training_skips, validation_skips, held_out, split, tuple(notes))


def list_skipped_ids(skipped: SkippedSamples, record: DatasetRecord) -> pa.Array:
    """Return the sample ids in ``skipped`` that belong to the dataset ``record``, or to an earlier state that it
    continues.
    """
    id_lists = (
        id_list for checksum in (record.checksum, *record.continues) for id_list in skipped.get(checksum, {}).values()
    )
    return pa.array(" ".join(id_lists).split(), pa.string())


def _build_skip_list(table: SampleTable, rows: pa.Table) -> SkippedSamples:
    """Return a skip list with the samples in ``rows``, and those that training leaves out anyway."""
    skipped_rows = pa.concat_tables(samples.select(["part", "clip_id"]) for samples in (table.read_left_out(), rows))
    return serialise_skipped(table.record.checksum, group_ids_by_block(skipped_rows))
