"""Describe what has changed in the originals of a repack since it was made, and refuse one that missed a takedown.

A dataset's record lists its takedowns in ``removals``, with hashes in place of sample ids. A takedown deletes some
samples from the tars. It *withholds* the ``doubtful`` ones, which may show or voice the person: they stay in the tars,
but count as dropped until a reviewer restores them.
"""

from collections.abc import Iterable, Iterator
from itertools import pairwise
from pathlib import Path

import pyarrow.compute as pc

from faceloom.errors import UserError
from faceloom.host.messages.commands import format_command
from faceloom.host.messages.plural import pluralize
from faceloom.lineage.originals import ID_DIGITS, UNREADABLE, find_originals, list_original_states
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord, TakedownEntry
from faceloom.shards.decisions.left_out import DROPPED_REASON


def refuse_missed_takedowns(root: Path, record: DatasetRecord | None = None, *, searches_buckets: bool = True) -> None:
    """Raise :class:`UserError` if a dataset serves samples that a takedown has deleted from one of its originals, or
    still withholds there because they may show or voice the person.

    Only records and links are read, unless an original has lost samples that the dataset has not. A dataset or an
    original that cannot be read is skipped, because :func:`describe_outdated` reports it.

    Args:
        record: The dataset's record, if it is already loaded.
        searches_buckets: As in :func:`find_originals`.
    """
    try:
        record = record or DatasetRecord.load(root)
        originals = find_originals(root, record, searches_buckets=searches_buckets)
        counts = {path: _count_taken_down(root, record, path, original) for path, original in originals.items()}
    except UNREADABLE:
        return
    for path, count in reversed(counts.items()):
        if count:
            raise UserError(
                f"{root} still has {pluralize(count, 'sample that was', 'samples that were', grouped=True)} taken "
                f"down from {path}; run: {format_command('takedown', path, root)}"
            )


def _count_taken_down(root: Path, record: DatasetRecord, original_root: Path, original: DatasetRecord) -> int:
    """Return how many of the samples that a repack has not dropped are deleted or withheld in its original, because of
    a takedown.
    """
    takedowns = _list_takedowns_since(original, list_original_states(record.config))
    deleted_hashes = _collect_deleted_hashes(takedowns) - _collect_deleted_hashes(record.removals)
    doubtful_hashes = {hashed for takedown in takedowns for hashed in takedown.doubtful}.difference(
        _collect_deleted_hashes(record.removals), *(removal.doubtful for removal in record.removals)
    )
    if not (hashes := deleted_hashes | doubtful_hashes):
        return 0
    batches = SampleTable(root, record).iter_batches(["clip_id"], "not_dropped")
    ids = {
        sample_id
        for rows in batches
        for sample_id in rows["clip_id"].to_pylist()
        if TakedownEntry.hash_id(sample_id) in hashes
    }
    if not ids:
        return 0

    # Count only the samples that the original still drops or lacks. Since the takedown, a reviewer may have restored a
    # doubtful sample, and deleted footage may have been added again under another licence.
    original_table = SampleTable(original_root, original)
    dropped_rows = original_table.read_left_out("not_dropped").filter(pc.field("reason") == DROPPED_REASON)
    count = len(ids.intersection(dropped_rows["clip_id"].to_pylist()))
    if deleted_ids := {sample_id for sample_id in ids if TakedownEntry.hash_id(sample_id) in deleted_hashes}:
        count += len(deleted_ids.difference(original_table.read(["clip_id"], "stored")["clip_id"].to_pylist()))
    return count


def _list_takedowns_since(record: DatasetRecord, states: list[str]) -> list[TakedownEntry]:
    """Return the takedowns of a dataset since it last had one of the given states, or all if it never had any."""
    bases = set()

    # Go back through the changes, and collect the checksum from before each, which is a takedown's ``base``. Skip
    # repairs, which add to ``removals`` too. ``continues`` has the earlier checksums and ``history`` their causes, but
    # the latter may lack the first changes.
    changes = reversed(record.history)
    for later_checksum, checksum in pairwise([record.checksum, *reversed(record.continues)]):
        if later_checksum[:ID_DIGITS] in states:
            break
        if (change := next(changes, None)) is None or change.cause != "repair":
            bases.add(checksum)
    return [removal for removal in record.removals if removal.base in bases]


def _collect_deleted_hashes(removals: Iterable[TakedownEntry]) -> set[str]:
    """Return the hashed ids of the samples that were deleted from the tars."""
    return {hashed for removal in removals for block in removal.rewritten for hashed in block.rows}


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
    # the number of samples. ``history`` may lack the first changes.
    for previous_checksum, change in zip(reversed(record.continues), reversed(record.history), strict=False):
        num_added += max(change.samples, 0)
        if previous_checksum[:ID_DIGITS] in states:
            return num_added
    return 0
