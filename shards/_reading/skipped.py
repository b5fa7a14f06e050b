"""The samples that a reader skips. A run stores them, because the dataset may be reviewed before the run has ended."""

from collections.abc import Mapping
from itertools import filterfalse

from faceloom.shards._reading.files import DatasetFiles
from faceloom.shards._reading.join import Join

LEFT_OUT_KEY = "left_out"
"""In the state of a loader and in the record of a run."""
SkippedSamples = dict[str, dict[str, str]]
"""By the checksum of a dataset and then by part: sorted clip ids, with spaces between them. JSON keeps it as it is."""


def find_skipped_samples(join: Join, *, leave_out: bool, begun: SkippedSamples | None) -> dict[int, str]:
    """By part: the samples that were dropped or replaced, and with ``leave_out`` all that training leaves out.

    A run that has ``begun`` keeps what it has stored. If that is nothing, it began before the first drop.
    """
    if begun is not None and join.base in begun:
        return {int(part): clips for part, clips in begun[join.base].items()}
    if join.base == join.latest:
        return join.files.left_out(dropped=begun is None, others=leave_out, replaced=join.is_revised)
    # New blocks, and samples that a takedown has made doubtful, were not left out when it began.
    now = join.files.left_out(dropped=False, others=leave_out)
    parts = (part.base.part for part in join.parts)
    then = {part: " ".join(filterfalse(join.gaps.is_removed, now.get(part, "").split())) for part in parts}
    return {part: clips for part, clips in then.items() if clips}


def serialise_skipped(base: str, skipped: Mapping[int, str]) -> SkippedSamples:
    """What a run stores of the dataset with the checksum ``base``."""
    return {base: {str(part): clips for part, clips in sorted(skipped.items()) if clips}}


def read_current_left_out(files: DatasetFiles) -> SkippedSamples:
    """What a new training run leaves out of a dataset. Raises :class:`UserError` if a file cannot be read."""
    record, _ = files.load_records([])
    return serialise_skipped(record.checksum, files.left_out(dropped=True, others=True))
