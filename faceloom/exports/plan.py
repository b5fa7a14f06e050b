"""Plan an export: which clips are cut for which trainer, and what an earlier run has already done.

:func:`prepare` validates the options, and creates the export or brings an existing one up to date as far as that needs
no cutting. The resulting :class:`ExportPlan` lists the clips that remain to be cut. This module uses these terms:

- A *part* is one block of the dataset, and the *ledger* is the dataset's table of per-clip results.
- The *record* is ``export.json``, with the export's options. Variables named ``base`` hold the dataset's own record.
- A *fragment* is the export's table of outcomes for one part. A part that has one is *committed*.
- A *target* describes a trainer and one of its models.
- A *driver* is the other video of a pair that shows the same motion.
- A clip is *set aside* if it was left out after it had been cut. It keeps its files.
- A *takedown* removes footage from the dataset for good, and leaves a *receipt*.
- The *lease* is the lock that keeps a second command out of the export.
- The dataset's *checksum* changes when it grows, is repaired or has a takedown. A part is *stale* if it was cut from a
  block that the dataset no longer has, for example because an older backup was restored.
- The *condition* is ``--where``, and the *selection* is the caps and ``--take``. Together they give the *chosen* clips.
- A sample is *dropped* if a reviewer has rejected it. A *reference* is an image or a voice of a clip's person.
- An update's *scope* says which changes of the dataset it applies: only ``takedowns``, also drops and captions
  (``review``), or also near-duplicates and the choice of people (``all``).
- The *split* (``--hold-out-people``) gives each clip a *side*: training or validation.
- A *window* is a span of the source that curation tried as a sample.
"""

import sys
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from faceloom.curation.config import CurationConfig
from faceloom.curation.pipeline import judged
from faceloom.curation.stored_settings import has_former_window_lengths, recorded_config
from faceloom.errors import UserError
from faceloom.exports.clips.cutting import REFERENCE_META
from faceloom.exports.clips.drivers import Drivers
from faceloom.exports.clips.spoken import read_single_voice_transcripts
from faceloom.exports.clips.syncing import plan_sync
from faceloom.exports.clips.takes import KeptClip
from faceloom.exports.outcomes import SCHEMA, committed_parts, find_fragment, is_set_aside, list_settled, store_record
from faceloom.exports.record import EXPORT_REVISION, HOLD_OUT_OPTION, RECORD, ExportRecord, read_record
from faceloom.exports.references.choosing import ReferenceChooser
from faceloom.exports.references.voices import VOICE_REFERENCES_OPTION, validate_voice_references
from faceloom.exports.reframing import ExportCrops
from faceloom.exports.registry import target_of
from faceloom.exports.selection.audio_rules import find_unfit_audio
from faceloom.exports.selection.chosen import ExportClipChoice, read_previous_choice, select_export_clips
from faceloom.exports.selection.left_out import ExportExclusions
from faceloom.exports.selection.silence import SURPLUS_SILENCE_MESSAGE, find_silent, validate_silent_share
from faceloom.exports.split import ExportSplit, resolve_held_out_fraction, split_export
from faceloom.exports.states import ClipExportState, ExportExclusionReason, ExportSide
from faceloom.exports.storage import read_bytes_if_exists
from faceloom.exports.targets.control import add_control_videos, parse_control
from faceloom.exports.targets.frames import TAKE, Frames, Lengths, describe_lengths, is_auto
from faceloom.exports.targets.shapes import frames_of, resolve_export_crops, resolve_lengths, window_seconds
from faceloom.exports.targets.target import SKELETON_PARTS, Target
from faceloom.exports.updates.edits import is_moved
from faceloom.exports.updates.planner import Scope, plan_changes
from faceloom.exports.updates.recaptioning import resolve_export_captions
from faceloom.exports.updates.report import ExportChanges
from faceloom.exports.updates.writer import apply_changes
from faceloom.features.music import find_music
from faceloom.features.other_voices import find_other_voices
from faceloom.host.messages.commands import quote_path
from faceloom.landmarks.control import choose_thickness
from faceloom.lineage.outdated import refuse_missed_takedowns
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.runtime.jobs.state import exclude_job_files
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.contents.clips import ClipTable
from faceloom.shards.contents.presence import raise_if_files_lost
from faceloom.shards.contents.table import SampleTable
from faceloom.shards.dataset import DatasetRecord, index_path
from faceloom.shards.decisions.sample_captions import SampleCaptions
from faceloom.shards.format.build_folder import DATASET_FOLDER
from faceloom.shards.format.finding import find_dataset
from faceloom.shards.format.ledger_columns import CUT_COLUMN
from faceloom.shards.index import DamageError, read_index
from faceloom.shards.query.selection import SampleQuota
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.side_tables.derivatives import Derivative, register_derivative
from faceloom.shards.side_tables.people_of_samples import has_people
from faceloom.shards.side_tables.receipts import COLUMNS, kept_out, read_receipts, told_of
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import file_names, make_folder, resolve

_SAMPLE_FIELDS = ("meta.json", "landmarks.u16.npy")
"""The fields of a clip's own sample that cutting reads."""
_LEDGER_COLUMNS = [*dict.fromkeys([*COLUMNS, *judged.COLUMNS, "labels", CUT_COLUMN])]


