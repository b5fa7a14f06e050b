"""Compare an export with what it should hold, and choose one action for each clip that differs. Nothing is written.

This module uses these terms:

- A *part* is one block of the dataset. Its *fragment* is the export's table with one *row* per clip, and a part that
  has one is *committed*.
- A clip is *left out* if the export does not want it. If it has already been cut, it is *set aside* and keeps its files.
- A clip *borrows* its *references*, an image or a voice of its person, from another sample, the *lender*. A fragment is
  *untraced* if it does not record the lenders. To *mend* a clip is to give it new references.
- A *takedown* removes footage from the dataset for good. A clip is *bereft* if it may have borrowed from removed footage.
- A *twin* is a sample that the export already has under an earlier id. Ids change when a reviewer cuts a neighbouring
  clip.
- A sample is *dropped* if a reviewer has rejected it. A *worse copy* is a near-duplicate of a better sample.
- The *chosen* clips are those that the export's condition (``--where``) and selection (caps and ``--take``) include.
- A clip is *unfit* if the trainer cannot use it. The *run* is the later step that cuts the clips.
- With ``--hold-out-people``, the *split* gives each clip a *side*: training or validation.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cache, cached_property
from itertools import chain
from pathlib import Path
from typing import Any, Literal

import pyarrow as pa
import pyarrow.compute as pc

from faceloom.arrow.id_index import is_among
from faceloom.exports.clip_files import list_files
from faceloom.exports.clip_ids import ClipIds
from faceloom.exports.outcomes import SIDE_COLUMN, STATE_COLUMNS, committed_parts, drivers_of, open_fragments
from faceloom.exports.record import EXPORT_REVISION, ExportRecord
from faceloom.exports.reference_origins import REFERENCE_KINDS, has_origins
from faceloom.exports.references.samples import ChosenClipsByPart, group_by_licence
from faceloom.exports.selection.left_out import SCHEMA, ExportExclusions
from faceloom.exports.selection.silence import find_surplus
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
from faceloom.exports.targets.target import ASIDE, Part
from faceloom.exports.updates.recaptioning import find_outdated_prompts
from faceloom.shards.contents.clips import ClipTable
from faceloom.shards.contents.columns import SideTableCache
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.decisions.cuts import find_renamed_samples
from faceloom.shards.decisions.left_out import filter_still_left_out, get_always_left_out_ids
from faceloom.shards.decisions.verdicts import list_withheld_samples
from faceloom.shards.side_tables.receipts import KeptOut, kept_out

Scope = Literal["takedowns", "review", "all", "run"]
"""Which changes of the dataset are applied to the clips that are already exported.

- ``takedowns``: Only removed footage, and the samples that are withheld because they may show a removed person.
- ``review``: Also dropped samples, changed captions and changed sides.
- ``all``: Also near-duplicates and the choice of people. This is for a caller that can cut the clips that take their
  place.
- ``run``: Like ``all``, for use while clips are being cut. The dataset's samples and captions are assumed to be
  unchanged.
"""
_LENDER_COLUMNS = [f"{kind}_sample" for kind in REFERENCE_KINDS]
"""The columns that name the samples from which a clip has its reference image and voice."""
_FRAGMENT_COLUMNS = ["clip_id", "source_key", "outcome", "stage", "error", "message", SIDE_COLUMN, *_LENDER_COLUMNS]
_Row = dict[str, Any]


class ClipUpdateAction(Enum):
    """What an update does with one clip.

    A clip's source may no longer exist. So only ``FORGET`` may delete its video, and only after a takedown.
    """

    SET_ASIDE = auto()
    """Leave the clip out but keep its files, or update the reason of a clip that is already set aside."""
    RESTORE = auto()
    """Bring a set-aside clip back into the export."""
    MEND = auto()
    """Set the clip aside until the run has cut it again, or has given it other references."""
    LEAVE_OUT = auto()
    """Record a new reason for leaving out a clip that has no video."""
    CUT = auto()
    """Mark a clip that has no video as waiting to be cut."""
    FORGET = auto()
    """Remove the clip's row."""


