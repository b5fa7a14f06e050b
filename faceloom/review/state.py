"""Hold the dataset that is being reviewed in memory, together with the reviewers' decisions about it.

The dataset's files are watched in groups: ``clips`` (the samples), ``people``, ``export``, ``stills`` and
``decisions``. A refresh compares their *stamps* (values that change with a file), and reads again what depends on the
groups that have changed. In shapes, N is the number of samples.
"""

import time
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import cache, partial
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.array_types import Flags
from faceloom.arrow.flags import to_numpy_mask
from faceloom.arrow.nulls import null_where
from faceloom.builder.outputs import BuildOutputs
from faceloom.builder.overview.tables import ReviewOverview
from faceloom.errors import UserError
from faceloom.exports.building.sample_outcomes import read_export_outcomes
from faceloom.exports.outcomes import find_fragment
from faceloom.exports.record import ExportRecord, read_record
from faceloom.exports.stills import STILLS_LIST
from faceloom.exports.targets.target import CAPTION
from faceloom.exports.updates.prompts import has_caption
from faceloom.fingerprint import fingerprint
from faceloom.people.names import normalise_person_name
from faceloom.people.step import find_people
from faceloom.review.columns import ReviewColumns
from faceloom.review.details import SampleDetailCache
from faceloom.review.own_trims import ReviewerTrims
from faceloom.review.people import ReviewPeople
from faceloom.review.rejected import RejectedStretches
from faceloom.review.samples import ReviewSamples
from faceloom.review.stamps import ChangeStamps
from faceloom.review.stills import ReviewStills
from faceloom.runtime.jobs.lease import EXPIRY_S
from faceloom.runtime.jobs.lease_file import Holder, lease_path, read_holder
from faceloom.shards.contents.kinds import DATASET_FILE_KINDS
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.decisions.decisions import (
    DECISIONS_NAME,
    FaceSpan,
    ReviewDecision,
    append_decisions,
    list_active_decisions,
    read_decisions,
    write_decisions,
)
from faceloom.shards.decisions.origins import get_sample_place
from faceloom.shards.decisions.stills import STILLS_NAME
from faceloom.shards.decisions.trims import list_trims, read_made_trims
from faceloom.shards.decisions.verdicts import DecisionResolver
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.format.source_identity import SourceNames
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.trigger import add_trigger_word
from faceloom.storage.read_cache import cache_reads

STATUSES = ("new", "kept", "dropped", "left out")
"""The statuses of a sample: not reviewed, approved by a reviewer, dropped by a reviewer, or excluded from training for
another reason, such as being a near-duplicate. The order matters: ``status <= KEPT`` selects the samples that are in
use.
"""
NEW, KEPT, DROPPED, LEFT_OUT = range(len(STATUSES))
_ACTIONS_AFFECTING_PEOPLE = ("name", "merge", "split", "undo")
"""The actions after which ``people.parquet`` may have to be updated."""


class ExportedClips:
    """The state of each sample in the export. Creating and using it raises :class:`UserError` if a file is damaged.

    Attributes:
        record: The export's record of its settings.
        listed: Whether each sample is in the trainer's list of clips, ``[N]``.
        exclusion_reasons: For each sample, the export's own reason for omitting it, or null. A reviewer's drop does not
            count.
        rows: Each sample's row in the export's table of outcomes, which is read on demand.
    """

    def __init__(self, export: Path, record: ExportRecord, samples: ReviewSamples) -> None:
        outcomes = samples.select(read_export_outcomes(samples.overview, export, record))
        self.record = record
        self.listed = to_numpy_mask(outcomes["listed"])
        self.exclusion_reasons = outcomes["unfit"].combine_chunks()
        sample_ids = samples.spans.select(["part", "clip_id"])
        # A sample that was processed again may be exported under the id of its earlier version, its "twin".
        twins = outcomes["twin"]

        def locate(row: int) -> tuple[int, str]:
            sample = twins[row].as_py() or sample_ids.slice(row, 1).to_pylist()[0]
            return sample["part"], sample["clip_id"]

        # The export has one table of outcomes for each block.
        self.rows = SampleDetailCache(export, locate, partial(find_fragment, export))

    def has_caption(self, row: int, caption: str) -> bool:
        """Return whether the exported prompt of the sample at ``row`` was made from ``caption``.

        The prompt is the text that the trainer gets. The sample must be in the trainer's list of clips.
        """
        return bool(outcome_row := self.rows[row]) and has_caption(self.record.target, outcome_row, caption)