@dataclass(frozen=True)
class ExportPlan:
    """An export that is ready to start or to resume.

    Attributes:
        parts: The number of parts in the dataset.
        samples: The number of samples to process. With a condition or a selection, only the chosen ones count.
        done: The parts that are committed, and have no clip waiting to be cut.
        drivers: The video pairs, if the model learns from pairs.
        shapes: The sizes and framing, or None if the clips have the crops of their samples.
    """

    dataset: Path
    out: Path
    record: ExportRecord
    parts: int
    samples: int
    samples_done: int
    """The number of samples in the parts that are done."""
    done: frozenset[int]
    drivers: Drivers | None = None
    chosen: tuple[frozenset[str], ...] | None = None
    """The ids of the chosen clips of each part, or None if there is neither a condition nor a selection."""
    shapes: ExportCrops | None = None
    notes: tuple[str, ...] = ()
    """Lines for the user that describe what the selection has chosen."""
    max_repeated_share: float | None = None
    """The maximum fraction of an exported clip's frames that may repeat, or None if there is no limit."""
    left_out: ExportExclusions = field(default_factory=ExportExclusions)
    """The samples that the dataset leaves out, each with the reason."""
    followed: ExportChanges = field(default_factory=ExportChanges)
    """What planning has changed in an existing export."""
    refused: Mapping[int, set[str]] = field(default_factory=dict)
    """The ids of the failed clips that are tried again even if their part is done, by part."""
    split: ExportSplit | None = None
    """The side of each sample, or None if nobody is held out."""

    @property
    def target(self) -> Target:
        """The description of what the trainer reads."""
        return self.record.target

    @property
    def finished(self) -> bool:
        """Whether nothing is left to do."""
        return self.record.complete and len(self.done) == self.parts

    def blocks_left(self) -> Iterator[tuple[int, list[KeptClip]]]:
        """Yield each part that has work left, with the clips that remain to be processed in it.

        Raises :class:`UserError` if the dataset is damaged.
        """
        return self.plan_blocks(on_cluster=False)

    @property
    def parts_left(self) -> list[int]:
        """The parts that are not done, or that have failed clips to retry."""
        return [part for part in range(self.parts) if part not in self.done or part in self.refused]

    @property
    def brief_record(self) -> ExportRecord:
        """The record without its hash for every block, which keeps it small enough to send to tasks."""
        return self.record.model_copy(update={"shards": ()})

    def make_planner(self) -> "ExportPartPlanner":
        """Create the object that lists the remaining clips of a part. It uses absolute paths, so it can run on any node."""
        config = recorded_config(DatasetRecord.load(dataset := self.dataset.absolute()).config)
        reader = _ClipReader(dataset, self.record.caption, self.drivers, config)
        return ExportPartPlanner(reader, self.out.absolute(), self.brief_record, config)

    def make_part_request(
        self, part: int, hidden_ids: Collection[str] | None = None, *, has_fragment: bool = True
    ) -> "ExportPartRequest":
        """Collect what the part planner needs to know about one part.

        Args:
            hidden_ids: The samples that must not provide a reference image. None means the dropped ones.
            has_fragment: Pass False if the part is known to have no fragment, to save the request for it.
        """
        chosen_ids = None if self.chosen is None else self.chosen[part]
        sides = {} if self.split is None else self.split.get_part_sides(part)
        return ExportPartRequest(
            part,
            chosen_ids,
            hidden_ids,
            self.left_out.get_part_reasons(part),
            self.refused.get(part, set()),
            has_fragment,
            {clip_id for clip_id, side in sides.items() if side is ExportSide.VALIDATION},
        )

    def plan_blocks(self, *, on_cluster: bool) -> Iterator[tuple[int, list[KeptClip]]]:
        """Yield each part that has work left, with its remaining clips and their candidates for references.

        Args:
            on_cluster: Whether the parts are read by Ray tasks, instead of in this process.
        """
        parts = self.parts_left
        planner = self.make_planner()
        chooser = None

        # If references may come from any part, they are chosen here, in the main process. Otherwise the reader of each
        # part assigns them among its samples.
        if self.record.references:
            chooser = ReferenceChooser(
                planner.reader.dataset, self.parts, planner.config, self.target, self.chosen, self.split
            )
        committed_set = set(committed_parts(self.out, self.parts))
        requests = (
            self.make_part_request(
                part, chooser.list_barred_samples(part) if chooser else None, has_fragment=part in committed_set
            )
            for part in parts
        )
        clips_per_part = (
            map_tasks(planner.plan, requests, None, len(parts)) if on_cluster else map(planner.plan, requests)
        )
        for part, clips in zip(parts, clips_per_part, strict=True):
            if chooser is None:
                yield part, clips
            else:
                candidates = chooser.choose_candidates(part)
                yield part, [replace(clip, candidates=candidates.get(clip.clip_id)) for clip in clips]


@dataclass(frozen=True)
class ExportPartRequest:
    """What the main process knows about one part, and passes to :class:`ExportPartPlanner`.

    Attributes:
        only: The ids of the chosen clips, or None for all.
        left_out: The reason for each sample that the dataset leaves out, by id.
        refused: The ids of the failed clips that are tried again.
    """

    part: int
    only: Collection[str] | None
    hidden: Collection[str] | None
    """The samples that must not provide a reference image. None means the dropped ones."""
    left_out: Mapping[str, ExportExclusionReason]
    refused: set[str]
    has_fragment: bool
    """Whether the part may have a fragment. False saves the request for it."""
    held_out: Collection[str] = ()
    """The ids of the samples for validation."""


