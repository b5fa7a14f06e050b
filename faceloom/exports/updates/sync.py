"""Plan and apply an update of an export in one step, without extracting any clip."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from faceloom.errors import UserError
from faceloom.exports.outcomes import committed_blocks
from faceloom.exports.record import read_record
from faceloom.exports.selection.condition import read_chosen_clips
from faceloom.exports.split import split_export
from faceloom.exports.updates.actions import Scope
from faceloom.exports.updates.planner import plan_changes
from faceloom.exports.updates.report import ExportChanges
from faceloom.exports.updates.writer import apply_changes
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.receipts import read_receipts


def sync_with_dataset(dataset: Path, out: Path, scope: Scope, *, check_files: bool = False) -> ExportChanges:
    """Update an export as far as that needs no extraction, and return what has changed. The caller must hold its lease.

    Whatever the scope, the export loses the clips that the dataset no longer has, and all clips of the blocks that were
    extracted from another history of the dataset.

    Args:
        scope: Which changes of the dataset are applied.
        check_files: Also compare the files with the rows. A takedown then searches for files without a row, and any other
            update for rows without their files.
    """
    record = read_record(out)
    if scope == "takedowns" and record.complete_before_takedown:  # This call resumes an interrupted takedown.
        record = record.model_copy(update={"complete": True})
    base = DatasetRecord.load(dataset)

    # The last choice of clips is read only for --silent-share, because only the chosen clips count towards that
    # fraction. If the planner gets no choice, the clips that were chosen before stay so.
    chosen = read_chosen_clips(out, record, base) if record.complete and record.silent_share else None

    # A takedown changes nobody's side, and must not depend on whether the people can be split.
    split = None
    if scope != "takedowns" and record.hold_out_people is not None:
        split = split_export(dataset, out, record, read_chosen_clips(out, record, base))
    stale_blocks = record.find_stale_blocks(base)
    is_repair = check_files and scope != "takedowns"
    if check_files:  # An older backup, with fewer blocks, may have been copied over the dataset.
        stale_blocks += [block for block in committed_blocks(out, sys.maxsize) if block >= base.manifest.blocks]
    update_plan = plan_changes(dataset, out, record, scope, chosen, stale_blocks, check_files=is_repair, split=split)
    if scope == "takedowns":
        num_takedowns = max(record.takedowns, len(read_receipts(dataset)))
        record = record.with_dataset_state(update_plan.base).model_copy(update={"takedowns": num_takedowns})
    split_notes = []
    if split is not None:
        record = split.update_record(record)
        split_notes = split.store(dataset)
    changes = apply_changes(
        dataset, out, record, update_plan, relist=is_repair, check_files=check_files and not is_repair
    )
    return replace(changes, split_notes=split_notes)


@contextmanager
def apply_takedowns_on_refusal(dataset: Path, out: Path) -> Iterator[None]:
    """Apply the takedowns that the export ``out`` has missed if the ``with`` block raises :class:`UserError`.

    A refusal, for example of other options or because the dataset has lost a file, must not keep removed footage in the
    export. The error is raised again. If the takedowns cannot be applied either, its message says so.
    """
    try:
        yield
    except UserError as refusal:
        if _has_missed_takedowns(dataset, out):
            try:
                with Lease(lease_path(out), "export"):
                    sync_with_dataset(dataset, out, "takedowns")
            except UserError, OSError:
                raise UserError(f"{refusal}\nuntil then, {out} may still hold footage that was taken down") from None
        raise


def _has_missed_takedowns(dataset: Path, out: Path) -> bool:
    """Return whether ``out`` is an export of the dataset that has not followed all its takedowns.

    The result is False if either cannot be read, or if the export has blocks that the dataset lacks. The dataset may
    then be an older backup, and an update would remove all clips of these blocks.
    """
    try:
        record = read_record(out)
        base = DatasetRecord.load(dataset)
        num_takedowns = len(read_receipts(dataset))
    except UserError, OSError:
        return False
    return record.takedowns < num_takedowns and record.is_from_dataset(base) and not record.find_stale_blocks(base)
