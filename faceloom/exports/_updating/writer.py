"""Applies the planner's changes. No source is read, and no video is cut.

The record is marked as incomplete first, then rows change, then files follow their rows, and then the lists. So the run after
a kill finds the rows right, and finishes the rest. Only erased files go before their rows, which alone know of them.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any

import pyarrow as pa

from faceloom.exports._choosing.chosen import forget_taken_down
from faceloom.exports._mirror import OUTCOMES, update_catalogue
from faceloom.exports._packing.run import ClipShardPacker
from faceloom.exports._record import ExportRecord, read_record
from faceloom.exports._references.origins import FIELDS
from faceloom.exports._states import (
    LOST,
    STATES_WITH_FILES,
    UNCHOSEN_MESSAGE,
    ClipExportState,
    ExportExclusionReason,
    read_state,
)
from faceloom.exports._targets.dataset_toml import is_legacy_dataset_toml
from faceloom.exports._targets.lists import write_all_lists
from faceloom.exports._updating.clip_files import (
    mark_files_dirty,
    recover_dirty_files,
    remove_files,
    sync_files_with_rows,
)
from faceloom.exports._updating.edits import back_up_edited_lists, back_up_edited_texts, remove_edited_backups
from faceloom.exports._updating.planner import ClipUpdateAction, ExportUpdatePlan
from faceloom.exports._updating.recaptioning import roll_back_interrupted_prompts, sync_prompts
from faceloom.exports._updating.recut import back_up_recut_texts
from faceloom.exports._updating.report import ExportChanges
from faceloom.exports._updating.still_files import remove_taken_down_stills, sync_stills
from faceloom.exports._updating.strays import UNKNOWN, forget_origins, move_unknown_clips, remove_strays
from faceloom.exports.outcomes import (
    _list_clips,
    _read_fragments,
    _remove_fragments,
    _store_fragment,
    _store_record,
    drivers_of,
    with_drivers,
    without_files,
)
from faceloom.runtime import logs
from faceloom.runtime._runner import make_write_error
from faceloom.shards._decisions.replaced import ReplacedRows
from faceloom.shards._side_tables.receipts import read_receipts
from faceloom.storage._whole_files import file_names, remove_folder, remove_temporaries
from faceloom.storage.location import is_remote

_WAITS = ExportExclusionReason(ClipExportState.WAITING, "is wanted again, and waits for the export to be run")
_Row = dict[str, Any]


def apply_changes(
    dataset: Path,
    out: Path,
    record: ExportRecord,
    changes: ExportUpdatePlan,
    *,
    relist: bool = False,
    looks: bool = False,
) -> ExportChanges:
    """Change ``out``, whose lease the caller holds, and give it the ``record``. It is incomplete if a clip must be cut.

    With ``relist``, the trainer's lists are written even if nothing has changed. A takedown that ``looks`` compares all
    files with the rows. Raises :class:`UserError`.
    """
    try:
        return _Writer(dataset, out, record, changes, looks).apply(relist)
    except OSError as error:
        raise make_write_error(out, error) from None


class _Writer:
    def __init__(self, dataset: Path, out: Path, record: ExportRecord, changes: ExportUpdatePlan, looks: bool) -> None:
        self._dataset = dataset
        self._out = out
        self._target = record.target
        self._changes = changes
        # After a review, the record may still name the dataset as it was before it grew.
        is_whole = not changes.lacking and (
            (changes.scope == "review" and not changes.stale) or len(changes.parts) == changes.base.manifest.blocks
        )
        self._record = record.model_copy(update={"complete": record.complete and is_whole})
        self._before = self._stored = read_record(out)
        self._followed = ExportChanges()
        self._has_changed = False
        self._looks = looks

    @cached_property
    def _erases(self) -> bool:
        """Whether a takedown may be why the dataset lacks a clip. A repair or a restored backup destroys none."""
        return self._looks or self._before.takedowns != len(read_receipts(self._dataset))

    def apply(self, relist: bool) -> ExportChanges:
        out = self._out
        target = self._target
        scope = self._changes.scope
        if not self._before.complete:
            recover_dirty_files(out, target)
            roll_back_interrupted_prompts(out, target)
        if relist or self._changes.actions or (not self._record.complete and scope in ("takedowns", "review")):
            self._begin_change()
        elif not self._record.complete:
            self._mark_incomplete()
        if self._changes.stale:
            self._discard_stale()
        if scope == "takedowns":
            self._erase_traces()
        self._change_clips()
        if self._looks:
            self._compare_files()
        if scope != "takedowns" and self._changes.parts:
            self._change_prompts()
        if scope != "run":  # a run writes these when it has cut all clips
            if target._packed:
                self._pack()
            elif self._has_changed:
                self._write_lists()
            update_catalogue(out)
        self._store(self._record)
        # A trainer without a known place for its cache may have one anywhere.
        caches = {each.partition("/")[0] for each in target.caches}
        return replace(self._followed, may_have_cache=not caches or not caches.isdisjoint(file_names(out)))

    def _pack(self) -> None:
        """A caller that can cut leaves the work to its run, which replaces any clip that turns out to be lost."""
        record = self._record
        changes = self._changes
        packer = ClipShardPacker(self._dataset, self._out, record, changes.base.manifest.blocks, admit=record.complete)
        if packer.has_work:
            self._mark_incomplete()
            if changes.scope == "all" or packer.pack():
                self._record = record.model_copy(update={"complete": False})

    def _begin_change(self) -> None:
        self._has_changed = True
        self._mark_incomplete()

    def _mark_incomplete(self) -> None:
        """Only the lists of a complete export agree with its rows, so this is the last moment to tell the user's edits."""
        if not self._stored.complete:
            return
        base = self._changes.base
        parts = sorted(self._changes.parts + self._changes.stale)
        if self._before.dataset != base.checksum or len(parts) == base.manifest.blocks:  # else it has lost rows
            self._followed.copies += back_up_edited_lists(self._out, self._target, parts)
            if is_legacy_dataset_toml(self._out):
                self._write_lists(unchanged=True)
        self._store(self._stored.model_copy(update={"complete": False}))

    def _store(self, record: ExportRecord) -> None:
        if record != self._stored:
            _store_record(self._out, record)
            self._stored = record

    def _write_lists(self, *, unchanged: bool = False) -> None:
        clips = _list_clips(self._out, self._changes.parts)
        self._followed.copies += write_all_lists(self._out, self._target, self._record.lengths, clips, unchanged)

    def _discard_stale(self) -> None:
        self._begin_change()
        self._discard(self._changes.stale, lambda _: True)
        if self._changes.scope == "takedowns" and self._erases:
            remove_edited_backups(self._out)
        _remove_fragments(self._out, self._changes.stale)

    def _discard(self, parts: Sequence[int], goes: Callable[[str], bool]) -> None:
        """Take the files of clips away that are about to lose their rows."""
        out = self._out
        target = self._target
        clips = {row["clip_id"]: part for part, row in self._list_with_files(parts) if goes(row["clip_id"])}
        if clips and not self._erases:
            move_unknown_clips(out, target, clips)
            self._followed.unknown += len(clips)
        remove_files(out, target, self._changes.erased.union(clips) if self._erases else clips.keys())
        self._followed.removed += len(clips)

    def _list_with_files(self, parts: Sequence[int]) -> Iterator[tuple[int, _Row]]:
        for part, fragment in _read_fragments(self._out, parts):
            yield from ((part, row) for row in fragment.to_pylist() if read_state(row) in STATES_WITH_FILES)

    def _erase_traces(self) -> None:
        """Delete what else may show or name something that was taken down."""
        out = self._out
        before = self._before
        remove_taken_down_stills(self._dataset, out, self._target, self._begin_change)
        forget_taken_down(self._dataset, out)
        if self._erases:
            remove_folder(out / UNKNOWN)
            if self._changes.erased or self._changes.bereft:
                remove_edited_backups(out)
        is_whole = before.complete and len(self._changes.parts) == self._changes.base.manifest.blocks
        if not is_whole and not (is_remote(out) and 0 < before.takedowns == self._record.takedowns):
            sync_files_with_rows(out, self._target)  # nothing says whose the files without a row are
        if self._has_changed:
            for folder in (out, out / OUTCOMES):
                remove_temporaries(folder)
            if log := logs.default_file(out, "export"):
                for path in log.parent.glob(f"{log.name}*"):
                    path.unlink()

    def _compare_files(self) -> None:
        """A copy that was refreshed has the new rows, and still the old files."""
        followed = self._followed
        followed.strays, followed.unexplained = remove_strays(
            self._dataset, self._changes.base, self._out, self._target
        )
        if followed.strays:
            self._begin_change()
            remove_edited_backups(self._out)
            remove_files(self._out, self._target, set())

    def _change_clips(self) -> None:
        out = self._out
        target = self._target
        changes = self._changes
        if not changes.actions:
            if not self._before.complete and not is_remote(out):
                sync_files_with_rows(out, target, changes.is_unwanted)
            return
        if changes.scope != "takedowns":
            self._followed.copies += back_up_recut_texts(
                ReplacedRows(self._dataset, changes.base), out, target, changes.actions
            )
        parts = sorted(changes.actions)
        if changes.scope != "takedowns":
            rewritten = {
                row["clip_id"]: row["caption"]
                for part, row in self._list_with_files(parts)
                if changes.actions[part].get(row["clip_id"]) in (ClipUpdateAction.CUT, ClipUpdateAction.MEND)
            }
            self._followed.copies += back_up_edited_texts(out, target, rewritten)
        if changes.erased:
            self._discard(parts, changes.erased.__contains__)
        forget_origins(out, target, changes.bereft)
        with mark_files_dirty(out, target):
            for part, fragment in _read_fragments(out, parts):
                _store_fragment(out, part, self._change_rows(part, fragment))
            sync_files_with_rows(
                out, target, changes.is_unwanted, set().union(*changes.actions.values()) - changes.erased
            )

    def _change_rows(self, part: int, fragment: pa.Table) -> pa.Table:
        actions = self._changes.actions[part]
        left_out = self._changes.left_out.get_part_reasons(part)
        rows = (self._change_row(row, actions.get(row["clip_id"]), left_out) for row in fragment.to_pylist())
        changed = pa.Table.from_pylist([*filter(None, rows)], fragment.schema)
        drivers = drivers_of(fragment)
        if drivers is None and self._changes.scope != "takedowns":
            return changed
        erased = self._changes.bereft
        return with_drivers(changed, {clip: path for clip, path in (drivers or {}).items() if clip not in erased})

    def _change_row(
        self, row: _Row, action: ClipUpdateAction | None, left_out: Mapping[str, ExportExclusionReason]
    ) -> _Row | None:
        if action is None:
            return row
        if action is ClipUpdateAction.FORGET:
            return None
        if action is ClipUpdateAction.RESTORE:
            self._followed.brought_back += 1
            return row | {"outcome": "exported", "stage": None, "error": None, "message": None}
        clip = row["clip_id"]
        if action in (ClipUpdateAction.CUT, ClipUpdateAction.LEAVE_OUT):
            reason = _WAITS if action is ClipUpdateAction.CUT else left_out[clip]
            return without_files(row, reason.message) | {"stage": reason.state}
        if clip in self._changes.bereft:
            row = row | {each.name: None for each in FIELDS} | {"stage": ClipExportState.BEREFT}
        if action is ClipUpdateAction.MEND:
            self._followed.mending += 1
            message = LOST
        else:
            self._followed.set_aside += row["outcome"] == "exported"
            message = (
                left_out[clip].message if clip in left_out and not self._changes.is_unchosen(clip) else UNCHOSEN_MESSAGE
            )
        return row | {
            "outcome": "left out",
            "stage": row["stage"] or ClipExportState.ASIDE,
            "error": None,
            "message": message,
        }

    def _change_prompts(self) -> None:
        record = self._record
        followed = self._followed
        paths = (self._dataset, self._out)
        if parts := sorted(self._changes.recaptioned):
            followed.prompts, followed.edited = sync_prompts(*paths, record, parts, self._begin_change)
        if record._gets_stills and self._changes.scope != "run":
            followed.stills = sync_stills(*paths, self._target, self._begin_change)
            followed.prompts += followed.stills.prompts
            followed.edited += followed.stills.edited