@dataclass(frozen=True)
class ExportPartPlanner:
    """Lists the remaining clips of a part from its files, on any node. It holds what is the same for all parts."""

    reader: "_ClipReader"
    out: Path
    record: ExportRecord
    config: CurationConfig

    def plan(self, request: ExportPartRequest) -> list[KeptClip]:
        """Return the clips of a part that have no final outcome yet, or that are tried again.

        A clip that is already known to be left out has its ``unfit`` set to the reason.
        """
        fragment = find_fragment(self.out, request.part) if request.has_fragment else SCHEMA.empty_table()
        settled_ids = list_settled(fragment) - request.refused
        set_aside_rows = {
            row["clip_id"]: row
            for row in fragment.to_pylist()
            if is_set_aside(row) and row["clip_id"] not in settled_ids
        }
        if request.only is not None:
            # A set-aside clip may stand in for a chosen sample that is the same clip under a new id.
            request = replace(request, only={*request.only, *set_aside_rows})

        clips = []
        for clip in self._read_clips(request):
            if clip.clip_id in set_aside_rows:
                clips.append(replace(clip, aside=set_aside_rows[clip.clip_id]))
            elif clip.clip_id not in settled_ids:
                reason = None if clip.unfit else request.left_out.get(clip.clip_id)
                clips.append(clip if reason is None else replace(clip, unfit=reason.message, state=reason.state))
        return clips

    def _read_clips(self, request: ExportPartRequest) -> list[KeptClip]:
        """Read the requested clips of a part, and annotate them with what is known about their audio.

        For a model that trains on audio, a clip with unsuitable audio is marked as unfit, unless a reviewer has cut it
        or it counts towards ``--silent-share``.
        """
        part = request.part
        dataset = self.reader.dataset
        record = self.record
        dropped_ids = {clip for clip, reason in request.left_out.items() if reason.state is ClipExportState.DROPPED}
        hidden_ids = dropped_ids if request.hidden is None else request.hidden
        clips = self.reader.read(part, request.only, hidden_ids, request.held_out)
        clips = plan_sync(clips, dataset, part, record.target, self.config)

        has_silent_share = record.silent_share is not None

        # This maps each sample whose person does not speak to "silent" or "listening". With `allow_silent`, curation
        # has kept such samples, so they must be found even without --silent-share.
        silent_roles = find_silent(dataset, part) if has_silent_share or self.config.sound.allow_silent else {}
        if has_silent_share:
            clips = [
                replace(clip, silence=silent_roles[clip.clip_id], said=None) if clip.clip_id in silent_roles else clip
                for clip in clips
            ]

        # The remaining rules apply only to a model that trains on audio.
        if not record.target.hears:
            return clips

        needs_single_voice = not record.other_voices
        unfit_reasons = find_unfit_audio(dataset, part, self.config) | (
            find_other_voices(dataset, part) if needs_single_voice else {}
        )
        # Without --silent-share, there is no room for a silent person. With it, `silence` exempts the clip below.
        unfit_reasons = {
            clip: SURPLUS_SILENCE_MESSAGE for clip, role in silent_roles.items() if role == "silent"
        } | unfit_reasons
        ids_with_music = find_music(dataset, part)
        return [
            replace(
                clip,
                unfit=None if clip.cut or clip.silence else unfit_reasons.get(clip.clip_id),
                one_voice=needs_single_voice,
                has_music=clip.clip_id in ids_with_music,
            )
            for clip in clips
        ]


