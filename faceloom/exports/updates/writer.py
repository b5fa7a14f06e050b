"""Apply the planner's changes to an export. No source is read, and no video is extracted.

The order of the steps makes a kill harmless. First the record is marked as incomplete. Then the rows in ``outcomes/``
are changed. Then the files are moved to match the rows, and last the trainer's lists are written. The next run thus
finds correct rows, and finishes the rest. The files of erased clips and of stale blocks, however, are removed before
their rows, because nothing else records them.

The plan's ``blocks`` are those that have a fragment and are not stale, and its ``incomplete_blocks`` are those in which
a clip must still be extracted or mended.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path

import pyarrow as pa

from faceloom.arrow.changed_columns import with_columns
from faceloom.exports.clip_files import mark_files_dirty, recover_dirty_files, remove_files, sync_files_with_rows
from faceloom.exports.migrations.fragments import keep_drivers_unknown
from faceloom.exports.mirror import update_catalogue
from faceloom.exports.outcomes import (
    SIDE_COLUMN,
    drivers_of,
    list_clips,
    read_outcome_fragments,
    remove_fragments,
    store_fragment,
    store_record,
    with_drivers,
    without_files,
)
from faceloom.exports.record import ExportRecord, read_record
from faceloom.exports.reference_origins import FIELDS
from faceloom.exports.selection.quota import forget_taken_down
from faceloom.exports.states import (
    LOST,
    STATES_WITH_FILES,
    UNCHOSEN_MESSAGE,
    ClipExportState,
    ExportExclusionReason,
    ExportSide,
    read_state,
)
from faceloom.exports.storage import find_files
from faceloom.exports.targets.dataset_toml import lacks_generated_copy
from faceloom.exports.targets.lists import write_all_lists
from faceloom.exports.tars.packer import ClipShardPacker
from faceloom.exports.updates.actions import ClipUpdateAction, ExportUpdatePlan
from faceloom.exports.updates.edits import (
    EDITED_BACKUP_GLOB,
    back_up_edited_lists,
    back_up_edited_texts,
    remove_edited_backups,
)
from faceloom.exports.updates.migrations import has_outdated_configurations
from faceloom.exports.updates.prompts import roll_back_interrupted_prompts, sync_prompts
from faceloom.exports.updates.report import ExportChanges
from faceloom.exports.updates.retrimmed import back_up_retrimmed_texts
from faceloom.exports.updates.still_files import remove_taken_down_stills, sync_stills
from faceloom.exports.updates.strays import UNKNOWN, KnownIds, forget_origins, move_unknown_clips, remove_strays
from faceloom.record_types import RowDict
from faceloom.runtime import logs
from faceloom.runtime.failures import make_write_error
from faceloom.shards.decisions.replaced import ReplacedRows
from faceloom.shards.side_tables.receipts import read_receipts
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, files_below, is_temporary, remove_folder, remove_temporaries

_WAITING_REASON = ExportExclusionReason(ClipExportState.WAITING, "is wanted again, and waits for the export to be run")


def apply_changes(
    dataset: Path,
    out: Path,
    record: ExportRecord,
    changes: ExportUpdatePlan,
    *,
    relist: bool = False,
    check_files: bool = False,
) -> ExportChanges:
    """Apply an update plan to the export ``out``, and return what has changed. The caller must hold its lease.

    Args:
        record: The record to store at the end. It is marked as incomplete if a clip must still be extracted.
        relist: Write the trainer's lists even if nothing has changed.
        check_files: For a takedown, compare all files with the rows. The files of erased clips are then deleted even if the
            dataset has no new receipt.

    Raises:
        UserError: If the export cannot be written, or a table is damaged.
    """
    try:
        return _UpdateWriter(dataset, out, record, changes, check_files).apply(relist)
    except OSError as error:
        raise make_write_error(out, error) from None


def write_trainer_lists(
    out: Path, record: ExportRecord, blocks: Sequence[int], *, unchanged: bool = False, keep_listing: bool = False
) -> list[Path]:
    """Write the trainer's lists and configurations from the rows of these blocks, and return the backups of edited files.

    Args:
        unchanged: Whether the clips are the same as when ``dataset.toml`` was last written.
        keep_listing: Leave the trainer's lists of clips as they are, with any edits by the user.
    """
    target = record.target
    return write_all_lists(
        out,
        target,
        record.lengths,
        list_clips(out, blocks, ExportSide.TRAINING if target.holds_out else None),
        unchanged,
        keep_listing=keep_listing,
        held_out_clips=list_clips(out, blocks, ExportSide.VALIDATION),
    )


class _UpdateWriter:
    """Carries out one :class:`ExportUpdatePlan`. The arguments are described in :func:`apply_changes`."""

    def __init__(
        self, dataset: Path, out: Path, record: ExportRecord, changes: ExportUpdatePlan, check_files: bool
    ) -> None:
        self._dataset = dataset
        self._out = out
        self._target = record.target
        self._changes = changes
        self._known_ids = KnownIds(dataset)
        # The export stays complete only if no clip waits, and every block has a fragment. The scope "review" is exempt
        # from the latter unless blocks are stale: the dataset may have grown, while the record still names the state
        # before, for which the export is complete.
        has_all_clips = not changes.incomplete_blocks and (
            (changes.scope == "review" and not changes.stale_blocks)
            or len(changes.blocks) == changes.base.manifest.blocks
        )
        is_complete = record.complete and has_all_clips
        self._record = record.model_copy(update={"complete": is_complete, "complete_before_takedown": False})
        # The record as it was before this update, and as it currently is on disk.
        self._before = self._stored_record = read_record(out)
        self._applied_changes = ExportChanges()
        """What this update has changed so far."""
        self._has_changed = False
        self._check_files = check_files

    @cached_property
    def _should_erase(self) -> bool:
        """Whether a takedown may be the reason why the dataset lacks a clip, so that its files must be deleted.

        After a repair or a restored backup, the files are kept in :data:`UNKNOWN` instead.
        """
        # The record counts the receipts that the export has applied, so another number means a takedown that it has not
        # followed.
        return self._check_files or self._before.takedowns != len(read_receipts(self._dataset))

    def apply(self, relist: bool) -> ExportChanges:
        """Carry out the plan, and return what has changed.

        Args:
            relist: Write the trainer's lists even if nothing has changed.
        """
        out = self._out
        target = self._target
        scope = self._changes.scope

        # Clean up after a run that may have been killed.
        if scope != "run":  # An update comes before each run.
            self._remove_temporaries()
        if not self._before.complete:
            recover_dirty_files(out, target, self._known_ids)
            roll_back_interrupted_prompts(out, target)
        if scope != "takedowns":  # A takedown could not finish what this update begins.
            self._store(self._stored_record.model_copy(update={"complete_before_takedown": False}))
        earlier_backups = find_files(out, EDITED_BACKUP_GLOB) if scope == "takedowns" else []

        # The lists of an incomplete export are usually left to the run that extracts its clips. No such run may come after
        # an update with the scope "takedowns" or "review", so that update writes them itself.
        has_current_lists = self._before.complete and self._record.complete
        if relist or self._changes.actions or (not has_current_lists and scope in ("takedowns", "review")):
            self._begin_change()
        elif not self._record.complete:
            self._mark_incomplete()

        if self._changes.stale_blocks:
            self._discard_stale_blocks()
        if scope == "takedowns":
            self._erase_traces()
        self._apply_clip_actions()
        if self._check_files:
            self._remove_stray_files()
        if scope != "takedowns" and self._changes.blocks:
            self._update_prompts_and_stills()

        if scope != "run":  # A run does this itself, once it has extracted all clips.
            if target.packed:
                self._pack_shards()
            elif self._has_changed:
                self._write_lists()
            elif self._record.complete and has_outdated_configurations(out, self._before, self._record):
                self._update_configurations()
            update_catalogue(out)
        self._store(self._record)
        if scope == "takedowns":
            backups = (*earlier_backups, *self._applied_changes.copies)
            self._applied_changes.discarded = [path for path in backups if not path.exists()]

        # If it is not known where a trainer keeps its cache, it may have one anywhere.
        cache_folders = {cache.partition("/")[0] for cache in target.caches}
        return replace(
            self._applied_changes, may_have_cache=not cache_folders or not cache_folders.isdisjoint(file_names(out))
        )

    def _remove_temporaries(self) -> None:
        """Delete the temporary files of killed commands. Those of a complete export can only be at its top."""
        if self._before.complete or is_remote(self._out):
            remove_temporaries(self._out)
            return
        for file in filter(is_temporary, files_below(self._out)):
            file.unlink(missing_ok=True)

    def _update_configurations(self) -> None:
        """Write the unedited configurations of a complete export again, although its clips have not changed."""
        self._write_lists(unchanged=lacks_generated_copy(self._out), keep_listing=True)

    def _pack_shards(self) -> None:
        """Update the tar shards to match the rows, and leave the record incomplete if clips turn out to be lost.

        With the scope ``all``, the caller can extract clips. The work is then left to its run, which also replaces any lost
        clip.
        """
        record = self._record
        changes = self._changes

        # `admit` lets new clips into shards, which must wait until all are extracted. `pack` returns the number of lost
        # clips.
        packer = ClipShardPacker(self._dataset, self._out, record, changes.base.manifest.blocks, admit=record.complete)
        if packer.has_work:
            self._mark_incomplete()
            if changes.scope == "all" or packer.pack():
                self._record = record.model_copy(update={"complete": False})

    def _begin_change(self) -> None:
        """Note that the trainer's lists must be written again, and mark the export as incomplete."""
        self._has_changed = True
        self._mark_incomplete()

    def _mark_incomplete(self) -> None:
        """Mark the stored record as incomplete if it is not yet, after backing up the lists that the user has edited.

        Only the lists of a complete export agree with its rows, so this is the last moment at which edits can be
        detected.
        """
        if not self._stored_record.complete:
            return
        base = self._changes.base
        blocks = sorted(self._changes.blocks + self._changes.stale_blocks)
        # If blocks are missing although the dataset is unchanged, rows were lost, and the lists cannot be compared.
        if self._before.dataset != base.checksum or len(blocks) == base.manifest.blocks:
            self._applied_changes.copies += back_up_edited_lists(self._out, self._target, blocks)

            # The hidden copy of `dataset.toml`, by which edits are detected, can be made again only while the clips are
            # still those for which the file was written.
            if lacks_generated_copy(self._out):
                self._write_lists(unchanged=True)
        update = {"complete": False, "complete_before_takedown": self._changes.scope == "takedowns"}
        self._store(self._stored_record.model_copy(update=update))

    def _store(self, record: ExportRecord) -> None:
        """Write ``record`` as the export's record, unless it equals the stored one."""
        if record != self._stored_record:
            store_record(self._out, record)
            self._stored_record = record

    def _write_lists(self, *, unchanged: bool = False, keep_listing: bool = False) -> None:
        """Call :func:`write_trainer_lists`, and note the backups that it makes."""
        self._applied_changes.copies += write_trainer_lists(
            self._out, self._record, self._changes.blocks, unchanged=unchanged, keep_listing=keep_listing
        )

    def _discard_stale_blocks(self) -> None:
        """Remove the clips and the fragments of the stale blocks."""
        self._begin_change()
        self._discard(self._changes.stale_blocks, lambda _: True)
        if self._changes.scope == "takedowns" and self._should_erase:
            remove_edited_backups(self._out)
        remove_fragments(self._out, self._changes.stale_blocks)

    def _discard(self, blocks: Sequence[int], should_discard: Callable[[str], bool]) -> None:
        """Remove the files of clips that are about to lose their rows.

        After a takedown the files are deleted, and otherwise they are moved to :data:`UNKNOWN`. In both cases, the
        trainer's caches in which many clips share a file are emptied.

        Args:
            should_discard: Takes the id of a clip in ``blocks``, and returns whether it is removed.
        """
        out = self._out
        target = self._target
        block_by_clip = {
            row["clip_id"]: block for block, row in self._iter_rows_with_files(blocks) if should_discard(row["clip_id"])
        }
        if block_by_clip and not self._should_erase:
            move_unknown_clips(out, target, block_by_clip)
            self._applied_changes.unknown += len(block_by_clip)
        remove_files(
            out, target, self._changes.erased_ids.union(block_by_clip) if self._should_erase else block_by_clip.keys()
        )
        self._applied_changes.removed += len(block_by_clip)

    def _iter_rows_with_files(self, blocks: Sequence[int]) -> Iterator[tuple[int, RowDict]]:
        """Yield ``(block, row)`` for each clip in ``blocks`` that is exported or set aside."""
        for block, fragment in read_outcome_fragments(self._out, blocks):
            yield from ((block, row) for row in fragment.to_pylist() if read_state(row) in STATES_WITH_FILES)

    def _erase_traces(self) -> None:
        """Delete whatever else may show or name something that was taken down.

        This covers stills, entries of the stored selection, the folder :data:`UNKNOWN`, backups, logs
        and, in an incomplete export, files without a row.
        """
        out = self._out
        old_record = self._before
        remove_taken_down_stills(self._dataset, out, self._target, self._begin_change)
        forget_taken_down(self._dataset, out)
        if self._should_erase:
            remove_folder(out / UNKNOWN)
            if self._changes.erased_ids or self._changes.lost_reference_ids:
                remove_edited_backups(out)

        # In an incomplete export, files without a row may show what was taken down, so they must go. Listing a remote
        # export is slow, so it is skipped if the export has applied takedowns before and the dataset has no new
        # receipt.
        was_complete = old_record.complete and len(self._changes.blocks) == self._changes.base.manifest.blocks
        if not was_complete and not (is_remote(out) and 0 < old_record.takedowns == self._record.takedowns):
            sync_files_with_rows(out, self._target, self._known_ids)

        if self._has_changed and (log_file := logs.default_file(out, "export")):
            for path in log_file.parent.glob(f"{log_file.name}*"):
                path.unlink()

    def _remove_stray_files(self) -> None:
        """Compare all files with the rows, and remove the *strays*, which disagree with them.

        A copy of an export that was refreshed by copying over it has the new rows, but still the old files. If there
        were strays, the backups of edited captions and lists are deleted too, as are the caches in which many clips
        share a file.
        """
        applied_changes = self._applied_changes
        applied_changes.num_strays, applied_changes.unexplained = remove_strays(self._dataset, self._out, self._target)
        if applied_changes.num_strays:
            self._begin_change()
            remove_edited_backups(self._out)
            # Without any clip ids, this still deletes the caches in which many clips share a file.
            remove_files(self._out, self._target, set())

    def _apply_clip_actions(self) -> None:
        """Apply the plan's actions to the rows, and then move or delete the files to match."""
        out = self._out
        target = self._target
        changes = self._changes

        # A killed update may have changed the rows without moving the files. In a remote export, `recover_dirty_files`
        # has dealt with that.
        if not changes.actions:
            if not self._before.complete and not is_remote(out):
                sync_files_with_rows(out, target, self._known_ids, changes.is_unwanted)
            return

        # Back up the edited caption files that are about to be replaced.
        if changes.scope != "takedowns":
            self._applied_changes.copies += back_up_retrimmed_texts(
                ReplacedRows(self._dataset, changes.base), out, target, changes.actions
            )
        blocks = sorted(changes.actions)
        if changes.scope != "takedowns":
            prompts_to_rewrite = {
                row["clip_id"]: row["caption"]
                for block, row in self._iter_rows_with_files(blocks)
                if changes.actions[block].get(row["clip_id"]) in (ClipUpdateAction.EXTRACT, ClipUpdateAction.MEND)
            }
            self._applied_changes.copies += back_up_edited_texts(out, target, prompts_to_rewrite)

        if changes.erased_ids:
            self._discard(blocks, changes.erased_ids.__contains__)

        # The JSON files of bereft clips must no longer name the footage from which their references came.
        forget_origins(out, target, changes.lost_reference_ids)
        with mark_files_dirty(out, target, self._known_ids):
            for block, fragment in read_outcome_fragments(out, blocks):
                store_fragment(out, block, self._change_rows(block, fragment))
            sync_files_with_rows(
                out,
                target,
                self._known_ids,
                changes.is_unwanted,
                set().union(*changes.actions.values()) - changes.erased_ids,
            )

    def _change_rows(self, block: int, fragment: pa.Table) -> pa.Table:
        """Return a block's fragment with the plan's actions applied. The paired videos of bereft clips are removed from
        its metadata.
        """
        actions = self._changes.actions[block]
        left_out = self._changes.left_out.get_block_reasons(block)
        rows = (self._change_row(row, actions.get(row["clip_id"]), left_out) for row in fragment.to_pylist())
        new_fragment = pa.Table.from_pylist([*filter(None, rows)], fragment.schema)
        if self._changes.split is not None:
            new_fragment = self._set_sides(new_fragment, self._changes.split.get_block_sides(block))

        bereft_ids = self._changes.lost_reference_ids
        drivers = {clip_id: path for clip_id, path in drivers_of(fragment).items() if clip_id not in bereft_ids}
        new_fragment = with_drivers(new_fragment, drivers)

        # A takedown has left no clip with an unknown driver.
        return new_fragment if self._changes.scope == "takedowns" else keep_drivers_unknown(fragment, new_fragment)

    def _set_sides(self, fragment: pa.Table, sides: Mapping[str, ExportSide]) -> pa.Table:
        """Return a fragment with these sides of its clips, and count the exported clips that change sides.

        A clip that is not among them keeps its side, which says where its person belongs if it is wanted again.
        """
        new_sides = []
        for row in fragment.to_pylist():
            old_side = row.get(SIDE_COLUMN)
            new_sides.append(side := sides.get(row["clip_id"], old_side))
            self._applied_changes.changed_sides += row["outcome"] == "exported" and old_side not in (None, side)
        return with_columns(fragment, **{SIDE_COLUMN: pa.array(new_sides, pa.string())})

    def _change_row(
        self, row: RowDict, action: ClipUpdateAction | None, left_out: Mapping[str, ExportExclusionReason]
    ) -> RowDict | None:
        """Return a clip's row after an action, or None if the row is removed, and count the change.

        Args:
            left_out: The reason for each left-out sample of the clip's block, by id.
        """
        if action is None:
            return row
        if action is ClipUpdateAction.FORGET:
            return None
        if action is ClipUpdateAction.RESTORE:
            self._applied_changes.brought_back += 1
            return row | {"outcome": "exported", "stage": None, "error": None, "message": None}
        clip_id = row["clip_id"]
        if action in (ClipUpdateAction.EXTRACT, ClipUpdateAction.LEAVE_OUT):
            reason = _WAITING_REASON if action is ClipUpdateAction.EXTRACT else left_out[clip_id]
            return without_files(row, reason.message) | {"stage": reason.state}

        # The remaining actions, MEND and SET_ASIDE, both set the clip aside. A bereft clip also loses the columns
        # (`FIELDS`) that say where its references came from.
        if clip_id in self._changes.lost_reference_ids:
            row = row | {column.name: None for column in FIELDS} | {"stage": ClipExportState.BEREFT}
        if action is ClipUpdateAction.MEND:
            self._applied_changes.num_mending += 1
            message = LOST
        else:
            self._applied_changes.set_aside += row["outcome"] == "exported"
            message = (
                left_out[clip_id].message
                if clip_id in left_out and not self._changes.is_unchosen(clip_id)
                else UNCHOSEN_MESSAGE
            )
        return row | {
            "outcome": "left out",
            "stage": row["stage"] or ClipExportState.ASIDE,
            "error": None,
            "message": message,
        }

    def _update_prompts_and_stills(self) -> None:
        """Rewrite the outdated prompts of clips, and update the stills unless a run will do that."""
        record = self._record
        applied_changes = self._applied_changes
        if blocks := sorted(self._changes.recaptioned_blocks):
            applied_changes.prompts, applied_changes.edited = sync_prompts(
                self._dataset, self._out, record, blocks, self._begin_change
            )
        if record.gets_stills and self._changes.scope != "run":
            applied_changes.stills = sync_stills(self._dataset, self._out, self._target, self._begin_change)
            applied_changes.prompts += applied_changes.stills.prompts
            applied_changes.edited += applied_changes.stills.edited
