"""Describe what has changed in the originals of a repack since it was made, and refuse one that missed a takedown.

A *repack* is a dataset whose samples were copied from another. Its *originals* are that dataset and, in turn, that
dataset's originals, back to the *build* that was made from footage. A *takedown* removes somebody's footage from a
dataset.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path

import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.lineage.originals import ID_DIGITS, UNREADABLE, find_originals, list_original_states
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.reading.gaps import TakedownGaps


def refuse_missed_takedowns(roots: Iterable[Path]) -> None:
    """Raise :class:`UserError` if one of the datasets still has samples that were taken down from one of its originals.

    A dataset or an original that cannot be read is skipped, because :func:`describe_outdated` reports it.
    """
    for root in roots:
        try:
            record = DatasetRecord.load(root)
            originals = find_originals(root, record)
            counts = {path: _count_taken_down(root, record, path, original) for path, original in originals.items()}
        except UNREADABLE:
            continue
        for path, count in reversed(counts.items()):
            if count:
                raise UserError(
                    f"{root} still has {pluralize(count, 'sample that was', 'samples that were', grouped=True)} taken "
                    f"down from {path}; run: {format_command('takedown', path, root)}"
                )


def _count_taken_down(root: Path, record: DatasetRecord, original_root: Path, original: DatasetRecord) -> int:
    """Return how many of the samples that training reads from a repack were deleted from its original by a takedown."""
    if not original.removals:
        return 0
    ids = SampleTable(root, record).read(["clip_id"])["clip_id"]
    stored_ids = SampleTable(original_root, original).read(["clip_id"], "stored")["clip_id"]

    # A repair can lose samples too, so a missing one counts only if a takedown has recorded its id.
    missing_ids = ids.filter(pc.invert(pc.is_in(ids, stored_ids)))
    return sum(map(TakedownGaps(original.removals).is_removed, missing_ids.to_pylist()))


def describe_outdated(root: Path) -> str | None:
    """Return a note if the dataset ``root`` is a repack that is outdated, or that cannot be compared with its build.

    A folder whose record cannot be read gets a note too. Returns None for a repack that is up to date, and for a
    dataset that is not a repack.
    """
    try:
        if not (record := DatasetRecord.load(root)).repacked:
            return None
        originals = find_originals(root, record)

        # Start with the oldest original, so that the note names the dataset in which a change was made.
        for path, original in reversed(originals.items()):
            if changes := ", ".join(_iter_changes(SampleTable(root, record), SampleTable(path, original))):
                return (
                    f"note: the repack {root} is outdated: in {path}, {changes}; repack again, and start a new "
                    "training run"
                )
    except UNREADABLE as error:
        return f"note: the repack {root} may be outdated: {error}"

    # ``repacked`` is False for the build, and also for a copy of it that ``apply`` has made.
    if all(original.repacked for original in originals.values()):
        return (
            f"note: the build that {root} was repacked from was not found, so the repack may be outdated, and "
            "takedowns may miss this run"
        )
    return None


def _iter_changes(repack: SampleTable, original: SampleTable) -> Iterator[str]:
    """Yield a phrase for each kind of difference between an original and its repack, with the number of samples."""
    columns = ["clip_id", "licence"]

    # Take the repack's samples that training uses, and look them up among all that the original still stores. One that
    # is gone gets a row of nulls.
    repack_rows = repack.read(columns)
    original_rows = original.read(columns, "stored")
    original_rows = original_rows.take(pc.index_in(repack_rows["clip_id"], original_rows["clip_id"]))
    # Ignore the samples that are left out in favour of others. A worse near-duplicate rightly belongs in a repack that
    # lacks the better one. The column `instead` lists the samples that take a left-out sample's place.
    left_out_ids = original.read_left_out().filter(pc.field("instead").is_null())["clip_id"]
    counts = {
        "taken down or lost": original_rows["clip_id"].null_count,
        "dropped, replaced or excluded": pc.sum(pc.is_in(repack_rows["clip_id"], left_out_ids)).as_py(),
        "given another licence": pc.sum(pc.not_equal(repack_rows["licence"], original_rows["licence"])).as_py(),
        "added": _count_added(original.record, list_original_states(repack.record.config)),
    }
    for change, count in counts.items():
        if count:
            yield f"{pluralize(count, 'sample was', 'samples were', grouped=True)} {change}"


def _count_added(record: DatasetRecord, states: list[str]) -> int:
    """Return how many samples were added to a dataset since it last had one of the given states (checksum prefixes).

    Returns 0 if its recorded history does not reach back to such a state.
    """
    num_added = 0

    # Go back through the changes. ``continues`` has the checksum from before each, and ``samples`` is the net change in
    # the number of samples. Older releases recorded no ``history``, so that may be shorter.
    for previous_checksum, change in zip(reversed(record.continues), reversed(record.history), strict=False):
        num_added += max(change.samples, 0)
        if previous_checksum[:ID_DIGITS] in states:
            return num_added
    return 0