@dataclass
class ExportUpdatePlan:
    """How an export differs from its dataset, and what must be done about it.

    Attributes:
        base: The dataset's record.
        parts: The committed parts, without the stale ones.
        chosen: The ids of the clips that the export's condition or selection includes, or None if no such list is known.
        left_out: The reason for each sample that the export leaves out.
        actions: The action for each clip that needs one, by part and clip id. A part in which only sides change has
            an empty entry.
        split: The side of each sample, or None if the sides stay as they are.
    """

    scope: Scope
    base: DatasetRecord
    parts: list[int]
    chosen: frozenset[str] | None
    left_out: ExportExclusions
    stale: list[int]
    """The committed parts that were cut from blocks which the dataset no longer has. All their clips are removed."""
    actions: dict[int, dict[str, ClipUpdateAction]] = field(default_factory=dict)
    erased: set[str] = field(default_factory=set)
    """The ids of the clips that the dataset no longer has."""
    bereft: set[str] = field(default_factory=set)
    """The ids of the clips whose reference or paired video may come from footage that the dataset no longer has."""
    mending: set[int] = field(default_factory=set)
    """The parts in which a clip that had files waits for the run to mend it or cut it again."""
    lacking: set[int] = field(default_factory=set)
    """The parts in which a clip must be cut or mended."""
    refused: dict[int, set[str]] = field(default_factory=dict)
    """The ids of the failed clips that are worth another try, by part."""
    recaptioned: set[int] = field(default_factory=set)
    """The parts whose prompts may be outdated."""
    settled: int = 0
    """The number of remaining rows, left-out and failed ones included, that do not wait to be cut after the actions."""
    split: ExportSplit | None = None

    @property
    def complete_parts(self) -> frozenset[int]:
        """The committed parts that need no cutting once the actions are applied."""
        return frozenset(self.parts) - self.lacking

    def is_unchosen(self, clip_id: str) -> bool:
        """Return whether the export's condition or selection is known to exclude a clip."""
        return self.chosen is not None and clip_id not in self.chosen

    def is_unwanted(self, clip_id: str) -> bool:
        """Return whether a clip is known to be left out, or excluded by the export's condition or selection."""
        return clip_id in self.left_out or self.is_unchosen(clip_id)


