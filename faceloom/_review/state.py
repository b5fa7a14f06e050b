"""A dataset as it is now, with the decisions about it. Each part is read again when its files have changed."""

import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import cache
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom._arrow.flags import Flags
from faceloom._arrow.nulls import null_where
from faceloom._review.clips import ReviewClips
from faceloom._review.columns import ReviewColumns
from faceloom._review.exported import ExportedClips
from faceloom._review.own_cuts import ReviewerCuts
from faceloom._review.people import ReviewPeople
from faceloom._review.rejected import RejectedStretches
from faceloom._review.stamps import ChangeStamps
from faceloom._review.stills import ReviewStills
from faceloom._takedown.beside import BuildOutputs
from faceloom.building._overview.run import ReviewOverview
from faceloom.exports._stills import STILLS_LIST
from faceloom.exports.plan import RECORD, read_record
from faceloom.exports.targets import CAPTION
from faceloom.managing._people.run import find_people
from faceloom.runtime.lease import EXPIRY_S
from faceloom.runtime.lease_file import Holder, lease_path, read_holder
from faceloom.shards._contents.kinds import DATASET_FILE_KINDS
from faceloom.shards._contents.table import SampleTable
from faceloom.shards._decisions.cuts import list_cuts, read_cut_samples
from faceloom.shards._decisions.decisions import (
    DECISIONS_NAME,
    ReviewDecision,
    append_decisions,
    list_active_decisions,
    read_decisions,
    write_decisions,
)
from faceloom.shards._decisions.stills import STILLS_NAME
from faceloom.shards._decisions.verdicts import DecisionResolver
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.trigger import add_trigger_word
from faceloom.storage._reading_once import cache_reads

STATUSES = ("new", "kept", "dropped", "left out")
NEW, KEPT, DROPPED, LEFT_OUT = range(len(STATUSES))
_ABOUT_PEOPLE = ("name", "merge", "split", "undo")


def find_active_writer(dataset: Path, export: Path | None) -> Holder | None:
    """The command that is changing the dataset or its export, if there is one."""
    leases = [lease_path(dataset), lease_path(dataset, "build"), *([lease_path(export)] if export else [])]
    for holder in filter(None, map(read_holder, leases)):
        # Of a process on another machine, only its renewals tell.
        if holder.alive or (holder.alive is None and abs(time.time() - holder.renewed_at) < EXPIRY_S):
            return holder
    return None


