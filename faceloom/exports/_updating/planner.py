"""Compares an export with what it should hold, and names one action for each clip that differs. Writes nothing."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cache, cached_property
from itertools import chain
from pathlib import Path
from typing import Any, Literal

import pyarrow as pa
import pyarrow.compute as pc

from faceloom._arrow.id_index import is_among
from faceloom.exports._choosing.silence import find_surplus
from faceloom.exports._clip_ids import ClipIds
from faceloom.exports._record import ExportRecord
from faceloom.exports._references.origins import REFERENCE_KINDS, has_origins
from faceloom.exports._references.samples import ChosenClipsByPart, group_by_licence
from faceloom.exports._states import (
    SET_ASIDE_STATES,
    STATES_WITH_FILES,
    UNCHOSEN_MESSAGE,
    ClipExportState,
    ExportExclusionReason,
    is_retryable_failure,
    is_waiting,
    read_state,
)
from faceloom.exports._updating.clip_files import list_files
from faceloom.exports._updating.left_out import SCHEMA, ExportExclusions
from faceloom.exports._updating.recaptioning import find_outdated_prompts
from faceloom.exports.outcomes import _STATE_COLUMNS, _open_fragments, committed_parts, drivers_of
from faceloom.exports.targets import ASIDE, Part
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._contents.columns import SideTableCache
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.cuts import find_renamed_samples
from faceloom.shards._decisions.left_out import filter_still_left_out, get_always_left_out_ids
from faceloom.shards._decisions.verdicts import list_withheld_samples
from faceloom.shards._side_tables.receipts import KeptOut, kept_out
from faceloom.shards.dataset import DatasetRecord

Scope = Literal["takedowns", "review", "all", "run"]
"""What exported clips follow. ``review`` adds drops and captions to ``takedowns``. ``all`` adds copies and chosen people,
for a caller that can cut what takes their place. ``run`` is ``all`` while clips are cut: samples and captions are settled."""
_LENDERS = [f"{kind}_sample" for kind in REFERENCE_KINDS]
_COLUMNS = ["clip_id", "source_key", "outcome", "stage", "error", "message", *_LENDERS]
_Row = dict[str, Any]


class ClipUpdateAction(Enum):
    """A clip's source may be gone. So only ``FORGET`` may cost it its video, and only after a takedown."""

    SET_ASIDE = auto()
    RESTORE = auto()
    MEND = auto()
    """It is set aside until the run has cut it again, or has given it other references."""
    LEAVE_OUT = auto()
    CUT = auto()
    """These two are for a clip without a video."""
    FORGET = auto()
    """It loses its row."""


@dataclass
class ExportUpdatePlan:
    """How the committed ``parts`` of an export differ from its dataset, which has the record ``base``."""

    scope: Scope
    base: DatasetRecord
    parts: list[int]
    chosen: frozenset[str] | None
    left_out: ExportExclusions
    stale: list[int]
    """Further parts, which were cut from blocks that the dataset no longer has. All their clips go."""
    actions: dict[int, dict[str, ClipUpdateAction]] = field(default_factory=dict)
    erased: set[str] = field(default_factory=set)
    """The clips that the dataset no longer has."""
    bereft: set[str] = field(default_factory=set)
    """The clips that may have borrowed from these."""
    mending: set[int] = field(default_factory=set)
    """The parts in which a clip that is set aside waits for the run."""
    lacking: set[int] = field(default_factory=set)
    """The parts that need a clip to be cut."""
    refused: dict[int, set[str]] = field(default_factory=dict)
    """By part, the failed clips that are worth another try."""
    recaptioned: set[int] = field(default_factory=set)
    """The parts whose prompts may be outdated."""
    settled: int = 0
    """The number of rows that do not wait to be cut, after the actions."""

    @property
    def complete_parts(self) -> frozenset[int]:
        """The parts that are whole after the actions."""
        return frozenset(self.parts) - self.lacking

    def is_unchosen(self, clip: str) -> bool:
        """Whether the export's condition or selection is known to pass this clip over."""
        return self.chosen is not None and clip not in self.chosen

    def is_unwanted(self, clip: str) -> bool:
        """Whether the export is known not to need this clip."""
        return clip in self.left_out or self.is_unchosen(clip)


