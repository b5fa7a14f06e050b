"""Compare an export with what it should hold, and choose one action for each clip that differs. Nothing is written."""

from collections.abc import Callable, Collection, Iterator
from functools import cache, cached_property
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.exports.clip_files import list_files
from faceloom.exports.outcomes import SIDE_COLUMN, committed_blocks, open_fragments
from faceloom.exports.record import ExportRecord
from faceloom.exports.references.samples import ChosenClipsByBlock
from faceloom.exports.split import ExportSplit
from faceloom.exports.states import (
    NO_SIDE_MESSAGE,
    SET_ASIDE_STATES,
    STATES_WITH_FILES,
    UNCHOSEN_MESSAGE,
    ClipExportState,
    ExportExclusionReason,
    is_retryable_failure,
    is_waiting,
    read_state,
)
from faceloom.exports.targets.target import ASIDE, ClipPart
from faceloom.exports.updates.actions import ClipUpdateAction, ExportUpdatePlan, Scope
from faceloom.exports.updates.dependent_clips import REFERENCE_COLUMNS, ReferenceChecker
from faceloom.exports.updates.migrations import find_clips_without_skeleton
from faceloom.exports.updates.prompts import find_outdated_prompts
from faceloom.exports.updates.wanted_clips import WantedClips
from faceloom.record_types import RowDict
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.left_out import get_always_left_out_ids
from faceloom.shards.decisions.verdicts import list_withheld_samples

_FRAGMENT_COLUMNS = ["clip_id", "source_key", "outcome", "stage", "error", "message", SIDE_COLUMN, *REFERENCE_COLUMNS]


def plan_changes(
    dataset: Path,
    out: Path,
    record: ExportRecord,
    scope: Scope,
    chosen: ChosenClipsByBlock = None,
    stale: Collection[int] = (),
    *,
    check_files: bool = False,
    split: ExportSplit | None = None,
) -> ExportUpdatePlan:
    """Compare the export ``out`` with its dataset, and return the changes that would bring it up to date.

    Args:
        record: The options that the export is to have.
        chosen: The ids of the chosen clips of each block, if the export has a condition or a selection and they are
            known.
        stale: The numbers of the export's stale blocks.
        check_files: Check that exported clips have their files, instead of trusting the rows. This is ignored for tar shards.
        split: The side of each sample, if the export holds people out. Without it, its clips keep their sides, and none
            is restored.

    Raises:
        UserError: If a table is damaged.
    """
    return _UpdatePlanner(dataset, out, record, scope, chosen, stale, split).plan(
        check_files=check_files and not record.target.packed
    )