class ReviewState:
    """Not for several threads at once. Making and refreshing one raise :class:`UserError` if a file cannot be read.

    ``status[N]`` is one of :data:`STATUSES` for each sample. ``edition`` changes when rows get other numbers, and
    ``revision`` with anything that the page shows. It ``stores`` the overview if the caller holds a lease.
    Training gets the new and kept samples, also those that are ``not_exported[N]``, but none that is ``only_exported[N]``.
    """

    def __init__(self, dataset: Path, export: Path | None, *, stores: bool = False) -> None:
        self.dataset = dataset
        self.export = export
        self._stores = stores
        self.stamps = ChangeStamps()
        self.revision = 0
        self._stamps: dict[str, list[object]] = {}
        self._rejected: RejectedStretches | None = None
        self._cuts: ReviewerCuts | None = None
        self._behind: Flags | None = None
        self._unsorted = False
        self._read()

    def refresh(self) -> None:
        """Let ``people.parquet`` follow the decisions that were added, and read what has changed on disk."""
        if self._unsorted:
            find_people(self.dataset, "review")
            self._unsorted = False
        if self.export is None and (self.dataset.with_name("export") / RECORD).exists():
            self.export = BuildOutputs.from_dataset(self.dataset).export
        self._read()

    @cache_reads()
    def _read(self) -> None:
        files = {
            "clips": [self.dataset / kind.name for kind in DATASET_FILE_KINDS if kind.affects == "samples"],
            "people": [
                self.dataset / kind.name
                for kind in DATASET_FILE_KINDS
                if kind.affects == "scope" and kind.name != DECISIONS_NAME
            ],
            "export": [self.export / RECORD, self.export / "outcomes", self.export / STILLS_LIST]
            if self.export
            else [],
            "stills": [self.dataset / STILLS_NAME],
            "decisions": [self.dataset / DECISIONS_NAME],
        }
        found = self.stamps.read([path for paths in files.values() for path in paths])
        stamps = {name: [found[path] for path in paths] for name, paths in files.items()}
        changed = {name for name in stamps if stamps[name] != self._stamps.get(name)}
        if not changed:
            return
        # All is read before anything is replaced, so that an error leaves a state whose parts fit together.
        record = read_record(self.export) if self.export and stamps["export"][0] else None
        default = CAPTION if record is None else record.caption
        anew = "clips" in changed or default != self.clips.texts.default
        overview = ReviewOverview(self.dataset, stores=self._stores) if anew else self.clips.overview
        with ThreadPoolExecutor(1) as beside:
            scope = (
                beside.submit(copy_context().run, _read_scope, self.dataset) if anew or "people" in changed else None
            )
            clips = ReviewClips(overview, default) if anew else self.clips
        decisions = read_decisions(self.dataset) if "decisions" in changed else self.decisions
        exported = None
        if self.export is not None and record is not None:
            exported = ExportedClips(self.export, record, clips) if anew or "export" in changed else self.exported
        people = ReviewPeople(scope.result()[0], clips) if scope else self.people
        stills = ReviewStills(self.dataset, self.export if record else None, clips, people)
        stills.apply(list_active_decisions(decisions))
        if scope:
            cuts = read_cut_samples(self.dataset, clips.replaced)
            self._others, self._instead = clips.align_columns(
                scope.result()[1].select(["clip_id", "reason", "instead"])
            )
            self._judge = DecisionResolver(
                clips.samples, people.stored, clips.replaced.read_samples(), cuts, clips.replaced.restored
            )
            self._find_people = cache(self._judge.find_people)
            self.columns = ReviewColumns(self.dataset, clips)
        if anew or "stills" in changed:
            self.edition = secrets.token_hex(4)
            self._rejected = None
            self._cuts = None
        self.clips: ReviewClips = clips
        self.people: ReviewPeople = people
        self.stills = stills
        self.decisions: list[ReviewDecision] = decisions
        self.exported: ExportedClips | None = exported
        self.left_out, self._stands_in = self._others, np.zeros(len(clips.samples), np.bool_)
        if exported is not None:
            # An export takes a copy if it cannot have the better one.
            self._stands_in = exported.listed & np.asarray(self._instead.is_valid())
            self.left_out = null_where(self._stands_in, self._others)
        self._stamps = stamps
        self._apply_decisions()

    def add(self, *decisions: ReviewDecision) -> None:
        """Save all ``decisions`` or none, and apply them; people follow with :meth:`refresh`. Raises ``OSError``."""
        path = self.dataset / DECISIONS_NAME
        known = [self.stamps.read([path])[path]] == self._stamps["decisions"]
        if len(decisions) == 1:
            append_decisions(self.dataset, decisions)
        else:
            write_decisions(self.dataset, [*(self.decisions if known else read_decisions(self.dataset)), *decisions])
        self.decisions.extend(decisions)
        if known:
            self._stamps["decisions"] = [self.stamps.read([path])[path]]
        self._apply_decisions()
        self._unsorted |= any(each.action in _ABOUT_PEOPLE for each in decisions)

    def find_writer(self) -> Holder | None:
        """See :func:`find_active_writer`."""
        if writer := find_active_writer(self.dataset, self.export):
            self.stamps.forget()
        return writer

    @property
    def rejected(self) -> RejectedStretches:
        """Read when they are first needed."""
        if self._rejected is None:
            self._rejected = RejectedStretches(self.dataset, self.clips.config)
        return self._rejected

    @property
    def cuts(self) -> ReviewerCuts:
        """Read again only when the dataset or the cuts in force have changed."""
        if self._cuts is None:
            self._cuts = ReviewerCuts(self.dataset, self.decisions)
        return self._cuts

    def get_caption(self, row: int) -> str:
        """What the sample ``row`` has now."""
        return self.verdicts.captions.get(row) or self.clips.texts.read(row)[0]

    def get_all_captions(self) -> pa.Array:
        """:meth:`get_caption` of all samples."""
        rows = sorted(self.verdicts.captions)
        edited = np.zeros(len(self.status), bool)
        own = [self.verdicts.captions[row] for row in rows]
        edited[rows] = True
        stored = self.clips.texts.read_all()["caption"].combine_chunks()
        return pc.replace_with_mask(stored, pa.array(edited), pa.array(own, stored.type))

    def count_unexported(self) -> int:
        """The number of clips that must leave the export, enter it, get another prompt, or be cut anew."""
        return int(self.get_unexported_mask().sum()) + (self.cuts.behind if self.exported else 0)

    def get_unexported_mask(self) -> Flags:
        """For each sample, whether it is one of :meth:`count_unexported`, apart from cuts."""
        if self._behind is None:
            self._behind = (
                np.zeros(len(self.clips.samples), np.bool_)
                if self.exported is None
                else self._compare_with_export(self.exported)
            )
        return self._behind

    def _compare_with_export(self, exported: ExportedClips) -> Flags:
        behind: Flags = exported.listed != ((self.status <= KEPT) & np.asarray(exported.unfit.is_null()))
        ever = [each for each in self.decisions if each.action == "caption" and each.text]
        rows = [row for row in self._judge.resolve(ever).captions if exported.listed[row]]
        exported.rows.fetch(rows)
        self.clips.texts.fetch([row for row in rows if row not in self.verdicts.captions])
        for row in rows:
            behind[row] |= not exported.has_caption(
                row, add_trigger_word(self.get_caption(row), self.clips.texts.trigger)
            )
        return behind

    def _apply_decisions(self) -> None:
        self._behind = None
        self.in_force = list_active_decisions(self.decisions)
        if self._cuts is not None and self._cuts.in_force != list_cuts(self.in_force):
            self._cuts = None
        self.stills.apply(self.in_force)
        self.verdicts = self._judge.resolve(self.in_force)
        self.status: NDArray[np.int8] = np.full(len(self.clips.samples), NEW, np.int8)
        self.status[list(self.verdicts.kept)] = KEPT
        self.status[np.asarray(self.left_out.is_valid())] = LEFT_OUT
        self.status[list(self.verdicts.drops)] = DROPPED
        self.only_exported: Flags = self._stands_in & (self.status <= KEPT)
        kept = np.array(list(self.verdicts.kept), np.intp)
        for row in kept[np.asarray(self._instead.take(kept).is_valid())].tolist():
            # A copy that a reviewer keeps takes the place of a better one that was dropped.
            if any(self.status[self.clips.find_row(each)] == DROPPED for each in self._instead[row].as_py()):
                self.status[row] = KEPT
                self.only_exported[row] = False
        self.not_exported: Flags = (self.status <= KEPT) & (~self.exported.listed if self.exported else False)
        self.marks = {place: each.action for each in self.in_force if each.of == "stretch" for place in each.places}
        of_people = (each for each in self.in_force if each.of == "person" and each.action in ("drop", "keep"))
        last = {person: each.action for each in of_people for person in self._find_people(each)}
        self.dropped_people = {person for person, action in last.items() if action == "drop"}
        self.revision += 1


def _read_scope(dataset: Path) -> tuple[pa.Table, pa.Table]:
    """The people, and the samples that are left out without any decision. Decisions are applied key by key."""
    return read_people(dataset).combine_chunks(), SampleTable(dataset, reviewed=False).read_left_out()
