"""Determine the samples that a reader skips, and store them for resuming.

A reader skips the dropped and the replaced samples. Training also leaves out worse copies of the same footage, and
people who were not chosen. A run stores the list, because the dataset may be reviewed before the run has ended.

A :class:`Join` is a reader's view of the dataset. Its ``base`` is the dataset's checksum at the start of the run, and
``checksum`` is the one when the dataset was opened.
"""

from collections.abc import Mapping
from itertools import filterfalse

from faceloom.shards.reading.files import DatasetFiles
from faceloom.shards.reading.join import Join

LEFT_OUT_KEY = "left_out"
"""The key of the skipped samples in the state of a loader, and in the record of a training run."""
SkippedSamples = dict[str, dict[str, str]]
"""Maps a dataset's checksum, and then a block, to sorted sample ids with spaces between them. JSON preserves it unchanged."""


def find_skipped_samples(join: Join, *, leave_out: bool, begun: SkippedSamples | None) -> dict[int, str]:
    """Return the samples to skip, as a mapping from each block to its sorted sample ids with spaces between them.

    Args:
        leave_out: Skip all that training leaves out, and not only the dropped and replaced samples.
        begun: What a resumed run has stored, or None for a new run. A resumed run keeps its stored list. If it has none
            for this dataset, it began before the first drop, so dropped samples are not skipped.
    """
    if begun is not None and join.base in begun:
        return {int(block): sample_ids for block, sample_ids in begun[join.base].items()}

    # The dataset is unchanged, so its present tables apply. `is_revised` says whether it has any replaced samples.
    if join.base == join.checksum:
        return join.files.left_out(dropped=begun is None, others=leave_out, replaced=join.is_revised)
    # The dataset has changed since the run began. Ignore the new blocks, and the samples that are left out only since a
    # takedown, because the run did not skip those.
    current_skips = join.files.left_out(dropped=False, others=leave_out)
    blocks = (block.base.part for block in join.blocks)
    original_skips = {
        block: " ".join(filterfalse(join.gaps.is_removed, current_skips.get(block, "").split())) for block in blocks
    }
    return {block: sample_ids for block, sample_ids in original_skips.items() if sample_ids}


def serialise_skipped(base: str, skipped: Mapping[int, str]) -> SkippedSamples:
    """Convert the skipped samples of the dataset with the checksum ``base`` into the form that a run stores."""
    return {base: {str(block): sample_ids for block, sample_ids in sorted(skipped.items()) if sample_ids}}


def read_current_left_out(files: DatasetFiles) -> SkippedSamples:
    """Return the samples that a new training run would skip in a dataset, in the form that a run stores.

    Raises:
        UserError: If a file cannot be read.
    """
    record, _ = files.load_records([])
    return serialise_skipped(record.checksum, files.left_out(dropped=True, others=True))