def plan_changes(
    dataset: Path,
    out: Path,
    record: ExportRecord,
    scope: Scope,
    chosen: ChosenClipsByPart = None,
    stale: Collection[int] = (),
    *,
    looks: bool = False,
) -> ExportUpdatePlan:
    """Compare ``out``, which is to have this ``record``, with ``dataset``. Raises :class:`UserError` for a damaged table.

    Unless this ``looks``, it trusts that exported clips have their files.
    """
    return _Planner(dataset, out, record, scope, chosen, stale).plan(looks=looks and not record.target._packed)


class _Planner:
    def __init__(
        self,
        dataset: Path,
        out: Path,
        record: ExportRecord,
        scope: Scope,
        chosen: ChosenClipsByPart,
        stale: Collection[int],
    ) -> None:
        self._dataset = dataset
        self._out = out
        self._record = record
        self._target = record.target
        self._scope = scope
        self._chosen = chosen
        self._base = DatasetRecord.load(dataset)
        committed = committed_parts(out, max([self._base.manifest.blocks, *(part + 1 for part in stale)]))
        self._stale = sorted(set(committed) & set(stale))
        self._parts = sorted(set(committed) - set(stale))
        self._read = _open_fragments(out, _COLUMNS)
        self._wanted = None if chosen is None else frozenset[str]().union(*chosen)
        self._sources = SideTableCache(dataset, self._base, range(self._base.manifest.blocks), reviewed=True)
        self._left_out = self._find_reasons()
        self._twins = set(self._keep_twins())
        if self._wanted is not None:
            self._wanted |= self._twins
        if record.silent_share is not None:
            self._limit_silence(record.silent_share)

    def plan(self, *, looks: bool) -> ExportUpdatePlan:
        changes = ExportUpdatePlan(self._scope, self._base, self._parts, self._wanted, self._left_out, self._stale)
        has_clips = cache(lambda: any("exported" in self._read(part)["outcome"].to_pylist() for part in self._parts))
        samples = [None] * len(self._parts) if self._scope == "run" else self._read_samples(self._parts)
        for part, stored in zip(self._parts, samples, strict=True):
            self._plan_part(part, stored, changes, has_clips, looks=looks)
        if self._parts and self._scope in ("review", "all"):
            outdated = find_outdated_prompts(self._dataset, self._out, self._target, self._record.caption, self._parts)
            changes.recaptioned.update(part for part, _ in outdated)
        changes.recaptioned.update(
            part for part, own in changes.actions.items() if ClipUpdateAction.RESTORE in own.values()
        )
        return changes

    def _find_reasons(self) -> ExportExclusions:
        """A copy takes the place of a better clip that is not chosen, has failed or is unfit."""
        left_out = self._sources.left_out
        missing = set[str]()
        if len(better := left_out["instead"].combine_chunks().flatten()):
            missing = set() if self._wanted is None else set(better.to_pylist()) - self._wanted
            missing |= self._unusable
        rows = filter_still_left_out(left_out, pa.array(missing, pa.string()))
        states = pc.if_else(
            is_among(rows["clip_id"], self._sources.barred["clip_id"]),
            ClipExportState.DROPPED,
            ClipExportState.UNWANTED,
        )
        return ExportExclusions(pa.table([rows["clip_id"], rows["part"], states, rows["reason"]], SCHEMA))

    def _limit_silence(self, share: float) -> None:
        """A dropped clip keeps its place in the ``share``, so that a drop changes no other clip."""
        rows = self._left_out.rows
        dropped = self._sources.dropped["clip_id"]
        absent = self._unusable.union(rows["clip_id"].filter(pc.invert(is_among(rows["clip_id"], dropped))).to_pylist())
        surplus = find_surplus(SampleTable(self._dataset, self._base), share, self._wanted, absent)
        self._left_out = ExportExclusions(
            pa.concat_tables([rows, surplus.filter(pc.invert(is_among(surplus["clip_id"], dropped)))])
        )

    def _keep_twins(self) -> Iterator[str]:
        """Let clips that have files stand for the samples that are the same under new ids. Yields these clips."""
        if not (twins := find_renamed_samples(self._dataset, self._sources.replaced)):
            return
        parts = {row["part"] for pair in twins for row in pair}
        rows = (row for part in parts.intersection(self._parts) for row in self._read(part).to_pylist())
        states = {row["clip_id"]: state for row in rows if (state := read_state(row)) in STATES_WITH_FILES}
        pairs = [(old["clip_id"], new["clip_id"], new["part"]) for old, new in twins if old["clip_id"] in states]
        left_out = {clip for part in parts for clip in self._left_out.get_part_reasons(part)}
        standing = {}
        for old, new, part in sorted(pairs, key=lambda pair: states[pair[0]] in SET_ASIDE_STATES):
            is_wanted = new not in left_out and (self._wanted is None or new in self._wanted)
            if is_wanted and new not in states and old in left_out:
                left_out ^= {old, new}
                standing[old] = {
                    "clip_id": new,
                    "part": part,
                    "state": ClipExportState.TWIN,
                    "message": f"is exported as {old}",
                }
        others = self._left_out.rows.filter(~pc.field("clip_id").isin(pa.array([*standing], pa.string())))
        self._left_out = ExportExclusions(
            pa.concat_tables([others, pa.Table.from_pylist([*standing.values()], SCHEMA)])
        )
        yield from standing

    def _plan_part(
        self,
        part: int,
        stored: pa.Table | None,
        changes: ExportUpdatePlan,
        has_clips: Callable[[], bool],
        *,
        looks: bool,
    ) -> None:
        """``stored`` has the part's samples, unless they are settled."""
        fragment = self._read(part)
        left_out = self._left_out.get_part_reasons(part)
        ids = set(fragment["clip_id"].to_pylist())
        samples = ids if stored is None else set(stored["clip_id"].to_pylist())
        wanted = samples if self._chosen is None else (ids & self._twins).union(self._chosen[part])
        gone = ids - samples
        unchosen = ids - wanted
        bereft = set(self._find_bereft(stored, fragment, gone))
        borrowing = set(self._find_borrowers(fragment, left_out))
        # Most clips stay exported, and cost no Python row.
        named = pa.array(ids if looks else [*gone, *unchosen, *bereft, *borrowing, *left_out], pa.string())
        is_open = pc.or_(pc.is_in(fragment["clip_id"], named), pc.not_equal(fragment["outcome"], "exported"))
        changes.settled += len(ids - gone - unchosen)
        lends = self._is_untraced(fragment)
        for row in fragment.filter(is_open).to_pylist():
            clip = row["clip_id"]
            state = read_state(row)
            reason = left_out.get(clip)
            if clip in unchosen or (self._chosen is None and row["message"] == UNCHOSEN_MESSAGE):
                reason = ExportExclusionReason(ClipExportState.UNWANTED, UNCHOSEN_MESSAGE)
            if clip in gone or (clip in unchosen and state not in STATES_WITH_FILES):
                action: ClipUpdateAction | None = ClipUpdateAction.FORGET
            elif state not in STATES_WITH_FILES:
                action = _choose_without_files(row, state, reason, lends=lends)
            elif clip in bereft and state is not ClipExportState.BEREFT:
                changes.bereft.add(clip)
                action = ClipUpdateAction.SET_ASIDE if reason else ClipUpdateAction.MEND
            elif reason is None:
                action = self._choose_for_wanted(row, state, borrows=clip in borrowing, looks=looks)
            else:
                is_due = state in SET_ASIDE_STATES or self._follows(clip, reason)
                action = ClipUpdateAction.SET_ASIDE if is_due and row["message"] != reason.message else None
            if action is not None:
                changes.actions.setdefault(part, {})[clip] = action
            elif row["error"] not in (None, ClipExportState.UNFIT) and (
                state in SET_ASIDE_STATES or is_retryable_failure(row["stage"], row["error"], has_clips())
            ):
                changes.refused.setdefault(part, set()).add(clip)
            if action in (ClipUpdateAction.CUT, ClipUpdateAction.MEND) or (action is None and is_waiting(row)):
                changes.lacking.add(part)
                changes.settled -= 1
                if state in STATES_WITH_FILES:
                    changes.mending.add(part)
        changes.erased |= gone
        if wanted - ids and (self._chosen is not None or not (self._record.where or self._record.selection)):
            changes.lacking.add(part)

    def _choose_for_wanted(
        self, row: _Row, state: ClipExportState, *, borrows: bool, looks: bool
    ) -> ClipUpdateAction | None:
        """For a clip with files. One that ``borrows`` has a reference which the export may no longer show."""
        is_exported = state is ClipExportState.EXPORTED
        is_mending = is_waiting(row) or row["error"] is not None
        if is_mending and self._scope in ("takedowns", "review"):  # these do not know all that is left out
            return None
        missing = self._list_missing(row) if looks or not is_exported else []
        if "video" in missing:
            return ClipUpdateAction.CUT
        if borrows or missing or state is ClipExportState.BEREFT:
            return None if is_mending else ClipUpdateAction.MEND
        return None if is_exported else ClipUpdateAction.RESTORE

    def _follows(self, clip: str, reason: ExportExclusionReason | None) -> bool:
        """Whether the dataset leaves ``clip`` out for a reason within the scope."""
        if reason is None:
            return False
        if self._scope == "takedowns":
            return clip in self._withheld
        return self._scope != "review" or reason.state is ClipExportState.DROPPED

    def _find_bereft(self, stored: pa.Table | None, fragment: pa.Table, gone: set[str]) -> Iterator[str]:
        """The clips whose reference, voice or other video may be from something that the dataset no longer has."""
        if stored is None:
            return
        yield from (clip for clip, lender in _list_loans(fragment) if lender not in self._stored_clip_ids)
        if gone and self._is_untraced(fragment):
            rows = fragment.to_pylist()
            sources = {row["source_key"] for row in rows if row["clip_id"] in gone}
            yield from (row["clip_id"] for row in rows if row["source_key"] in sources)
        if self._target.paired and self._scope == "takedowns":
            if (drivers := drivers_of(fragment)) is None:
                yield from fragment["clip_id"].to_pylist()
            corpora = stored["dataset"].unique().to_pylist()
            yield from (clip for clip, path in (drivers or {}).items() if self._taken_down.has_file(path, corpora))

    def _find_borrowers(self, fragment: pa.Table, left_out: Mapping[str, ExportExclusionReason]) -> Iterator[str]:
        """The clips whose reference or voice is from a sample that the export may no longer show."""
        for clip, lender in _list_loans(fragment):
            is_unchosen = self._wanted is not None and lender not in self._wanted
            if lender in self._hidden_clip_ids or is_unchosen or self._licences.get(lender) != self._licences.get(clip):
                yield clip
        if left_out and self._is_untraced(fragment):
            rows = fragment.to_pylist()
            ever = set()
            newly = set()
            for row in rows:
                if (reason := left_out.get(row["clip_id"])) and reason.state is ClipExportState.DROPPED:
                    ever.add(row["source_key"])
                    if read_state(row) is not ClipExportState.DROPPED and row["message"] not in (
                        reason.message,
                        UNCHOSEN_MESSAGE,
                    ):
                        newly.add(row["source_key"])
            tainted = {ClipExportState.EXPORTED: newly, ClipExportState.ASIDE: ever}
            yield from (row["clip_id"] for row in rows if row["source_key"] in tainted.get(read_state(row), ()))

    def _is_untraced(self, fragment: pa.Table) -> bool:
        """Whether a reference image may be from any sample of its clip's source and part, and no column says which."""
        return "reference" in self._target.parts and not has_origins(fragment)

    def _list_missing(self, row: _Row) -> list[Part]:
        """The files that the trainer needs of a clip, and that are in neither place. A kill may have left some unmoved."""
        target = self._target
        if target._packed:  # it may still be in its tar, and packing finds out what is lost
            return []
        absent = {
            "driver_caption": True,
            "caption": not target.loader.beside,
            "pose": not target.skeleton,
            "voice": row.get("voice_sample") is None,
        }
        parts = (part for column, part in target.columns.items() if column not in target.nullable)
        names = {part: target.file(part, row["clip_id"]) for part in parts if not absent.get(part)}
        there = self._exported_files if row["outcome"] == "exported" else self._set_aside_files
        return [
            part
            for part, name in names.items()
            if name not in there and name not in self._set_aside_files and not (self._out / name).is_file()
        ]

    @cached_property
    def _unusable(self) -> set[str]:
        return {
            row["clip_id"]
            for rows in map(self._read, self._parts)
            for row in rows.select(_STATE_COLUMNS).filter(pc.not_equal(rows["outcome"], "exported")).to_pylist()
            if read_state(row) in (ClipExportState.FAILED, ClipExportState.UNFIT)
        }

    @cached_property
    def _licences(self) -> dict[str, int]:
        """Empty unless a list may have corrected one since a reference was chosen."""
        follows = self._record.revision > 1 and self._base.history and self._scope in ("all", "run")
        return group_by_licence(self._dataset, self._base.manifest.blocks) if follows else {}

    @cached_property
    def _taken_down(self) -> KeptOut:
        return kept_out(self._dataset)

    @cached_property
    def _withheld(self) -> set[str]:
        return list_withheld_samples(self._dataset)

    @cached_property
    def _set_aside_files(self) -> set[str]:
        return {name for _, name in list_files(self._out / ASIDE, self._target)}

    @cached_property
    def _exported_files(self) -> set[str]:
        return {name for _, name in list_files(self._out, self._target)}

    @cached_property
    def _hidden_clip_ids(self) -> set[str]:
        clips = get_always_left_out_ids(self._sources.left_out).to_pylist()
        return {clip for clip in clips if self._follows(clip, self._left_out.get(clip))}

    @cached_property
    def _stored_clip_ids(self) -> ClipIds:
        samples = self._read_samples(range(self._base.manifest.blocks))
        return ClipIds(chain.from_iterable(rows["clip_id"].to_pylist() for rows in samples))

    def _read_samples(self, parts: Iterable[int]) -> Iterator[pa.Table]:
        yield from ClipTable(self._dataset, parts).iter_samples(["dataset"], self._taken_down)


def _choose_without_files(
    row: _Row, state: ClipExportState, reason: ExportExclusionReason | None, *, lends: bool
) -> ClipUpdateAction | None:
    """A clip that ``lends`` its image even if it is unfit must record a drop."""
    if reason is None:
        return (
            ClipUpdateAction.CUT
            if state in (ClipExportState.DROPPED, ClipExportState.UNWANTED, ClipExportState.TWIN)
            else None
        )
    if state is ClipExportState.UNFIT and not (lends and reason.state is ClipExportState.DROPPED):
        return None
    return None if (state, row["message"]) == reason else ClipUpdateAction.LEAVE_OUT


def _list_loans(fragment: pa.Table) -> Iterator[tuple[str, str]]:
    """Each clip with a sample that it borrows from."""
    for name in _LENDERS if has_origins(fragment) else ():
        yield from zip(*fragment.select(["clip_id", name]).drop_null().to_pydict().values(), strict=True)
