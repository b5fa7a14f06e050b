"""Plan an export: which clips are extracted for which trainer, and what an earlier run has already done.

:func:`prepare` validates the options, and creates the export or brings an existing one up to date as far as that needs
no extraction. The resulting :class:`ExportPlan` lists the clips that remain to be extracted.

The dataset's *checksum* changes when it grows, is repaired or has a takedown. A block of the export is *stale* if the
dataset no longer has the block that it was extracted from, for example because an older backup was restored. An update's
*scope* says which changes of the dataset it applies: only ``takedowns``, also drops and captions (``review``), or also
near-duplicates and the choice of people (``all``).
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from pathlib import Path

from faceloom.curation.crop.config import CLIP_ENCODING
from faceloom.curation.stored_settings import recorded_config
from faceloom.errors import UserError
from faceloom.exports.clips.drivers import Drivers
from faceloom.exports.clips.remaining import ExportBlockPlanner, ExportBlockRequest
from faceloom.exports.clips.takes import KeptSample
from faceloom.exports.kept_samples import KeptSampleReader
from faceloom.exports.options import ExportOptions
from faceloom.exports.outcomes import committed_blocks, store_record
from faceloom.exports.record import EXPORT_REVISION, ExportRecord, read_record
from faceloom.exports.references.candidates import ReferenceChooser
from faceloom.exports.reframing import ExportCrops
from faceloom.exports.resuming import list_export_files, reconcile_record
from faceloom.exports.selection.condition import choose_clips, selects_excluded_footage
from faceloom.exports.selection.left_out import ExportExclusions
from faceloom.exports.selection.quota import ExportClipChoice
from faceloom.exports.split import ExportSplit, split_export
from faceloom.exports.states import ExportSide
from faceloom.exports.storage import read_bytes_if_exists
from faceloom.exports.suitability import explain_unsuitable_dataset, refuse_unpaired, resolve_export_lengths
from faceloom.exports.targets.shapes import frames_of, resolve_export_crops, window_seconds
from faceloom.exports.targets.target import SKELETON_PARTS, Target
from faceloom.exports.updates.edits import is_moved
from faceloom.exports.updates.planner import plan_changes
from faceloom.exports.updates.report import ExportChanges
from faceloom.exports.updates.sync import apply_takedowns_on_refusal, sync_with_dataset
from faceloom.exports.updates.writer import apply_changes
from faceloom.landmarks.control import choose_thickness
from faceloom.lineage.outdated import find_changes, refuse_outdated
from faceloom.runtime.failures import make_write_error
from faceloom.runtime.jobs.lease import Lease
from faceloom.runtime.jobs.lease_file import lease_path
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.contents.presence import raise_if_files_lost
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.build_folder import DATASET_FOLDER, EXPORT_RECORD_NAME
from faceloom.shards.format.dataset_path import find_dataset
from faceloom.shards.format.leases import refuse_during_takedown
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.side_tables.derivatives import Derivative, register_derivative
from faceloom.shards.side_tables.people_of_samples import has_people
from faceloom.shards.side_tables.receipts import read_receipts, read_takedown_keys
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import make_folder, resolve
from faceloom.video.config import SampleVideoConfig


@dataclass(frozen=True)
class ExportPlan:
    """An export that is ready to start or to resume.

    Attributes:
        num_blocks: The number of blocks in the dataset.
        samples: The number of samples to process. With a condition or a selection, only the chosen ones count.
        done: The blocks that are committed, and have no clip waiting to be extracted.
        drivers: The video pairs, if the model learns from pairs.
        shapes: The sizes and framing, or None if the clips have the crops of their samples.
    """

    dataset: Path
    out: Path
    record: ExportRecord
    num_blocks: int
    samples: int
    samples_done: int
    """The number of samples in the blocks that are done."""
    done: frozenset[int]
    drivers: Drivers | None = None
    chosen_ids: tuple[frozenset[str], ...] | None = None
    """The ids of the chosen clips of each block, or None if there is neither a condition nor a selection."""
    shapes: ExportCrops | None = None
    notes: tuple[str, ...] = ()
    """Lines for the user that describe what the selection has chosen."""
    max_repeated_share: float | None = None
    """The maximum fraction of an exported clip's frames that may repeat, or None if there is no limit."""
    left_out: ExportExclusions = field(default_factory=ExportExclusions)
    """The samples that the dataset leaves out, each with the reason."""
    changes: ExportChanges = field(default_factory=ExportChanges)
    """What planning has changed in an existing export."""
    retry_ids: Mapping[int, set[str]] = field(default_factory=dict)
    """The ids of the failed clips that are tried again even if their block is done, by block."""
    split: ExportSplit | None = None
    """The side of each sample, or None if nobody is held out."""
    encoding: SampleVideoConfig = CLIP_ENCODING
    """The encoder settings in the dataset's ``export.video``. An export with ``shapes`` ignores them, and keeps those
    that it was begun with, in ``record.crops.video``.
    """

    @property
    def target(self) -> Target:
        """The description of what the trainer reads."""
        return self.record.target

    @property
    def finished(self) -> bool:
        """Whether nothing is left to do."""
        return self.record.complete and len(self.done) == self.num_blocks

    def blocks_left(self) -> Iterator[tuple[int, list[KeptSample]]]:
        """Yield each block that has work left, with the clips that remain to be processed in it.

        Raises :class:`UserError` if the dataset is damaged.
        """
        return self.plan_blocks(on_cluster=False)

    @property
    def remaining_blocks(self) -> list[int]:
        """The blocks that are not done, or that have failed clips to retry."""
        return [block for block in range(self.num_blocks) if block not in self.done or block in self.retry_ids]

    @property
    def brief_record(self) -> ExportRecord:
        """The record without ``shards``, its hash of each of the dataset's tars, so that it is small enough to send to
        tasks.
        """
        return self.record.model_copy(update={"shards": ()})

    def make_planner(self) -> ExportBlockPlanner:
        """Create the object that lists the remaining clips of a block. It uses absolute paths, so it can run on any node."""
        config = recorded_config(DatasetRecord.load(dataset := self.dataset.absolute()).config)
        reader = KeptSampleReader(dataset, self.record.caption, self.drivers, config)
        return ExportBlockPlanner(reader, self.out.absolute(), self.brief_record, config)

    def make_block_request(
        self, block: int, hidden_ids: Collection[str] | None = None, *, has_fragment: bool = True
    ) -> ExportBlockRequest:
        """Collect what the block planner needs to know about one block.

        Args:
            hidden_ids: The samples that must not provide a reference image. None means the dropped ones.
            has_fragment: Pass False if the block is known to have no fragment, to save the request for it.
        """
        chosen_ids = None if self.chosen_ids is None else self.chosen_ids[block]
        sides = {} if self.split is None else self.split.get_block_sides(block)
        return ExportBlockRequest(
            block,
            chosen_ids,
            hidden_ids,
            self.left_out.get_block_reasons(block),
            self.retry_ids.get(block, set()),
            has_fragment,
            {clip_id for clip_id, side in sides.items() if side is ExportSide.VALIDATION},
        )

    def plan_blocks(self, *, on_cluster: bool) -> Iterator[tuple[int, list[KeptSample]]]:
        """Yield each block that has work left, with its remaining clips and their candidates for references.

        Args:
            on_cluster: Whether the blocks are read by Ray tasks, instead of in this process.
        """
        blocks = self.remaining_blocks
        planner = self.make_planner()
        chooser = None

        # If references may come from any block, they are chosen here, in the main process. Otherwise the reader of each
        # block assigns them among its samples.
        if self.record.references:
            chooser = ReferenceChooser(
                planner.reader.dataset, self.num_blocks, planner.config, self.target, self.chosen_ids, self.split
            )
        committed_set = set(committed_blocks(self.out, self.num_blocks))
        requests = (
            self.make_block_request(
                block, chooser.list_barred_samples(block) if chooser else None, has_fragment=block in committed_set
            )
            for block in blocks
        )
        clips_per_block = (
            map_tasks(planner.plan, requests, None, len(blocks)) if on_cluster else map(planner.plan, requests)
        )
        for block, clips in zip(blocks, clips_per_block, strict=True):
            if chooser is None:
                yield block, clips
            else:
                candidates = chooser.choose_candidates(block)
                yield block, [replace(clip, candidates=candidates.get(clip.clip_id)) for clip in clips]