class _UpdatePlanner:
    """Computes an :class:`ExportUpdatePlan`. The arguments are described in :func:`plan_changes`.

    The constructor works out which samples are left out, and :meth:`plan` compares that with the export's rows.
    """

    def __init__(
        self,
        dataset: Path,
        out: Path,
        record: ExportRecord,
        scope: Scope,
        chosen: ChosenClipsByBlock,
        stale: Collection[int],
        split: ExportSplit | None,
    ) -> None:
        self._dataset = dataset
        self._out = out
        self._record = record
        self._target = record.target
        self._scope = scope
        self._chosen = chosen
        self._split = split
        self._base = DatasetRecord.load(dataset)
        committed = committed_blocks(out, max([self._base.manifest.blocks, *(block + 1 for block in stale)]))
        self._stale = sorted(set(committed) & set(stale))
        self._blocks = sorted(set(committed) - set(stale))
        self._read_fragment = open_fragments(out, _FRAGMENT_COLUMNS)
        self._wanted = WantedClips(
            dataset, self._base, self._blocks, self._read_fragment, chosen, split, record.silent_share
        )
        self._left_out = self._wanted.left_out
        self._lenders = ReferenceChecker(dataset, self._base, record, scope, self._wanted.chosen_ids, split)

    def plan(self, *, check_files: bool) -> ExportUpdatePlan:
        """Return the plan for the committed blocks. Stale blocks get no actions, because they are removed whole.

        Args:
            check_files: Check that exported clips have their files.
        """
        changes = ExportUpdatePlan(
            self._scope, self._base, self._blocks, self._wanted.chosen_ids, self._left_out, self._stale
        )
        changes.split = self._split
        has_clips = cache(
            lambda: any("exported" in self._read_fragment(block)["outcome"].to_pylist() for block in self._blocks)
        )
        samples_per_block = [None] * len(self._blocks) if self._scope == "run" else self._read_samples()
        for block, stored_samples in zip(self._blocks, samples_per_block, strict=True):
            self._plan_block(block, stored_samples, changes, has_clips, check_files=check_files)

        # Prompts may be outdated where captions have changed, and where a clip comes back after being set aside.
        if self._blocks and self._scope in ("review", "all"):
            outdated = find_outdated_prompts(self._dataset, self._out, self._target, self._record.caption, self._blocks)
            changes.recaptioned_blocks.update(block for block, _ in outdated)
        changes.recaptioned_blocks.update(
            block
            for block, block_actions in changes.actions.items()
            if ClipUpdateAction.RESTORE in block_actions.values()
        )
        for block, row in find_clips_without_skeleton(
            self._record, changes, self._read_fragment, lambda: self._exported_files
        ):
            _record_action(changes, block, row, ClipExportState.EXPORTED, ClipUpdateAction.MEND, has_clips)
        return changes

    def _plan_block(
        self,
        block: int,
        stored_samples: pa.Table | None,
        changes: ExportUpdatePlan,
        has_clips: Callable[[], bool],
        *,
        check_files: bool,
    ) -> None:
        """Add the actions and counts for one block to ``changes``.

        A row is forgotten if the dataset no longer has its clip, or if the clip is not chosen and has no files.

        Args:
            stored_samples: The samples that the dataset has in this block, or None if they are assumed to be unchanged.
            has_clips: Returns whether the export has any exported clip.
            check_files: Check that exported clips have their files.
        """
        fragment = self._read_fragment(block)
        left_out = self._left_out.get_block_reasons(block)
        row_ids = set(fragment["clip_id"].to_pylist())
        sample_ids = row_ids if stored_samples is None else set(stored_samples["clip_id"].to_pylist())
        wanted_ids = (
            sample_ids if self._chosen is None else (row_ids & self._wanted.stand_in_ids).union(self._chosen[block])
        )
        erased_ids = row_ids - sample_ids
        unchosen_ids = row_ids - wanted_ids
        bereft_ids = set(self._lenders.find_bereft(stored_samples, fragment, erased_ids))
        borrower_ids = set(self._lenders.find_borrowers(fragment, left_out, lambda: self._hidden_clip_ids))

        ids_to_inspect = row_ids if check_files else [*erased_ids, *unchosen_ids, *bereft_ids, *borrower_ids, *left_out]
        changes.num_settled += len(row_ids - erased_ids - unchosen_ids)
        is_untraced = self._lenders.is_untraced(fragment)
        lacks_split = self._target.holds_out and self._split is None
        for row in _list_rows_to_inspect(fragment, ids_to_inspect):
            clip_id = row["clip_id"]
            state = read_state(row)
            reason = left_out.get(clip_id)

            # If the choice is not known, a clip that an earlier update found unchosen stays so.
            if clip_id in unchosen_ids or (self._chosen is None and row["message"] == UNCHOSEN_MESSAGE):
                reason = ExportExclusionReason(ClipExportState.UNWANTED, UNCHOSEN_MESSAGE)

            if clip_id in erased_ids or (clip_id in unchosen_ids and state not in STATES_WITH_FILES):
                action: ClipUpdateAction | None = ClipUpdateAction.FORGET
            elif lacks_split and state is not ClipExportState.EXPORTED and clip_id not in bereft_ids:
                # The clip's person may have changed sides while it was left out, so it cannot come back yet.
                action = None
            elif state not in STATES_WITH_FILES:
                action = _choose_action_without_files(row, state, reason, is_untraced=is_untraced)
            elif clip_id in bereft_ids and state is not ClipExportState.BEREFT:
                changes.lost_reference_ids.add(clip_id)
                action = ClipUpdateAction.SET_ASIDE if reason else ClipUpdateAction.MEND
            elif reason is None:
                action = self._choose_action_for_wanted(
                    row, state, has_invalid_reference=clip_id in borrower_ids, check_files=check_files
                )
            else:
                action = self._choose_action_for_left_out(row, state, reason)
            _record_action(changes, block, row, state, action, has_clips)

        changes.erased_ids |= erased_ids
        if self._has_outdated_sides(block, fragment):
            changes.actions.setdefault(block, {})

        # A wanted clip without a row must be extracted. If the export has a condition or a selection but the choice is not
        # known, such a clip may simply not be chosen.
        if wanted_ids - row_ids and (self._chosen is not None or not (self._record.where or self._record.selection)):
            changes.incomplete_blocks.add(block)

    def _has_outdated_sides(self, block: int, fragment: pa.Table) -> bool:
        """Return whether a row of a fragment lacks the side that the split gives its clip."""
        if self._split is None:
            return False
        sides = self._split.get_block_sides(block)
        stored_sides = fragment[SIDE_COLUMN] if SIDE_COLUMN in fragment.column_names else pa.nulls(len(fragment))
        pairs = zip(fragment["clip_id"].to_pylist(), stored_sides.to_pylist(), strict=True)
        return any(sides.get(clip_id, side) != side for clip_id, side in pairs)

    def _choose_action_for_wanted(
        self, row: RowDict, state: ClipExportState, *, has_invalid_reference: bool, check_files: bool
    ) -> ClipUpdateAction | None:
        """Return the action for a wanted clip that is exported or set aside, or None if it needs none.

        Args:
            has_invalid_reference: Whether the clip has a reference that the export may no longer include.
            check_files: Check the files of an exported clip too, and not only those of a set-aside one.
        """
        is_exported = state is ClipExportState.EXPORTED

        # A set-aside clip has an `error` if an attempt to mend it did not succeed.
        is_mending = is_waiting(row) or row["error"] is not None
        if is_mending and self._scope in ("takedowns", "review"):
            # These scopes do not know everything that is left out, so the clip stays as it is.
            return None
        missing_parts = self._list_missing_parts(row) if check_files or not is_exported else []
        if "video" in missing_parts:
            return ClipUpdateAction.EXTRACT
        if has_invalid_reference or missing_parts or state is ClipExportState.BEREFT:
            return None if is_mending else ClipUpdateAction.MEND
        return None if is_exported else ClipUpdateAction.RESTORE

    def _choose_action_for_left_out(
        self, row: RowDict, state: ClipExportState, reason: ExportExclusionReason
    ) -> ClipUpdateAction | None:
        """Return the action for a clip that has files but is left out, or None if it needs none.

        It needs none if its row already has this reason, or if it is exported and the reason is outside the scope.
        """
        reason_applies = state in SET_ASIDE_STATES or self._is_reason_in_scope(row["clip_id"], reason)
        return ClipUpdateAction.SET_ASIDE if reason_applies and row["message"] != reason.message else None

    def _is_reason_in_scope(self, clip_id: str, reason: ExportExclusionReason | None) -> bool:
        """Return whether a clip is left out for a reason that this update's scope applies. This is False if ``reason``
        is None.
        """
        if reason is None:
            return False
        if self._scope == "takedowns":
            return clip_id in self._withheld_ids
        return self._scope != "review" or reason.state is ClipExportState.DROPPED or reason.message == NO_SIDE_MESSAGE

    def _list_missing_parts(self, row: RowDict) -> list[ClipPart]:
        """Return the kinds of file that the trainer needs for a clip, and that are neither in their usual place nor set
        aside.

        Both places count, because a killed run may have left some files unmoved. Nothing is checked for tar shards.
        """
        target = self._target
        if target.packed:  # The clip may still be in its tar, and packing finds out what is lost.
            return []

        # The caption of a paired video is only a cell of the trainer's list, and so is the clip's own unless the
        # trainer reads a file beside the video.
        is_absent_by_design = {
            "driver_caption": True,
            "caption": not target.loader.caption_suffix,
            "voice": row.get("voice_sample") is None,
        }
        parts = {part for column, part in target.columns.items() if column not in target.nullable}
        parts |= target.missing_parts
        name_by_part = {
            part: target.file(part, row["clip_id"]) for part in sorted(parts) if not is_absent_by_design.get(part)
        }
        expected_files = self._exported_files if row["outcome"] == "exported" else self._set_aside_files
        return [
            part
            for part, name in name_by_part.items()
            if name not in expected_files and name not in self._set_aside_files and not (self._out / name).is_file()
        ]

    @cached_property
    def _withheld_ids(self) -> set[str]:
        """The ids of the samples that a takedown has dropped, because they may show the removed person."""
        return list_withheld_samples(self._dataset)

    @cached_property
    def _set_aside_files(self) -> set[str]:
        """The paths of the clip files in the set-aside folder, relative to that folder."""
        return {name for _, name in list_files(self._out / ASIDE, self._target)}

    @cached_property
    def _exported_files(self) -> set[str]:
        """The paths of the clip files in the trainer's folders, relative to the export."""
        return {name for _, name in list_files(self._out, self._target)}

    @cached_property
    def _hidden_clip_ids(self) -> set[str]:
        """The ids of the samples that must not lend references: those left out within this scope, other than
        as worse copies.
        """
        clip_ids = get_always_left_out_ids(self._wanted.side_tables.left_out).to_pylist()
        return {clip_id for clip_id in clip_ids if self._is_reason_in_scope(clip_id, self._left_out.get(clip_id))}

    def _read_samples(self) -> Iterator[pa.Table]:
        """Yield the dataset's samples for each committed block that is not stale, without those that were taken down."""
        yield from LedgerTable(self._dataset, self._blocks).iter_samples(["dataset"], self._lenders.taken_down)