def prepare(
    dataset: AnyPath,
    out: AnyPath,
    trainer: str,
    frames: Frames | None,
    caption: str,
    fps: int | None = None,
    pairs: AnyPath | None = None,
    where: str | None = None,
    size: str | None = None,
    framing: str | None = None,
    selection: SampleQuota | None = None,
    other_voices: bool = False,
    voice_references: bool = False,
    control: str | Sequence[str] | None = None,
    silent_share: float | None = None,
    hold_out_people: float | None = None,
) -> ExportPlan:
    """Validate the options and the dataset, begin the export in ``out``, and return the plan for the remaining work.

    An existing export is first updated with the dataset's takedowns, left-out clips and captions. It loses the clips that
    the dataset no longer has. Takedowns are applied even if the call is refused.

    Args:
        trainer: The name that ``--for`` takes.
        frames: The length or lengths of the clips, ``"auto"``, ``"take"``, or None for the default.
        caption: The caption for clips that have none.
        pairs: The table that ``faceloom pairs`` wrote, for models that learn from pairs.
        where: A SQL condition on the columns of the ledger. Only clips that meet it are exported.
        size: The value of ``--size``.
        framing: The value of ``--framing``.
        selection: Limits on the exported clips. Those that an earlier run chose stay chosen.
        other_voices: Whether a model that trains on audio also gets clips with a voice other than their person's.
        voice_references: Whether each clip comes with its person's voice from another clip.
        control: The names of the control videos to draw from each clip's landmarks.
        silent_share: The maximum fraction of clips that show a person who is silent or listens.
        hold_out_people: The approximate fraction of the clips that go to a validation list, or to tars of their own, and
            share no person with the others. An existing export keeps its value if this is None.

    Raises:
        UserError: If an option is invalid, the model needs pairs and none are passed, the dataset is unfinished, its
            samples are too short for the number of frames or do not suit the model, or ``out`` holds anything but an
            earlier run of the same export.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    pairs = None if pairs is None else location(pairs)
    with _apply_takedowns_on_refusal(dataset, out):
        control = parse_control(control)
        target = add_control_videos(trainer, target_of(trainer, fps), control)
        refuse_unpaired(trainer, target, pairs)
        held_out_fraction = resolve_held_out_fraction(hold_out_people, trainer, target)
        if hold_out_people is None and RECORD in _list_export_files(out):
            held_out_fraction = read_record(out).hold_out_people
        base = DatasetRecord.load_complete(dataset)
        refuse_missed_takedowns(dataset, base)
        drivers = Drivers(pairs) if target.paired and pairs is not None else None
        config = recorded_config(base.config)
        if voice_references:
            validate_voice_references(trainer, dataset, config)
        if silent_share is not None:
            validate_silent_share(silent_share, trainer, dataset, config, has_voices=voice_references)

        lengths = resolve_export_lengths(trainer, target, frames, config, window_seconds(config))
        reason = explain_unsuitable_dataset(trainer, target, config, lengths, is_default_length=not frames)
        if reason and not read_bytes_if_exists(out / RECORD):
            raise UserError(reason)
        if not frames and lengths[1:] and read_bytes_if_exists(out / RECORD) and not read_record(out).shorter:
            # Released versions exported only the longest length for DiffSynth-Studio and for S2V, and such an export
            # must resume.
            lengths = (frames_of(trainer, target, None, config.window.longer_s, window_seconds(config)),)
        crops = resolve_export_crops(target, size, framing, config.export, lengths)
        if crops is not None:
            target.trainer.validate_buckets(lengths, crops.sizes)
        if not caption.strip():
            raise UserError(
                "--caption is empty, and some trainers fail on an empty caption; remove the option, or pass some text"
            )

        record = ExportRecord(
            dataset="", trainer=trainer, frames=lengths[-1], caption=caption, fps=fps
        ).with_dataset_state(base)
        record = record.model_copy(update={"shorter": lengths[:-1], "where": where, "control": control})
        record = record.model_copy(update={"crops": crops, "skeleton": bool(target.parts & SKELETON_PARTS)})
        record = record.model_copy(update={"selection": selection, "other_voices": other_voices and target.hears})

        # Taking reference images from any part needs the dataset's table of people, which says who is in each sample.
        # A split needs the origins of images in any case, to keep each on the side of its clip.
        record = record.model_copy(update={"hold_out_people": held_out_fraction})
        traces_images = "reference" in target.parts and (held_out_fraction is not None or has_people(dataset))
        records_origins = voice_references or traces_images
        record = record.model_copy(update={"references": records_origins, "voice_references": voice_references})
        record = record.model_copy(update={"silent_share": None if silent_share is None else float(silent_share)})
        record = record.model_copy(update={"licences": target.packed, "revision": EXPORT_REVISION})
        if "control" in target.parts:
            record = record.model_copy(update={"line_thickness": choose_thickness(crops.sizes if crops else ())})
        if drivers is not None:
            record = record.model_copy(update={"pairs": drivers.fingerprint})
        return _make_plan(dataset, base, out, record, drivers, retry=True)


def plan_resumed_export(dataset: Path, out: Path) -> ExportPlan:
    """Update an existing export and plan its remaining work, with the options that it was begun with.

    The plan has no video pairs, so it cannot cut clips for a model that needs them. Failed clips are not retried.
    """
    with _apply_takedowns_on_refusal(dataset, out):
        base = DatasetRecord.load_complete(dataset)
        record = read_record(out).model_copy(update={"dataset": base.checksum, "complete": False})
        return _make_plan(dataset, base, out, record, None)


@contextmanager
def _apply_takedowns_on_refusal(dataset: Path, out: Path) -> Iterator[None]:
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
    return record.takedowns < num_takedowns and record.is_from_dataset(base) and not record.find_stale_parts(base)


def _make_plan(
    dataset: Path, base: DatasetRecord, out: Path, record: ExportRecord, drivers: Drivers | None, *, retry: bool = False
) -> ExportPlan:
    """Create the export or update the existing one, and return the plan for the clips that remain to be cut.

    Takedowns are applied as soon as the options are known to fit the existing export, and stay applied if the condition
    or the selection is then refused. Drops and the choice of people reach an export whose condition is refused, too. An
    update also removes the clips of parts that were cut from blocks which the dataset no longer has.

    Args:
        record: The requested options.
        retry: Whether clips with a retryable failure are tried again. If False, the trainer's lists are also rewritten
            if the export has been moved.
    """
    config = recorded_config(base.config)
    raise_if_files_lost(dataset)
    record = _reconcile_record(dataset, base, out, record)
    applied_changes = ExportChanges()
    is_new = read_bytes_if_exists(out / RECORD) is None
    with nullcontext() if is_new else Lease(lease_path(out), "export"):
        # `kept_out` is what the dataset's takedowns have removed. Applying them rewrites the record, so it is read
        # again.
        if not is_new and kept_out(dataset):
            applied_changes = sync_with_dataset(dataset, out, "takedowns")
            record = _reconcile_record(dataset, base, out, record.model_copy(update={"complete": False}))

        # Work out what must change, without writing anything.
        try:
            chosen, choice = _choose_clips(dataset, base, out, record, config)
        except UserError as error:
            if is_new or record.where is None:
                raise
            sync_with_dataset(dataset, out, "all")
            if not _selects_excluded_footage(dataset, base, record.where):
                raise
            raise UserError(
                f"{error}\n{out} has followed the review and the choice of people, but may hold such duplicates; to "
                "correct it, repeat the command that created it with the same --out and the new --where"
            ) from None
        stale_parts = () if is_new else read_record(out).find_stale_parts(base)
        if split := split_export(dataset, out, record, chosen):
            if is_new:
                split.refuse_empty_side(dataset)
            record = split.update_record(record)
        update_plan = plan_changes(dataset, out, record, "all", chosen, stale_parts, split=split)
        num_samples_by_part = _count_samples_by_part(base, chosen)
        num_parts = base.manifest.blocks
        num_samples = sum(num_samples_by_part.values())

        # `complete_parts` need no more cutting, and `refused` lists the failed clips that are worth another try.
        done_parts = update_plan.complete_parts
        retry_ids = update_plan.refused if retry else {}
        if retry_ids or len(done_parts) < num_parts:
            record = record.model_copy(update={"complete": False})
        elif record.complete:  # The update alone brings the export to the present revision.
            record = record.as_complete()

        # Create the export, or apply the changes to the existing one.
        try:
            if is_new:
                record = _create_export(dataset, out, record, num_samples)
            _set_up_export(dataset, out, record, choice)
        except OSError as error:
            raise UserError(f"cannot create {out}: {error.strerror}; choose another --out") from None
        split_notes = split.store(dataset) if split else []
        if not is_new:
            num_unknown = applied_changes.unknown
            applied_changes = apply_changes(dataset, out, record, update_plan, relist=not retry and is_moved(out))
            applied_changes.unknown += num_unknown
            # The update marks an export as incomplete if its tar shards still have to change.
            record = read_record(out) if record.target.packed else record
        applied_changes.split_notes = split_notes

    return ExportPlan(
        dataset=dataset,
        out=out,
        record=record,
        parts=num_parts,
        samples=num_samples,
        done=done_parts,
        drivers=drivers,
        chosen=chosen,
        shapes=None if record.crops is None else ExportCrops(record.crops, config),
        samples_done=sum(num_samples_by_part[part] for part in done_parts),
        notes=choice.notes if choice else (),
        max_repeated_share=config.video.max_repeated_share,
        left_out=update_plan.left_out,
        followed=applied_changes,
        refused=retry_ids,
        split=split,
    )


def _count_samples_by_part(base: DatasetRecord, chosen: Sequence[frozenset[str]] | None) -> dict[int, int]:
    """Return the number of samples to process in each part.

    Args:
        chosen: The ids of the chosen clips of each part, or None if all samples count.
    """
    if chosen is not None:
        return dict(enumerate(map(len, chosen)))
    return {file.part: file.samples for file in base.shards if file.layer == BASE_LAYER}


def _create_export(dataset: Path, out: Path, record: ExportRecord, num_samples: int) -> ExportRecord:
    """Create the folder of a new export, and store its record there.

    Returns:
        The stored record, which also has the layout of the subfolders and the dataset's number of takedowns.
    """
    record = record.model_copy(update={"subfolder_digits": record.target.choose_subfolder_digits(num_samples)})
    record = record.model_copy(update={"takedowns": len(read_receipts(dataset))})
    make_folder(out)
    # The record comes first, because without it the folder's contents would count as somebody else's.
    store_record(out, record)
    return record


def _set_up_export(dataset: Path, out: Path, record: ExportRecord, choice: ExportClipChoice | None) -> None:
    """Register an export with its dataset, store its selection if it has one, and create the trainer's folders.

    A build's own export is not registered, because it is found by its location.
    """
    if (dataset.name, resolve(out)) != (DATASET_FOLDER, resolve(dataset).parent / "export"):
        register_derivative(dataset, Derivative.from_output(dataset, "export", out))
    if choice is not None:
        choice.save(out)
    for folder in record.target.folders:
        make_folder(out / folder)


def _choose_clips(
    dataset: Path, base: DatasetRecord, out: Path, record: ExportRecord, config: CurationConfig
) -> tuple[tuple[frozenset[str], ...] | None, ExportClipChoice | None]:
    """Apply the export's condition and selection to the dataset.

    Returns:
        The ids of the chosen clips of each part, or None if all are exported; and the choice to store in the export, or
        None if there is no selection.
    """
    if record.selection is None:
        return None if record.where is None else _find_matching_clips(dataset, base, record.where, out), None
    durations_s = [record.target.written(length) / record.target.fps for length in record.lengths]
    if longer_s := config.window.longer_s:
        # A sample does not say how long its clip can be, so it counts as the longest that the dataset allows.
        durations_s = [min(durations_s[-1], max(longer_s, window_seconds(config)) + 1 / record.target.fps)]
    committed = committed_parts(out, base.manifest.blocks)
    choice = select_export_clips(dataset, base, out, record.selection, record.where, durations_s, committed)
    return choice.parts, choice


def _find_matching_clips(dataset: Path, base: DatasetRecord, where: str, out: Path) -> tuple[frozenset[str], ...]:
    """Return for each part the samples that meet ``where``, plus the dropped ones that met it when they were exported.

    Raises :class:`UserError` if no sample meets it and the export has no committed part.
    """
    from faceloom.shards.query.where import select_ids  # DuckDB is slow to import.

    table = SampleTable(dataset, base)
    previous_choice = read_previous_choice(out, committed_parts(out, base.manifest.blocks))
    if not (matching_ids := frozenset(select_ids(table, where).to_pylist())) and not previous_choice:
        raise UserError(f"no sample matches the condition: {where}")
    dropped_ids = frozenset(table.read_left_out("not_dropped")["clip_id"].to_pylist())
    matching_ids = matching_ids.union(*(clip_ids & dropped_ids for clip_ids in previous_choice.values()))
    blocks = ClipTable(dataset, range(base.manifest.blocks)).iter_samples()
    return tuple(matching_ids.intersection(rows["clip_id"].to_pylist()) for rows in blocks)


def _selects_excluded_footage(dataset: Path, base: DatasetRecord, where: str) -> bool:
    """Return whether a condition is refused because it selects a duplicate of a video that it excludes."""
    from faceloom.shards.query.where import SelectsExcludedFootage, select_ids  # DuckDB is slow to import.

    try:
        select_ids(SampleTable(dataset, base), where)
    except UserError as error:
        return isinstance(error, SelectsExcludedFootage)
    return False


def sync_with_dataset(dataset: Path, out: Path, scope: Scope, *, looks: bool = False) -> ExportChanges:
    """Update an export as far as that needs no cutting, and return what has changed. The caller must hold its lease.

    Whatever the scope, the export loses the clips that the dataset no longer has, and all clips of the parts that were
    cut from another history of the dataset.

    Args:
        scope: Which changes of the dataset are applied.
        looks: Also compare the files with the rows. A takedown then searches for files without a row, and any other
            update for rows without their files.
    """
    record = read_record(out)
    base = DatasetRecord.load(dataset)

    # Only the chosen clips count towards the fraction of silent clips.
    chosen = _read_chosen_clips(out, record, base) if record.complete and record.silent_share else None

    # A takedown changes nobody's side, and must not depend on whether the people can be split.
    split = None
    if scope != "takedowns" and record.hold_out_people is not None:
        split = split_export(dataset, out, record, _read_chosen_clips(out, record, base))
    stale_parts = record.find_stale_parts(base)
    is_repair = looks and scope != "takedowns"
    if looks:  # An older backup, with fewer parts, may have been copied over the dataset.
        stale_parts += [part for part in committed_parts(out, sys.maxsize) if part >= base.manifest.blocks]
    update_plan = plan_changes(dataset, out, record, scope, chosen, stale_parts, looks=is_repair, split=split)
    if scope == "takedowns":
        num_takedowns = max(record.takedowns, len(read_receipts(dataset)))
        record = record.with_dataset_state(update_plan.base).model_copy(update={"takedowns": num_takedowns})
    split_notes = []
    if split is not None:
        record = split.update_record(record)
        split_notes = split.store(dataset)
    changes = apply_changes(dataset, out, record, update_plan, relist=is_repair, looks=looks and not is_repair)
    return replace(changes, split_notes=split_notes)


def _read_chosen_clips(out: Path, record: ExportRecord, base: DatasetRecord) -> tuple[frozenset[str], ...] | None:
    """Return the ids of the clips that the export last chose in each part, or None if it has no condition or selection."""
    if not (record.where or record.selection):
        return None
    previous_choice = read_previous_choice(out, committed_parts(out, base.manifest.blocks))
    return tuple(previous_choice.get(part, frozenset()) for part in range(base.manifest.blocks))


def refuse_unpaired(trainer: str, target: Target, pairs: AnyPath | None) -> None:
    """Raise :class:`UserError` if the model learns from pairs of videos, but ``pairs`` is None."""
    pairs = None if pairs is None else location(pairs)
    if target.paired and pairs is None:
        raise UserError(
            f"--for {trainer}: this model learns from pairs of videos that show the same motion on different people; "
            "find some with `faceloom pairs`, and pass the file that it writes to --pairs"
        )


def resolve_export_lengths(
    trainer: str, target: Target, frames: Frames | None, config: CurationConfig, window_s: float
) -> Lengths:
    """Return the clip lengths in frames that the value of ``--frames`` stands for.

    By default, the clips are takes if the dataset can provide them. Failing that, they have the lengths that the dataset
    was built for, if there are several and they suit the trainer, or else the longest length that fits. With
    ``auto``, the lengths that do not fit are skipped.

    Args:
        config: The settings with which the dataset was curated.
        window_s: The duration of the longest clip that fits into the dataset's windows.

    Raises:
        UserError: If the model does not accept a length, the clips are too short for it, or the trainer cannot take
            several.
    """
    longer_s = config.window.longer_s
    built_lengths = config.export.frames
    lengths = resolve_lengths(target, frames) if frames else ()
    if target.are_takes(lengths) and not _can_provide_takes(target, config, window_s):
        raise UserError(
            f"--frames {TAKE}: this dataset was built for clips of {max(window_s, longer_s):.3g} s; for takes, run: "
            f"faceloom build FOOTAGE --for {trainer} --frames {TAKE} --out NEW"
        )
    if target.are_takes(lengths) or (not frames and _can_provide_takes(target, config, window_s)):
        return target.take_lengths
    if lengths and not is_auto(frames):
        return tuple(frames_of(trainer, target, length, longer_s, window_s) for length in lengths)
    max_frames = frames_of(trainer, target, None, longer_s, window_s)
    if lengths:
        return tuple(length for length in lengths if length <= max_frames) or (max_frames,)
    if config.export.takes:  # Few takes reach the longest length.
        return (min(max_frames, target.usual_frames),)
    suits_trainer = (
        target.loader.several_lengths and config.export.fps == target.fps and all(map(target.takes, built_lengths))
    )
    return (
        built_lengths
        if len(built_lengths) > 1 and suits_trainer and built_lengths[-1] <= target.frames_in(window_seconds(config))
        else (max_frames,)
    )


def explain_unsuitable_dataset(
    trainer: str, target: Target, config: CurationConfig, lengths: Lengths, *, is_default_length: bool
) -> str | None:
    """Return why a new export would silently teach the model something wrong, or None if the dataset suits it.

    Args:
        config: The settings with which the dataset was curated.
        is_default_length: Whether ``lengths`` were chosen without ``--frames``.
    """
    export = config.export
    rebuild = f"faceloom build FOOTAGE --for {trainer} --reuse BUILD --out NEW"
    if target.hears and export.seconds and not config.sound.measure:
        return (
            f"--for {trainer}: this model trains on audio, but the dataset was built for another trainer, without "
            f"measuring lip sync; run: {rebuild}"
        )

    # A dataset that was built for this trainer's fixed length keeps it, so that an earlier build can be finished.
    has_own_length = has_former_window_lengths(config) or (
        export.frames and not export.takes and export.fps == target.fps and all(map(target.takes, export.frames))
    )
    if is_default_length and target.lacks_context(lengths) and not has_own_length:
        return (
            f"--for {trainer}: the model needs clips of {target.min_take} frames to learn how a video continues, and "
            f"this dataset's are shorter; pass --frames {lengths[-1]} to export them anyway, or run: {rebuild}"
        )
    return None


def _can_provide_takes(target: Target, config: CurationConfig, window_s: float) -> bool:
    """Return whether a dataset's samples can be exported as takes.

    This is so if it was built for takes. A trainer that prefers takes also gets the whole samples of any other dataset,
    provided that they are long enough.

    Args:
        window_s: The duration of the longest clip that fits into the dataset's windows.
    """
    if not (lengths := target.take_lengths):
        return False
    return config.export.takes or (bool(target.min_take) and (lengths[0] - 1) / target.fps <= window_s)


def _list_export_files(out: Path) -> Collection[str]:
    """Return the names in the output folder, without job files. Raise :class:`UserError` if it cannot be read."""
    try:
        return exclude_job_files(file_names(out))
    except OSError as error:
        raise UserError(f"cannot read {out}: {error.strerror}; fix that, or choose another --out") from None


def describe_hold_out(record: ExportRecord) -> str:
    """Return a phrase such as "with --hold-out-people 0.1" for messages about an existing export."""
    fraction = record.hold_out_people
    return f"without {HOLD_OUT_OPTION}" if fraction is None else f"with {HOLD_OUT_OPTION} {fraction}"


def _reconcile_record(dataset: Path, base: DatasetRecord, out: Path, record: ExportRecord) -> ExportRecord:
    """Return the record with which to work in ``out``: that of the earlier run, or ``record`` if there was none.

    An earlier record takes over the requested caption, the silent fraction if both records have one, and the dataset's
    current state if that has changed. It takes over the requested condition if its own selects excluded footage.

    Raises:
        UserError: If the folder is unreadable, is not an export, or was exported with other options or from an
            incompatible dataset, such as a backup that lacks a takedown which the export has followed.
    """
    names = _list_export_files(out)
    if not names and not out.is_file():
        return record
    if RECORD not in names:
        raise UserError(f"{out} exists and is not an export; choose another --out")

    existing = read_record(out)
    if not existing.is_from_dataset(base) and (takedown_notes := told_of([dataset])):
        raise UserError(
            f"{out} was exported from a different version of the dataset, and {takedown_notes[0]}; delete {out}, "
            "which may still contain the removed footage, and export again"
        )
    if existing.takedowns and existing.find_stale_parts(base) and existing.takedowns > len(read_receipts(dataset)):
        raise UserError(
            f"{out} reflects a takedown that is not recorded in {dataset}, which may be an older backup; repeat that "
            "takedown on the dataset, or choose another --out"
        )

    # These two options may change between runs, because the prompts and the clips are updated to match.
    existing = existing.model_copy(update={"caption": record.caption})
    if None not in (existing.silent_share, record.silent_share):
        existing = existing.model_copy(update={"silent_share": record.silent_share})
    if existing.dataset != base.checksum and existing.is_from_dataset(base):
        existing = existing.with_dataset_state(base).model_copy(update={"complete": False})

    # A condition that has come to be refused must be replaceable, or else the export could never be finished again.
    where = existing.where
    if where and record.where not in (None, where) and _selects_excluded_footage(dataset, base, where):
        existing = existing.model_copy(update={"where": record.where, "complete": False})

    # These fields are not options of the user, so the existing export keeps its values. All others must be equal.
    ignored_fields = {
        name: getattr(record, name)
        for name in (
            "skeleton",
            "references",
            "held_out_by",
            "subfolder_digits",
            "line_thickness",
            "licences",
            "revision",
            "takedowns",
            "shards",
            "dataset_id",
        )
    }
    if existing.model_copy(update={"complete": False, **ignored_fields}) != record:
        sizes = ", ".join(f"{w}×{h}" for w, h in existing.crops.all_sizes) if existing.crops else "720×480"
        shape_text = (
            f" ({sizes}{f'; {existing.crops.framing}' if existing.crops else ''})"
            if existing.crops != record.crops
            else ""
        )
        options_text = f" where {existing.where}" if existing.where else " without --where" if record.where else ""
        if existing.selection != record.selection:
            options_text += f" with {existing.selection}" if existing.selection else " without caps or --take"
        if existing.other_voices != record.other_voices:
            options_text += " with --other-voices" if existing.other_voices else " without --other-voices"
        if existing.voice_references != record.voice_references:
            options_text += (
                f" with {VOICE_REFERENCES_OPTION}"
                if existing.voice_references
                else f" without {VOICE_REFERENCES_OPTION}"
            )
        if existing.silent_share != record.silent_share:
            options_text += f" with{'out' * (existing.silent_share is None)} --silent-share"
        if existing.hold_out_people != record.hold_out_people:
            options_text += f" {describe_hold_out(existing)}"
        if existing.control != record.control:
            options_text += (
                f" with --control {','.join(existing.control)}" if existing.control else " without --control"
            )
        raise UserError(
            f"{out} already contains a different export: {describe_lengths(existing.lengths)} frames for "
            f"{existing.trainer}{shape_text}{options_text}, or from a different version of the dataset; choose "
            "another --out"
        )
    return existing


class _ClipReader:
    """Reads the kept clips of a dataset part by part. What the parts share is read only once.

    Args:
        caption: The caption for clips that have none.
    """

    def __init__(
        self, dataset: Path, caption: str, drivers: Drivers | None, config: CurationConfig | None = None
    ) -> None:
        self.dataset = dataset
        self._caption = caption
        self._drivers = drivers
        self._taken_down = kept_out(dataset)
        self._captions = SampleCaptions(dataset)
        self._source_finder = judged.SourceFinder(dataset, config)

    def read(
        self, part: int, only: Collection[str] | None, hidden: Collection[str], held_out: Collection[str] = ()
    ) -> list[KeptClip]:
        """Return the kept clips of one part, in the order of its tar. Raise :class:`UserError` if the part is damaged.

        Clips that were taken down are skipped.

        Args:
            only: The ids of the clips to return, or None for all.
            hidden: The ids of samples that must not provide the ``reference.jpg`` of another clip.
            held_out: The ids of the samples for validation, which share images only with each other.
        """
        dataset = self.dataset
        drivers = self._drivers
        taken_down = self._taken_down
        (ledger,) = ClipTable(dataset, [part]).iter_samples(_LEDGER_COLUMNS, taken_down)
        # The driver of a clip may come from a corpus that has no sample in this part.
        all_samples = SampleTable(dataset).read(["dataset"], None, [part]) if drivers and taken_down else ledger

        # A corpus is a named collection of footage, which the ledger stores in its column `dataset`.
        is_taken_down = partial(taken_down.has_file, corpora=all_samples["dataset"].unique().to_pylist())

        rows = [row for row in ledger.to_pylist() if only is None or row["clip_id"] in only]
        captions = resolve_export_captions(self._captions, part, rows, self._caption)
        reference_ids = _assign_reference_samples([row for row in rows if row["clip_id"] not in hidden], held_out)
        transcripts = read_single_voice_transcripts(dataset, part, [row["clip_id"] for row in rows])
        num_clips_by_source: Counter[tuple[str, str]] = Counter()
        try:
            index = read_index(index_path(dataset, part))
            clips = []
            for row, source in zip(rows, self._source_finder.find(rows, [part] * len(rows)), strict=True):
                entries = {name: index.entry(row["clip_id"], name) for name in _SAMPLE_FIELDS}
                reference_id = reference_ids.get(row["clip_id"], row["clip_id"])
                entries["reference.jpg"] = index.entry(reference_id, "reference.jpg")
                entries[REFERENCE_META] = index.entry(reference_id, "meta.json")
                clip = source.clip
                caption = captions[row["clip_id"]]
                index_in_source = num_clips_by_source[clip.dataset, clip.source_key]
                num_clips_by_source[clip.dataset, clip.source_key] += 1
                # The pairs may have been compared before the footage was moved, so also try its recorded path.
                driver = (
                    (
                        drivers.of(clip.path, index_in_source, is_taken_down)
                        or drivers.of(row["path"], index_in_source, is_taken_down)
                    )
                    if drivers
                    else None
                )
                kept_clip = KeptClip(
                    part,
                    clip,
                    row["clip_id"],
                    entries,
                    caption,
                    driver,
                    transcripts.get(row["clip_id"]),
                    judged=source,
                )
                clips.append(replace(kept_clip, cut=row.get(CUT_COLUMN)))
            return clips
        except (DamageError, KeyError) as error:
            raise UserError(f"{error}; to find all damaged files, run: faceloom verify {quote_path(dataset)}") from None


def _assign_reference_samples(rows: list[dict[str, Any]], held_out: Collection[str]) -> dict[str, str]:
    """Map each sample's id to that of another sample that is known to show the same person in the same source, or else
    to itself.

    The face track takes precedence over the person id. After a shot change, the only face, or the one in a given box,
    may be somebody else's. A held-out sample is never paired with one for training.
    """
    # Samples share a `track` if they show the same person in the same shot. `of_clip` is the id of the listed clip from
    # which a further sample was taken, and is null for its first one.
    groups: dict[tuple[object, ...], list[str]] = {}
    for row in rows:
        identity = (
            ("person", row["person_id"]) if row.get("person_id") else ("clip", row.get("of_clip") or row["clip_id"])
        )
        identity = ("track", row["track"]) if row.get("track") else identity
        key = row["dataset"], row["source_key"], row["clip_id"] in held_out, *identity
        groups.setdefault(key, []).append(row["clip_id"])

    # Each sample takes the one before it in its group, and the first takes the last.
    return {clip_id: group[index - 1] for group in groups.values() for index, clip_id in enumerate(group)}
