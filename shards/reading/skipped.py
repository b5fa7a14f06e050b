"""Store the samples that a reader skips, and restore them for resuming.

A run stores the list, because the dataset may be reviewed before the run has ended.

A :class:`Join` is a reader's view of the dataset. Its ``base`` is the dataset's checksum at the start of the run, and
``checksum`` is the one when the dataset was opened.
"""

from collections.abc import Mapping
from itertools import filterfalse

from faceloom.shards.reading.join import Join

LEFT_OUT_KEY = "left_out"
"""The key of the skipped samples in the state of a loader, and in the record of a training run."""
SkippedSamples = dict[str, dict[str, str]]
"""Maps a dataset's checksum, and then a block, to sorted sample ids with spaces between them. JSON preserves it unchanged."""


def restore_skipped_samples(join: Join, begun: SkippedSamples, *, leave_out: bool) -> dict[int, str]:
    """Return what a resumed run skips, as a mapping from each block to its sorted sample ids with spaces between them.

    Args:
        begun: What the run has stored. If it has no list for this dataset, it began before the first drop, so dropped
            samples are not skipped.
        leave_out: Whether a run without a list skips the worse copies and the people who were not chosen.
    """
    if join.base in begun:
        return {int(block): sample_ids for block, sample_ids in begun[join.base].items()}

    # The dataset is unchanged, so its present tables apply. `is_revised` says whether it has any replaced samples.
    if join.base == join.checksum:
        return join.files.list_unreviewed_left_out(others=leave_out, replaced=join.is_revised)
    # The dataset has changed since the run began. Ignore the new blocks, and the samples that are left out only since a
    # takedown, because the run did not skip those.
    current_skips = join.files.list_unreviewed_left_out(others=leave_out)
    blocks = (block.base.part for block in join.blocks)
    original_skips = {
        block: " ".join(filterfalse(join.gaps.is_removed, current_skips.get(block, "").split())) for block in blocks
    }
    return {block: sample_ids for block, sample_ids in original_skips.items() if sample_ids}


def serialise_skipped(base: str, skipped: Mapping[int, str]) -> SkippedSamples:
    """Convert the skipped samples of the dataset with the checksum ``base`` into the form that a run stores."""
    return {base: {str(block): sample_ids for block, sample_ids in sorted(skipped.items()) if sample_ids}}