def _list_rows_to_inspect(fragment: pa.Table, clip_ids: Collection[str]) -> list[RowDict]:
    """Return the rows of a fragment that have one of these ids, or whose outcome is not ``exported``.

    Most clips simply stay exported, so converting only the others to Python objects saves time.
    """
    needs_inspection = pc.or_(
        pc.is_in(fragment["clip_id"], pa.array(clip_ids, pa.string())), pc.not_equal(fragment["outcome"], "exported")
    )
    rows: list[RowDict] = fragment.filter(needs_inspection).to_pylist()
    return rows


def _record_action(
    changes: ExportUpdatePlan,
    block: int,
    row: RowDict,
    state: ClipExportState,
    action: ClipUpdateAction | None,
    has_clips: Callable[[], bool],
) -> None:
    """Add a clip's action to the plan, and note whether the clip leaves work for the run: a retry, extraction or mending.

    Args:
        action: None if the clip needs no action.
        has_clips: Returns whether the export has any exported clip.
    """
    clip_id = row["clip_id"]

    # A clip without an action may be due for a retry: a set-aside one whose mending has failed, or one with a retryable
    # failure. The error `UNFIT` means that mending found the clip unfit, which is not retried.
    if action is not None:
        changes.actions.setdefault(block, {})[clip_id] = action
    elif row["error"] not in (None, ClipExportState.UNFIT) and (
        state in SET_ASIDE_STATES or is_retryable_failure(row["stage"], row["error"], has_clips())
    ):
        changes.retry_ids.setdefault(block, set()).add(clip_id)

    if action in (ClipUpdateAction.EXTRACT, ClipUpdateAction.MEND) or (action is None and is_waiting(row)):
        changes.incomplete_blocks.add(block)
        changes.num_settled -= 1
        if state in STATES_WITH_FILES:
            changes.mending_blocks.add(block)


def _choose_action_without_files(
    row: RowDict, state: ClipExportState, reason: ExportExclusionReason | None, *, is_untraced: bool
) -> ClipUpdateAction | None:
    """Return the action for a clip that has no files, or None if it needs none.

    Args:
        reason: Why the clip is now left out, or None if it is wanted.
        is_untraced: Whether other clips may have borrowed its image without a record. Its row must then record a drop
            even if the clip is unfit.
    """
    if reason is None:
        return (
            ClipUpdateAction.EXTRACT
            if state in (ClipExportState.DROPPED, ClipExportState.UNWANTED, ClipExportState.TWIN)
            else None
        )
    if state is ClipExportState.UNFIT and not (is_untraced and reason.state is ClipExportState.DROPPED):
        return None
    return None if (state, row["message"]) == reason else ClipUpdateAction.LEAVE_OUT