def prepare(dataset: AnyPath, out: AnyPath, trainer: str, options: ExportOptions) -> ExportPlan:
    """Validate the options and the dataset, begin the export in ``out``, and return the plan for the remaining work.

    An existing export is first updated with the dataset's takedowns, left-out clips and captions. It loses the clips that
    the dataset no longer has, and those that the original of a repack has dropped. Takedowns are applied even if the call
    is refused.

    Args:
        trainer: The name that ``--for`` takes.

    Raises:
        UserError: If an option is invalid, the model needs pairs and none are passed, the dataset is unfinished, its
            samples are too short for the number of frames or do not suit the model, or ``out`` holds anything but an
            earlier run of the same export. Also if a new export's repack is out of date, or an existing one's repack has
            an outdated licence.
    """
    dataset = find_dataset(dataset)
    out = location(out)
    with apply_takedowns_on_refusal(dataset, out):
        target = options.make_target(trainer)
        refuse_unpaired(trainer, target, options.pairs)
        existing = read_record(out) if EXPORT_RECORD_NAME in list_export_files(out) else None
        if existing is not None:
            options = options.inherit(existing, "export-clips")
        base = DatasetRecord.load_complete(dataset)
        refuse_outdated(dataset, base, only_takedowns=existing is not None)
        config = recorded_config(base.config)
        options = options.validate(trainer, dataset, config)
        drivers = Drivers(location(options.pairs)) if target.paired and options.pairs is not None else None

        lengths = resolve_export_lengths(trainer, target, options.frames, config, window_seconds(config))
        reason = explain_unsuitable_dataset(trainer, target, config, lengths, is_default_length=not options.frames)
        if reason and existing is None:
            raise UserError(reason)
        if not options.frames and lengths[1:] and existing is not None and not existing.shorter:
            # An export of a single length stays one, although the default for this dataset is several.
            lengths = (frames_of(trainer, target, None, config.window.longer_s, window_seconds(config)),)
        crops = resolve_export_crops(target, options.size, options.framing, config.export, lengths)
        if crops is not None:
            target.trainer.validate_buckets(lengths, crops.sizes)

        # The export records where reference images come from if the dataset has a table of people, which says who is in
        # each sample, and so lets an image come from any block. A split needs these origins even without that table, to
        # keep each image on the side of its clip.
        traces_images = "reference" in target.parts and (options.hold_out_people is not None or has_people(dataset))
        derived_values = {
            "shorter": lengths[:-1],
            "crops": crops,
            "pairs": None if drivers is None else drivers.fingerprint,
            "skeleton": bool(target.parts & SKELETON_PARTS),
            "references": options.voice_references or traces_images,
            "line_thickness": choose_thickness(crops.sizes if crops else ()) if "control" in target.parts else 0,
            "licences": target.packed,
            "revision": EXPORT_REVISION,
        }
        record = ExportRecord(dataset="", trainer=trainer, frames=lengths[-1], caption=options.caption)
        record = record.with_dataset_state(base).model_copy(update=options.get_saved_values() | derived_values)
        record = record.model_copy(update={"speech": record.target.carries_audio})
        plan = _make_plan(dataset, base, out, record, drivers, retry=True)

        # Only now is the folder known to be an export of this dataset, which the user may be told to delete.
        if existing is not None:
            _refuse_outdated_licences(dataset, base, out)
        return plan