def plan_changes(
    dataset: Path,
    out: Path,
    record: ExportRecord,
    scope: Scope,
    chosen: ChosenClipsByPart = None,
    stale: Collection[int] = (),
    *,
    looks: bool = False,
    split: ExportSplit | None = None,
) -> ExportUpdatePlan:
    """Compare the export ``out`` with its dataset, and return the changes that would bring it up to date.

    Args:
        record: The options that the export is to have.
        chosen: The ids of the chosen clips of each part, if the export has a condition or a selection and they are known.
        stale: The parts that were cut from blocks which the dataset no longer has.
        looks: Check that exported clips have their files, instead of trusting the rows. This is ignored for tar shards.
        split: The side of each sample, if the export holds people out. Without it, its clips keep their sides, and none
            is restored.

    Raises:
        UserError: If a table is damaged.
    """
    return _UpdatePlanner(dataset, out, record, scope, chosen, stale, split).plan(
        looks=looks and not record.target.packed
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
        chosen: ChosenClipsByPart,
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
        committed = committed_parts(out, max([self._base.manifest.blocks, *(part + 1 for part in stale)]))
        self._stale = sorted(set(committed) & set(stale))
        self._parts = sorted(set(committed) - set(stale))
        self._read_fragment = open_fragments(out, _FRAGMENT_COLUMNS)
        self._chosen_ids = None if chosen is None else frozenset[str]().union(*chosen)
        """The ids of the chosen clips of all parts, including those that stand in for twins. None if no choice was
        passed.
        """
        # These are the dataset's tables of samples that are left out, dropped or replaced. They are not video sources.
        self._sources = SideTableCache(dataset, self._base, range(self._base.manifest.blocks), reviewed=True)
        self._left_out = self._find_exclusions()
        self._stand_in_ids = set(self._substitute_twins())
        """The earlier ids of the exported or set-aside clips that stand in for their twins."""
        if self._chosen_ids is not None:
            self._chosen_ids |= self._stand_in_ids
        if record.silent_share is not None:
            self._limit_silence(record.silent_share)

    def plan(self, *, looks: bool) -> ExportUpdatePlan:
        """Return the plan for all committed parts.

        Args:
            looks: Check that exported clips have their files.
        """
        changes = ExportUpdatePlan(self._scope, self._base, self._parts, self._chosen_ids, self._left_out, self._stale)
        changes.split = self._split
        has_clips = cache(
            lambda: any("exported" in self._read_fragment(part)["outcome"].to_pylist() for part in self._parts)
        )
        samples_per_part = [None] * len(self._parts) if self._scope == "run" else self._read_samples(self._parts)
        for part, stored_samples in zip(self._parts, samples_per_part, strict=True):
            self._plan_part(part, stored_samples, changes, has_clips, looks=looks)

        # Prompts may be outdated where captions have changed, and where a clip comes back after being set aside.
        if self._parts and self._scope in ("review", "all"):
            outdated = find_outdated_prompts(self._dataset, self._out, self._target, self._record.caption, self._parts)
            changes.recaptioned.update(part for part, _ in outdated)
        changes.recaptioned.update(
            part for part, part_actions in changes.actions.items() if ClipUpdateAction.RESTORE in part_actions.values()
        )
        self._plan_skeletons(changes, has_clips)
        return changes

    def _plan_skeletons(self, changes: ExportUpdatePlan, has_clips: Callable[[], bool]) -> None:
        """Mend the exported clips that lack their skeleton, because the export was begun before there were any.

        A scope that cuts no clips does so only if it writes lists, which would otherwise name missing pose videos.
        """
        missing_parts = self._target.missing_parts
        writes_lists = changes.actions or changes.recaptioned or changes.stale or not self._record.complete
        if self._target.packed or not missing_parts:
            return
        if self._scope in ("takedowns", "review") and not (writes_lists and "pose" in missing_parts):
            return
        for part in self._parts:
            for row in self._read_fragment(part).to_pylist():
                clip_id = row["clip_id"]
                is_staying = row["outcome"] == "exported" and clip_id not in changes.actions.get(part, ())
                if is_staying and any(
                    self._target.file(kind, clip_id) not in self._exported_files for kind in missing_parts
                ):
                    _record_action(changes, part, row, ClipExportState.EXPORTED, ClipUpdateAction.MEND, has_clips)

    def _find_exclusions(self) -> ExportExclusions:
        """Return the samples that the dataset leaves out, apart from the near-duplicates that the export needs, and those
        that are on neither side of the split.

        A worse copy is needed if its better clip is not chosen, has failed or is unfit for the trainer.
        """
        left_out = self._sources.left_out
        unavailable_ids = set[str]()

        # The column `instead` lists the better samples that take a worse copy's place. It is null for all other
        # reasons.
        if len(better_ids := left_out["instead"].combine_chunks().flatten()):
            unavailable_ids = set() if self._chosen_ids is None else set(better_ids.to_pylist()) - self._chosen_ids
            unavailable_ids |= self._unusable_ids
        rows = filter_still_left_out(left_out, pa.array(unavailable_ids, pa.string()))

        # The barred samples are the dropped and the replaced ones, and the worse copies of the dropped ones.
        states = pc.if_else(
            is_among(rows["clip_id"], self._sources.barred["clip_id"]),
            ClipExportState.DROPPED,
            ClipExportState.UNWANTED,
        )
        exclusions = pa.table([rows["clip_id"], rows["part"], states, rows["reason"]], SCHEMA)
        if self._split is not None:
            excluded = self._split.excluded
            reason = (pa.repeat(str(cell), len(excluded)) for cell in (ClipExportState.UNWANTED, NO_SIDE_MESSAGE))
            other_rows = exclusions.filter(pc.invert(is_among(exclusions["clip_id"], excluded["clip_id"])))
            exclusions = pa.concat_tables([other_rows, pa.table([*excluded.columns, *reason], SCHEMA)])
        return ExportExclusions(exclusions)

    def _limit_silence(self, max_fraction: float) -> None:
        """Leave out the clips of silent or listening people that exceed the maximum fraction.

        A dropped clip still counts in this calculation, so that dropping a clip changes no other.
        """
        rows = self._left_out.rows
        dropped_ids = self._sources.dropped["clip_id"]
        absent_ids = self._unusable_ids.union(
            rows["clip_id"].filter(pc.invert(is_among(rows["clip_id"], dropped_ids))).to_pylist()
        )
        surplus = find_surplus(SampleTable(self._dataset, self._base), max_fraction, self._chosen_ids, absent_ids)
        self._left_out = ExportExclusions(
            pa.concat_tables([rows, surplus.filter(pc.invert(is_among(surplus["clip_id"], dropped_ids)))])
        )

    def _substitute_twins(self) -> Iterator[str]:
        """Let clips that already have files stand in for the identical samples with new ids, and yield the old ids.

        The exclusions are updated so that each such new id is left out instead of the old one. This happens only once
        the generator is exhausted.
        """
        if not (twins := find_renamed_samples(self._dataset, self._sources.replaced)):
            return
        parts = {row["part"] for pair in twins for row in pair}
        rows = (row for part in parts.intersection(self._parts) for row in self._read_fragment(part).to_pylist())
        states = {row["clip_id"]: state for row in rows if (state := read_state(row)) in STATES_WITH_FILES}
        pairs = [
            (old_sample["clip_id"], new_sample["clip_id"], new_sample["part"])
            for old_sample, new_sample in twins
            if old_sample["clip_id"] in states
        ]
        left_out_ids = {clip_id for part in parts for clip_id in self._left_out.get_part_reasons(part)}

        # If several old clips match one sample, prefer an exported clip to one that is set aside.
        twin_rows_by_old_id = {}
        for old_sample, new_sample, part in sorted(pairs, key=lambda pair: states[pair[0]] in SET_ASIDE_STATES):
            is_wanted = new_sample not in left_out_ids and (self._chosen_ids is None or new_sample in self._chosen_ids)
            if is_wanted and new_sample not in states and old_sample in left_out_ids:
                # Swap the two: the old id is wanted again, and the new one is left out.
                left_out_ids ^= {old_sample, new_sample}
                twin_rows_by_old_id[old_sample] = {
                    "clip_id": new_sample,
                    "part": part,
                    "state": ClipExportState.TWIN,
                    "message": f"is exported as {old_sample}",
                }

        other_rows = self._left_out.rows.filter(
            ~pc.field("clip_id").isin(pa.array([*twin_rows_by_old_id], pa.string()))
        )
        self._left_out = ExportExclusions(
            pa.concat_tables([other_rows, pa.Table.from_pylist([*twin_rows_by_old_id.values()], SCHEMA)])
        )
        yield from twin_rows_by_old_id

    def _plan_part(
        self,
        part: int,
        stored_samples: pa.Table | None,
        changes: ExportUpdatePlan,
        has_clips: Callable[[], bool],
        *,
        looks: bool,
    ) -> None:
        """Add the actions and counts for one part to ``changes``.

        A row is forgotten if the dataset no longer has its clip, or if the clip is not chosen and has no files.

        Args:
            stored_samples: The samples that the dataset has in this part, or None if they are assumed to be unchanged.
            has_clips: Returns whether the export has any exported clip.
            looks: Check that exported clips have their files.
        """
        fragment = self._read_fragment(part)
        left_out = self._left_out.get_part_reasons(part)
        row_ids = set(fragment["clip_id"].to_pylist())
        sample_ids = row_ids if stored_samples is None else set(stored_samples["clip_id"].to_pylist())
        wanted_ids = sample_ids if self._chosen is None else (row_ids & self._stand_in_ids).union(self._chosen[part])
        erased_ids = row_ids - sample_ids
        unchosen_ids = row_ids - wanted_ids
        bereft_ids = set(self._find_bereft(stored_samples, fragment, erased_ids))
        borrower_ids = set(self._find_borrowers(fragment, left_out))

        ids_to_inspect = row_ids if looks else [*erased_ids, *unchosen_ids, *bereft_ids, *borrower_ids, *left_out]
        changes.settled += len(row_ids - erased_ids - unchosen_ids)
        is_untraced = self._is_untraced(fragment)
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
                changes.bereft.add(clip_id)
                action = ClipUpdateAction.SET_ASIDE if reason else ClipUpdateAction.MEND
            elif reason is None:
                action = self._choose_action_for_wanted(
                    row, state, has_invalid_reference=clip_id in borrower_ids, looks=looks
                )
            else:
                action = self._choose_action_for_left_out(row, state, reason)
            _record_action(changes, part, row, state, action, has_clips)

        changes.erased |= erased_ids
        if self._has_outdated_sides(part, fragment):
            changes.actions.setdefault(part, {})

        # A wanted clip without a row must be cut. If the export has a condition or a selection but the choice is not
        # known, such a clip may simply not be chosen.
        if wanted_ids - row_ids and (self._chosen is not None or not (self._record.where or self._record.selection)):
            changes.lacking.add(part)

    def _has_outdated_sides(self, part: int, fragment: pa.Table) -> bool:
        """Return whether a row of a fragment lacks the side that the split gives its clip."""
        if self._split is None:
            return False
        sides = self._split.get_part_sides(part)
        stored_sides = fragment[SIDE_COLUMN] if SIDE_COLUMN in fragment.column_names else pa.nulls(len(fragment))
        pairs = zip(fragment["clip_id"].to_pylist(), stored_sides.to_pylist(), strict=True)
        return any(sides.get(clip_id, side) != side for clip_id, side in pairs)

    def _choose_action_for_wanted(
        self, row: _Row, state: ClipExportState, *, has_invalid_reference: bool, looks: bool
    ) -> ClipUpdateAction | None:
        """Return the action for a wanted clip that is exported or set aside, or None if it needs none.

        Args:
            has_invalid_reference: Whether the clip has a reference that the export may no longer include.
            looks: Check the files of an exported clip too, and not only those of a set-aside one.
        """
        is_exported = state is ClipExportState.EXPORTED

        # A set-aside clip has an `error` if an attempt to mend it did not succeed.
        is_mending = is_waiting(row) or row["error"] is not None
        if is_mending and self._scope in ("takedowns", "review"):
            # These scopes do not know everything that is left out, so the clip stays as it is.
            return None
        missing_parts = self._list_missing_parts(row) if looks or not is_exported else []
        if "video" in missing_parts:
            return ClipUpdateAction.CUT
        if has_invalid_reference or missing_parts or state is ClipExportState.BEREFT:
            return None if is_mending else ClipUpdateAction.MEND
        return None if is_exported else ClipUpdateAction.RESTORE

    def _choose_action_for_left_out(
        self, row: _Row, state: ClipExportState, reason: ExportExclusionReason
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

    def _find_bereft(self, stored_samples: pa.Table | None, fragment: pa.Table, erased_ids: set[str]) -> Iterator[str]:
        """Yield the ids of the clips whose reference image, voice or paired video may come from footage that the
        dataset has lost.

        Args:
            stored_samples: The samples that the dataset has in this part. If None, nothing is yielded.
            erased_ids: The clips of this fragment that the dataset no longer has.
        """
        if stored_samples is None:
            return
        yield from (clip_id for clip_id, lender_id in _iter_loans(fragment) if lender_id not in self._stored_clip_ids)

        # Without recorded lenders, any clip from the source of an erased one may have borrowed from it.
        if erased_ids and self._is_untraced(fragment):
            rows = fragment.to_pylist()
            erased_sources = {row["source_key"] for row in rows if row["clip_id"] in erased_ids}
            yield from (row["clip_id"] for row in rows if row["source_key"] in erased_sources)

        # Fragments of released versions do not record the paired videos, so all of their clips are in doubt.
        if self._target.paired and self._scope == "takedowns":
            if (drivers := drivers_of(fragment)) is None:
                yield from fragment["clip_id"].to_pylist()
            corpora = stored_samples["dataset"].unique().to_pylist()
            yield from (
                clip_id for clip_id, path in (drivers or {}).items() if self._taken_down.has_file(path, corpora)
            )

    def _find_borrowers(self, fragment: pa.Table, left_out: Mapping[str, ExportExclusionReason]) -> Iterator[str]:
        """Yield the ids of the clips whose reference image or voice may come from a sample that the export must no
        longer include.

        Such a lender is left out or not chosen, or has another licence or side than the clip.
        """
        for clip_id, lender_id in _iter_loans(fragment):
            is_unchosen = self._chosen_ids is not None and lender_id not in self._chosen_ids
            if (
                lender_id in self._hidden_clip_ids
                or is_unchosen
                or self._licence_groups.get(lender_id) != self._licence_groups.get(clip_id)
                or (self._split is not None and not self._split.can_lend(lender_id, clip_id))
            ):
                yield clip_id

        # Without recorded lenders, any clip from the source of a dropped sample may have borrowed from it. For an
        # exported clip, only drops that the rows do not reflect yet count. For a set-aside clip, all drops do.
        if left_out and self._is_untraced(fragment):
            rows = fragment.to_pylist()
            sources_with_drops = set()
            sources_with_new_drops = set()
            for row in rows:
                if (reason := left_out.get(row["clip_id"])) and reason.state is ClipExportState.DROPPED:
                    sources_with_drops.add(row["source_key"])
                    if read_state(row) is not ClipExportState.DROPPED and row["message"] not in (
                        reason.message,
                        UNCHOSEN_MESSAGE,
                    ):
                        sources_with_new_drops.add(row["source_key"])
            suspect_sources_by_state = {
                ClipExportState.EXPORTED: sources_with_new_drops,
                ClipExportState.ASIDE: sources_with_drops,
            }
            yield from (
                row["clip_id"] for row in rows if row["source_key"] in suspect_sources_by_state.get(read_state(row), ())
            )

    def _is_untraced(self, fragment: pa.Table) -> bool:
        """Return whether a fragment's clips have reference images, but no column says where they come from.

        Each image may then come from any sample of the same source and part.
        """
        return "reference" in self._target.parts and not has_origins(fragment)

    def _list_missing_parts(self, row: _Row) -> list[Part]:
        """Return the kinds of file that the trainer needs for a clip, and that are neither in their usual place nor set
        aside.

        Both places count, because a killed run may have left some files unmoved. Nothing is checked for tar shards.
        """
        target = self._target
        if target.packed:  # The clip may still be in its tar, and packing finds out what is lost.
            return []

        # The caption of a paired video is only a cell of the trainer's list, and so is the clip's own unless the
        # trainer reads a file `beside` the video.
        is_absent_by_design = {
            "driver_caption": True,
            "caption": not target.loader.beside,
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
    def _unusable_ids(self) -> set[str]:
        """The ids of the clips that have failed, or that the trainer cannot use."""
        return {
            row["clip_id"]
            for rows in map(self._read_fragment, self._parts)
            for row in rows.select(STATE_COLUMNS).filter(pc.not_equal(rows["outcome"], "exported")).to_pylist()
            if read_state(row) in (ClipExportState.FAILED, ClipExportState.UNFIT)
        }

    @cached_property
    def _licence_groups(self) -> dict[str, int]:
        """A number for each sample's licence, by id. Samples with the most common licence are omitted.

        It is empty unless the licences must be checked, because an input list may have corrected one since a reference
        was chosen.
        """
        # A dataset without a `history` has recorded no change since it was first complete. The references of an earlier
        # revision were chosen regardless of licences.
        may_differ = self._base.history or self._record.revision < EXPORT_REVISION
        must_check = may_differ and self._scope in ("all", "run")
        return group_by_licence(self._dataset, self._base.manifest.blocks) if must_check else {}

    @cached_property
    def _taken_down(self) -> KeptOut:
        """The footage that takedowns keep out of the dataset."""
        return kept_out(self._dataset)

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
        """The ids of the samples that must not lend references: those left out within this scope, other than as worse
        copies.
        """
        clip_ids = get_always_left_out_ids(self._sources.left_out).to_pylist()
        return {clip_id for clip_id in clip_ids if self._is_reason_in_scope(clip_id, self._left_out.get(clip_id))}

    @cached_property
    def _stored_clip_ids(self) -> ClipIds:
        """The ids of all samples that the dataset stores, without those that were taken down."""
        samples = self._read_samples(range(self._base.manifest.blocks))
        return ClipIds(chain.from_iterable(rows["clip_id"].to_pylist() for rows in samples))

    def _read_samples(self, parts: Iterable[int]) -> Iterator[pa.Table]:
        """Yield a table of the dataset's samples for each of ``parts``, without those that were taken down."""
        yield from ClipTable(self._dataset, parts).iter_samples(["dataset"], self._taken_down)


def _list_rows_to_inspect(fragment: pa.Table, clip_ids: Collection[str]) -> list[_Row]:
    """Return the rows of a fragment that have one of these ids, or whose outcome is not ``exported``.

    Most clips simply stay exported, so converting only the others to Python objects saves time.
    """
    needs_inspection = pc.or_(
        pc.is_in(fragment["clip_id"], pa.array(clip_ids, pa.string())), pc.not_equal(fragment["outcome"], "exported")
    )
    rows: list[_Row] = fragment.filter(needs_inspection).to_pylist()
    return rows


def _record_action(
    changes: ExportUpdatePlan,
    part: int,
    row: _Row,
    state: ClipExportState,
    action: ClipUpdateAction | None,
    has_clips: Callable[[], bool],
) -> None:
    """Add a clip's action to the plan, and note whether the clip leaves work for the run: a retry, a cut or mending.

    Args:
        action: None if the clip needs no action.
        has_clips: Returns whether the export has any exported clip.
    """
    clip_id = row["clip_id"]

    # A clip without an action may be due for a retry: a set-aside one whose mending has failed, or one with a retryable
    # failure. The error `UNFIT` means that mending found the clip unfit, which is not retried.
    if action is not None:
        changes.actions.setdefault(part, {})[clip_id] = action
    elif row["error"] not in (None, ClipExportState.UNFIT) and (
        state in SET_ASIDE_STATES or is_retryable_failure(row["stage"], row["error"], has_clips())
    ):
        changes.refused.setdefault(part, set()).add(clip_id)

    if action in (ClipUpdateAction.CUT, ClipUpdateAction.MEND) or (action is None and is_waiting(row)):
        changes.lacking.add(part)
        changes.settled -= 1
        if state in STATES_WITH_FILES:
            changes.mending.add(part)


def _choose_action_without_files(
    row: _Row, state: ClipExportState, reason: ExportExclusionReason | None, *, is_untraced: bool
) -> ClipUpdateAction | None:
    """Return the action for a clip that has no files, or None if it needs none.

    Args:
        reason: Why the clip is now left out, or None if it is wanted.
        is_untraced: Whether other clips may have borrowed its image without a record. Its row must then record a drop
            even if the clip is unfit.
    """
    if reason is None:
        return (
            ClipUpdateAction.CUT
            if state in (ClipExportState.DROPPED, ClipExportState.UNWANTED, ClipExportState.TWIN)
            else None
        )
    if state is ClipExportState.UNFIT and not (is_untraced and reason.state is ClipExportState.DROPPED):
        return None
    return None if (state, row["message"]) == reason else ClipUpdateAction.LEAVE_OUT


def _iter_loans(fragment: pa.Table) -> Iterator[tuple[str, str]]:
    """Yield ``(clip id, lender id)`` for each reference image and voice whose origin the fragment records."""
    for column in _LENDER_COLUMNS if has_origins(fragment) else ():
        yield from zip(*fragment.select(["clip_id", column]).drop_null().to_pydict().values(), strict=True)