def find_active_writer(dataset: Path, export: Path | None) -> Holder | None:
    """Return the holder of a live lease on the dataset, its build or its export, or None if no command holds one."""
    leases = [lease_path(dataset), lease_path(dataset, "build"), *([lease_path(export)] if export else [])]
    for holder in filter(None, map(read_holder, leases)):
        # `alive` is None for a process on another machine. Only a recent renewal of its lease shows that it still runs.
        if holder.alive or (holder.alive is None and abs(time.time() - holder.renewed_at) < EXPIRY_S):
            return holder
    return None


class ReviewState:
    """A dataset and its export, with the reviewers' decisions applied. It is not thread-safe.

    Creating or refreshing it raises :class:`UserError` if a file cannot be read.

    Args:
        stores: Whether computed overview tables may be cached in the dataset. The caller must then hold a lease.

    Attributes:
        edition: A token that changes when the rows of samples, stills or stretches may have got other numbers. It stays
            the same after a restart of the server, so that a decision that was not saved can be sent again.
        revision: A counter that increases whenever something that the page shows may have changed.
        decisions: All decisions, oldest first, including those that were undone.
        in_force: The active decisions, oldest first.
        verdicts: The effect of the active decisions on the samples, by row: which are approved (``kept``), which are
            dropped (``drops``), and the reviewers' ``captions``.
        status: Each sample's index into :data:`STATUSES`, ``[N]``.
        left_out: For each sample, why it is excluded regardless of reviewers' drops, or null. It is also null for a
            near-duplicate that the export has in place of a better copy.
        exported: What the export has of each sample, or None if there is no export.
        not_exported: Whether a sample is new or kept, but missing from the export, ``[N]``. Training still gets it.
        only_exported: Whether a sample is new or kept, but only stands in for a better copy in the export, ``[N]``.
            Training does not get it.
        marks: Maps the place of each marked stretch to ``keep`` (wrongly rejected) or ``drop`` (rightly rejected). The
            place of a trim that was made from a stretch maps to ``cut``.
        made_trims: The trim that has made each sample, by sample id.
        dropped_people: The ids of the people who are dropped.
        source_names: Gives the name by which the page calls a source. Only sources with a face are compared, which
            spares a pass over the ledger.
    """

    def __init__(self, dataset: Path, export: Path | None, *, stores: bool = False) -> None:
        self.dataset = dataset
        self.export = export
        self._stores = stores
        self.stamps = ChangeStamps()
        self.revision = 0
        self._stamps_by_group: dict[str, list[object]] = {}
        self._rejected: RejectedStretches | None = None
        self._trims: ReviewerTrims | None = None
        self._unexported_mask: Flags | None = None
        self._is_people_file_stale = False
        self._read_changed_files()

    def refresh(self) -> None:
        """Apply newly added decisions about people to ``people.parquet``, look for a new export, and read what has
        changed on disk.
        """
        if self._is_people_file_stale:
            find_people(self.dataset, "review")
            self._is_people_file_stale = False
        if self.export is None and (self.dataset.with_name("export") / EXPORT_RECORD_NAME).exists():
            self.export = BuildOutputs.from_dataset(self.dataset).export
        self._read_changed_files()

    @cache_reads()
    def _read_changed_files(self) -> None:
        """Reload the parts of the state whose files have changed, and apply the decisions again. Do nothing if none has
        changed.
        """
        # A kind of file affects ``samples`` if it changes what is known about them, and ``scope`` if it changes which
        # of them are left out of training. So the group ``people`` also covers the table of near-duplicates.
        paths_by_group = {
            "clips": [self.dataset / kind.name for kind in DATASET_FILE_KINDS if kind.affects == "samples"],
            "people": [
                self.dataset / kind.name
                for kind in DATASET_FILE_KINDS
                if kind.affects == "scope" and kind.name != DECISIONS_NAME
            ],
            "export": [self.export / EXPORT_RECORD_NAME, self.export / "outcomes", self.export / STILLS_LIST]
            if self.export
            else [],
            "stills": [self.dataset / STILLS_NAME],
            "decisions": [self.dataset / DECISIONS_NAME],
        }
        stamps_by_path = self.stamps.read([path for paths in paths_by_group.values() for path in paths])
        stamps = {group: [stamps_by_path[path] for path in paths] for group, paths in paths_by_group.items()}
        changed_groups = {group for group in stamps if stamps[group] != self._stamps_by_group.get(group)}
        if not changed_groups:
            return
        # Read everything before replacing anything, so that an error leaves a state whose parts fit together. The
        # people and the left-out samples are read in a second thread, at the same time as the samples.
        export_record = read_record(self.export) if self.export and stamps["export"][0] else None
        default_caption = CAPTION if export_record is None else export_record.caption

        # The samples' texts include the export's default caption, so a new default also requires reading them again.
        must_reload_samples = "clips" in changed_groups or default_caption != self.samples.texts.default
        overview = ReviewOverview(self.dataset, stores=self._stores) if must_reload_samples else self.samples.overview
        with ThreadPoolExecutor(1) as executor:
            scope_future = (
                executor.submit(copy_context().run, _read_people_and_left_out, self.dataset)
                if must_reload_samples or "people" in changed_groups
                else None
            )
            samples = ReviewSamples(overview, default_caption) if must_reload_samples else self.samples
        decisions = read_decisions(self.dataset) if "decisions" in changed_groups else self.decisions
        exported = None
        if self.export is not None and export_record is not None:
            exported = (
                ExportedClips(self.export, export_record, samples)
                if must_reload_samples or "export" in changed_groups
                else self.exported
            )
        people = ReviewPeople(scope_future.result()[0], samples) if scope_future else self.people
        stills = ReviewStills(self.dataset, self.export if export_record else None, samples, people)
        stills.apply(list_active_decisions(decisions))

        # Replace the parts of the state.
        if scope_future:
            replaced_samples = samples.replaced.read_samples()
            self.made_trims = read_made_trims(self.dataset, samples.spans, decisions)

            # ``instead`` lists the better copies that take a near-duplicate's place. It is null for all other samples.
            self._left_out_reasons, self._substitute_ids = samples.align_columns(
                scope_future.result()[1].select(["clip_id", "reason", "instead"])
            )

            # The resolver finds the samples at the places that decisions name. A decision may be older than these
            # samples, so it also gets those that were replaced when their footage was processed again, and those that
            # trims have made.
            self._resolver = DecisionResolver(
                samples.spans, people.stored, replaced_samples, self.made_trims, samples.replaced.restored
            )
            self.find_people = cache(self._resolver.find_people)
            self.columns = ReviewColumns(self.dataset, samples)
            self.source_names = SourceNames.from_rows(samples.spans, people.face_tracks)
        if must_reload_samples or "stills" in changed_groups:
            self.edition = fingerprint(files=ascii([stamps["clips"], stamps["stills"], default_caption]))[:16]
            self._rejected = None
            self._trims = None
        self.samples: ReviewSamples = samples
        self.people: ReviewPeople = people
        self.stills = stills
        self.decisions: list[ReviewDecision] = decisions
        self.exported: ExportedClips | None = exported

        self.left_out = self._left_out_reasons
        self._is_stand_in = np.zeros(len(samples.spans), np.bool_)
        if exported is not None:
            # An export takes a near-duplicate if it cannot have the better copy. Such a stand-in is not shown as left
            # out.
            self._is_stand_in = exported.listed & np.asarray(self._substitute_ids.is_valid())
            self.left_out = null_where(self._is_stand_in, self._left_out_reasons)
        self._stamps_by_group = stamps
        self._apply_decisions()

    def add(self, *decisions: ReviewDecision) -> None:
        """Save all of these decisions or none, and apply them. Names, merges and splits of people take effect with
        :meth:`refresh`.

        Raises:
            OSError: If saving fails.
        """
        path = self.dataset / DECISIONS_NAME
        is_up_to_date = [self.stamps.read([path])[path]] == self._stamps_by_group["decisions"]

        # Append a single line. For several, replace the whole file, so that an interruption cannot save only some of
        # them.
        if len(decisions) == 1:
            append_decisions(self.dataset, decisions)
        else:
            write_decisions(
                self.dataset, [*(self.decisions if is_up_to_date else read_decisions(self.dataset)), *decisions]
            )
        self.decisions.extend(decisions)
        # If somebody else has changed the file, keep the old stamp, so that the next refresh reads their decisions.
        if is_up_to_date:
            self._stamps_by_group["decisions"] = [self.stamps.read([path])[path]]
        self._apply_decisions()
        self._is_people_file_stale |= any(decision.action in _ACTIONS_AFFECTING_PEOPLE for decision in decisions)

    def find_writer(self) -> Holder | None:
        """Return the command that is writing to the dataset or its export, or None. If there is one, discard cached
        folder stamps.
        """
        if writer := find_active_writer(self.dataset, self.export):
            self.stamps.forget()
        return writer

    @property
    def rejected(self) -> RejectedStretches:
        """The stretches that gave no sample. They are read on first use."""
        if self._rejected is None:
            self._rejected = RejectedStretches(self.dataset, self.samples.config, self.samples.spans)
        return self._rejected

    @property
    def trims(self) -> ReviewerTrims:
        """The state of the reviewers' trims. It is read on first use, and again after the dataset or the active trims
        have changed.
        """
        if self._trims is None:
            self._trims = ReviewerTrims(self.dataset, self.decisions, self.made_trims)
        return self._trims

    def find_sample_row(self, clip_id: str) -> int:
        """Return the row of a sample, even by an id that it had before a trim was applied to it or to a neighbour.

        Raises:
            UserError: If the dataset no longer has the sample.
        """
        former_samples = self.samples.find_recut(clip_id)
        if not former_samples:
            return self.samples.find_row(clip_id)
        rows = [row for sample in former_samples for row in self._resolver.find_sample(self.get_place(sample))]
        if len(rows) != 1:
            raise UserError("a cut has replaced this sample with another one")
        return rows[0]

    def get_sample(self, row: int) -> dict[str, Any]:
        """Return one row of the table of samples as a dictionary."""
        return dict(self.samples.spans.slice(row, 1).to_pylist()[0])

    def get_place(self, sample: Mapping[str, Any]) -> FaceSpan:
        """Return the place by which a decision names a sample, given its row of the table of samples."""
        return get_sample_place(sample, self.made_trims)

    def get_person_name(self, row: int) -> str:
        """Return the name of the person at ``row``, or an empty string.

        A new name counts even if ``people.parquet`` cannot be updated yet, because a command is changing the dataset.
        """
        for decision in reversed(self.in_force) if self._is_people_file_stale else ():
            if decision.action == "name" and self.people.ids[row].as_py() in self.find_people(decision):
                return normalise_person_name(decision.text or "")
        return self.people.names[row].as_py() or ""

    def is_dropped_if_merged(self, person_ids: Iterable[str]) -> bool:
        """Return whether these people would be dropped as one person: whether their latest drop or keep is a drop."""
        ids = set(person_ids)
        actions = (
            decision.action for decision in self._list_person_verdicts() if ids.intersection(self.find_people(decision))
        )
        return [*actions][-1:] == ["drop"]

    def _list_person_verdicts(self) -> list[ReviewDecision]:
        """Return the active decisions that drop or restore a person, oldest first."""
        return [
            decision for decision in self.in_force if decision.of == "person" and decision.action in ("drop", "keep")
        ]

    def find_remaining_drops(self, drops: Sequence[ReviewDecision]) -> list[ReviewDecision]:
        """Return the newest active drop of each sample that ``drops`` concern and that is dropped."""
        rows = self._resolver.resolve(drops).drops
        return [self.verdicts.drops[row][-1] for row in rows if row in self.verdicts.drops]

    def get_caption(self, row: int) -> str:
        """Return the current caption of the sample at ``row``: a reviewer's if there is one, and otherwise the
        dataset's or the default.
        """
        return self.verdicts.captions.get(row) or self.samples.texts.read(row)[0]

    def get_all_captions(self) -> pa.Array:
        """Return the current caption of every sample, including the reviewers' edits, ``[N]``."""
        edited_rows = sorted(self.verdicts.captions)
        is_edited = np.zeros(len(self.status), bool)
        edited_captions = [self.verdicts.captions[row] for row in edited_rows]
        is_edited[edited_rows] = True
        stored_captions = self.samples.texts.read_all()["caption"].combine_chunks()
        return pc.replace_with_mask(
            stored_captions, pa.array(is_edited), pa.array(edited_captions, stored_captions.type)
        )

    def count_unexported(self) -> int:
        """Return the number of clips that must leave the export, enter it, get another prompt, or be extracted again."""
        return int(self.get_unexported_mask().sum()) + (self.trims.num_pending if self.exported else 0)

    def get_unexported_mask(self) -> Flags:
        """Return a mask ``[N]`` of the samples that must leave the export, enter it, or get another prompt. It ignores
        trims.
        """
        if self._unexported_mask is None:
            self._unexported_mask = (
                np.zeros(len(self.samples.spans), np.bool_)
                if self.exported is None
                else self._compare_with_export(self.exported)
            )
        return self._unexported_mask

    def _compare_with_export(self, exported: ExportedClips) -> Flags:
        """Compute a mask ``[N]`` of the samples that are wrongly in or out of the export, or whose prompt lacks a
        reviewer's change.
        """
        # The export should list a sample exactly if it is in use, and the export has no reason of its own to omit it.
        is_outdated: Flags = exported.listed != (
            (self.status <= KEPT) & np.asarray(exported.exclusion_reasons.is_null())
        )

        # Include the captions that were undone or cleared, because the export may still have them.
        caption_decisions = [decision for decision in self.decisions if decision.action == "caption" and decision.text]
        captioned_rows = [row for row in self._resolver.resolve(caption_decisions).captions if exported.listed[row]]
        exported.rows.fetch(captioned_rows)
        self.samples.texts.fetch([row for row in captioned_rows if row not in self.verdicts.captions])
        for row in captioned_rows:
            is_outdated[row] |= not exported.has_caption(
                row, add_trigger_word(self.get_caption(row), self.samples.texts.trigger)
            )
        return is_outdated

    def _apply_decisions(self) -> None:
        """Recompute the statuses and everything else that depends on the active decisions, and increase :attr:`revision`."""
        self._unexported_mask = None
        self.in_force = list_active_decisions(self.decisions)
        if self._trims is not None and self._trims.in_force != list_trims(self.in_force):
            self._trims = None
        self.stills.apply(self.in_force)
        self.verdicts = self._resolver.resolve(self.in_force)

        # Each of these assignments overrides the ones before it.
        self.status: NDArray[np.int8] = np.full(len(self.samples.spans), NEW, np.int8)
        self.status[list(self.verdicts.kept)] = KEPT
        self.status[np.asarray(self.left_out.is_valid())] = LEFT_OUT
        self.status[list(self.verdicts.drops)] = DROPPED
        self.only_exported: Flags = self._is_stand_in & (self.status <= KEPT)
        kept_rows = np.array(list(self.verdicts.kept), np.intp)
        for row in kept_rows[np.asarray(self._substitute_ids.take(kept_rows).is_valid())].tolist():
            # A near-duplicate that a reviewer keeps takes the place of a better copy that was dropped.
            if any(
                self.status[self.samples.find_row(clip_id)] == DROPPED for clip_id in self._substitute_ids[row].as_py()
            ):
                self.status[row] = KEPT
                self.only_exported[row] = False
        self.not_exported: Flags = (self.status <= KEPT) & (~self.exported.listed if self.exported else False)

        self.marks = {
            place: decision.action
            for decision in self.in_force
            if decision.of == "stretch"
            for place in decision.places
        }
        last_action_by_person = {
            person: decision.action
            for decision in self._list_person_verdicts()
            for person in self.find_people(decision)
        }
        self.dropped_people = {person for person, action in last_action_by_person.items() if action == "drop"}
        self.revision += 1


def _read_people_and_left_out(dataset: Path) -> tuple[pa.Table, pa.Table]:
    """Return ``people.parquet``, and the table of the samples that are left out of training regardless of reviewers'
    drops.

    The review applies the decisions itself, after each key press.
    """
    return read_people(dataset).combine_chunks(), SampleTable(dataset, reviewed=False).read_left_out()