def _refuse_outdated_licences(dataset: Path, base: DatasetRecord, out: Path) -> None:
    """Raise :class:`UserError` if the export ``out`` is of a repack whose original has corrected a licence.

    An update cannot correct the export, because its labels, references and conditions use the repack's licences.
    """
    if (changes := find_changes(dataset, base)).licences:
        try:
            changes.refuse()
        except UserError as refusal:
            raise UserError(
                f"{refusal}\nthen export that copy to another folder, and delete {out}, which was made with the old licences"
            ) from None


def plan_resumed_export(dataset: Path, out: Path) -> ExportPlan:
    """Update an existing export and plan its remaining work, with the options that it was begun with.

    The plan has no video pairs, so it cannot extract clips for a model that needs them. Failed clips are not retried.
    """
    with apply_takedowns_on_refusal(dataset, out):
        base = DatasetRecord.load_complete(dataset)
        record = read_record(out).model_copy(update={"dataset": base.checksum, "complete": False})
        return _make_plan(dataset, base, out, record, None)


def _make_plan(
    dataset: Path, base: DatasetRecord, out: Path, record: ExportRecord, drivers: Drivers | None, *, retry: bool = False
) -> ExportPlan:
    """Create the export or update the existing one, and return the plan for the clips that remain to be extracted.

    Takedowns are applied as soon as the options are known to fit the existing export, and stay applied if the condition
    or the selection is then refused. If that happens to an existing export with ``--where``, the dataset's other
    changes (the scope ``all``) are applied before the error is raised. An update also removes the clips of stale
    blocks.

    Args:
        record: The requested options.
        retry: Whether clips with a retryable failure are tried again. If False, the trainer's lists are also rewritten
            if the export has been moved.
    """
    config = recorded_config(base.config)
    raise_if_files_lost(dataset)
    record = reconcile_record(dataset, base, out, record)
    applied_changes = ExportChanges()
    is_new = read_bytes_if_exists(out / EXPORT_RECORD_NAME) is None
    with nullcontext() if is_new else Lease(lease_path(out), "export"):
        # `read_takedown_keys` is what the dataset's takedowns have removed. Applying them rewrites the record, so it is read
        # again.
        if not is_new and read_takedown_keys(dataset):
            applied_changes = sync_with_dataset(dataset, out, "takedowns")
            record = reconcile_record(dataset, base, out, record.model_copy(update={"complete": False}))

        # Work out what must change, without writing anything.
        try:
            chosen, choice = choose_clips(dataset, base, out, record, config)
        except UserError as error:
            if is_new or record.where is None:
                raise
            sync_with_dataset(dataset, out, "all")
            if not selects_excluded_footage(dataset, base, record.where):
                raise
            raise UserError(
                f"{error}\n{out} has followed the review and the choice of people, but may hold such duplicates; to "
                "correct it, repeat the command that created it with the same --out and the new --where"
            ) from None
        stale_blocks = () if is_new else read_record(out).find_stale_blocks(base)
        if split := split_export(dataset, out, record, chosen):
            if is_new:
                split.refuse_empty_side(dataset)
            record = split.update_record(record)
        update_plan = plan_changes(dataset, out, record, "all", chosen, stale_blocks, split=split)
        num_samples_by_block = _count_samples_by_block(base, chosen)
        num_blocks = base.manifest.blocks
        num_samples = sum(num_samples_by_block.values())

        # `complete_blocks` need no more extraction, and `retry_ids` lists the failed clips that are worth another try.
        done_blocks = update_plan.complete_blocks
        retry_ids = update_plan.retry_ids if retry else {}
        if retry_ids or len(done_blocks) < num_blocks:
            record = record.model_copy(update={"complete": False})
        elif record.complete:  # The update alone brings the export to the present revision.
            record = record.as_complete()

        # Create the export, or apply the changes to the existing one.
        try:
            if is_new:
                record = _create_export(dataset, out, record, num_samples)
            _set_up_export(dataset, base, out, record, choice)
        except OSError as error:
            raise make_write_error(out, error, "choose another --out") from None
        split_notes = split.store(dataset) if split else []
        if not is_new:
            takedown_changes = applied_changes
            applied_changes = apply_changes(dataset, out, record, update_plan, relist=not retry and is_moved(out))
            applied_changes.unknown += takedown_changes.unknown
            applied_changes.discarded += takedown_changes.discarded
            # The update marks an export as incomplete if its tar shards still have to change.
            record = read_record(out) if record.target.packed else record
        applied_changes.split_notes = split_notes

    return ExportPlan(
        dataset=dataset,
        out=out,
        record=record,
        num_blocks=num_blocks,
        samples=num_samples,
        done=done_blocks,
        drivers=drivers,
        chosen_ids=chosen,
        shapes=None if record.crops is None else ExportCrops(record.crops, config),
        samples_done=sum(num_samples_by_block[block] for block in done_blocks),
        notes=choice.notes if choice else (),
        max_repeated_share=config.video.max_repeated_share,
        left_out=update_plan.left_out,
        changes=applied_changes,
        retry_ids=retry_ids,
        split=split,
        encoding=config.export.video,
    )


def _count_samples_by_block(base: DatasetRecord, chosen: Sequence[frozenset[str]] | None) -> dict[int, int]:
    """Return the number of samples to process in each block.

    Args:
        chosen: The ids of the chosen clips of each block, or None if all samples count.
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


def _set_up_export(
    dataset: Path, base: DatasetRecord, out: Path, record: ExportRecord, choice: ExportClipChoice | None
) -> None:
    """Register an export with its dataset, store its selection if it has one, and create the trainer's folders.

    A build's own export is not registered, because it is found by its location.

    Raises:
        UserError: If a takedown is at work on the dataset, or has changed it since its record ``base`` was read.
    """
    if (dataset.name, resolve(out)) != (DATASET_FOLDER, resolve(dataset).parent / "export"):
        register_derivative(dataset, Derivative.from_output(dataset, "export", out))
    refuse_during_takedown(dataset, base)
    if choice is not None:
        choice.save(out)
    for folder in record.target.folders:
        make_folder(out / folder)
