"""Plan a curation run, and detect every problem that can be known before any work is done.

:func:`prepare` checks the inputs and compares them with what the output folder already holds, so that a run starts,
resumes or extends a dataset. :func:`pool_sizes` fits the worker pools to a cluster, and :func:`advice` warns about
questionable settings.

- The *manifest* lists the input clips. With ``video.piece_s``, long clips are split into *pieces*, which are clips of
  their own.
- A *block* is a group of consecutive clips. It is *committed* by writing its *fragment* of the *ledger*, the table of
  per-clip results.
- The *record* (``dataset.json``) holds a dataset's configuration, its division into blocks, and *fingerprints*: hashes
  of the code revision, settings and weights that determine each group of sample fields.
- The record's ``manifest`` summarises the blocks. ``earlier`` has the number of clips in each block of earlier
  manifests. The blocks of the latest manifest follow, with ``block_clips`` clips each or, if they are sized by
  duration, with ``sizes`` clips. ``clips`` and ``blocks`` are the totals.
- A *revision* of a dataset processes some clips again under new ids. A *takedown* removes footage for good.
- The *face pool* analyses clips, and the *flow pool* runs RAFT and SigLIP. A *measure* is a plug-in that scores a
  *window*, a range of frames that can become a sample. Measures on GPUs can have their own *measure pool*.
"""

import os
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.parquet as pq
from numpy.typing import NDArray

from faceloom.config import differences
from faceloom.curation.additions import Additions, additions
from faceloom.curation.character.recognition import NETWORKS, PEOPLE_KEY
from faceloom.curation.config import (
    ClipPoolConfig,
    CurationConfig,
    RunConfig,
    declarations,
    own_measures,
    with_measures,
)
from faceloom.curation.execution.self_test import check_video
from faceloom.curation.ledger import SCHEMA as LEDGER_SCHEMA
from faceloom.curation.ledger import committed, manifest_rows, read_fragments
from faceloom.curation.manifest.clips import Clip, Manifest, open_manifest, parse_ids
from faceloom.curation.motion.statistics import MotionConfig
from faceloom.curation.pipeline.fetch import list_files
from faceloom.curation.planning.fingerprints import compute_fingerprints, list_setting_changes
from faceloom.curation.planning.later_runs import (
    continue_first_run,
    describe_run,
    recover_first_defaults,
    recover_first_record,
    update_to_present_algorithms,
)
from faceloom.curation.planning.lengths import LengthReadOptions, load_stored_lengths
from faceloom.curation.planning.missing_models import describe_missing_curation_models
from faceloom.curation.planning.model_files import weights
from faceloom.curation.planning.pieces import (
    SplitManifest,
    compute_piece_s,
    is_large_dataset,
    plan_block_sizes,
    split_long_clips,
)
from faceloom.curation.planning.revisions import (
    apply_revisions,
    has_revised_clips,
    iter_current_rows,
    recover_revisions,
)
from faceloom.curation.planning.worker_memory import (
    count_measure_workers,
    estimate_measure_worker_gib,
    estimate_worker_gib,
    needs_flow_pool,
    subtract_shared_memory,
)
from faceloom.curation.rules.statistics import NOISE_MARGIN, STATISTICS, own_statistics
from faceloom.curation.rules.table import RULES, rules_under
from faceloom.curation.stored_settings import DECLARATIONS, as_begun, read_weight_versions
from faceloom.errors import UserError
from faceloom.landmarks.mediapipe.mediapipe_graph import import_mediapipe
from faceloom.runtime.pools.workers import fits, refuse_unreserved_gpu
from faceloom.shards.catalogue.ledger_reading import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.dataset import (
    NEXT_RECORD_NAME,
    RECORD_NAME,
    DatasetRecord,
    LaterRun,
    ManifestSummary,
    Revision,
    ledger_path,
)
from faceloom.shards.decisions.places import list_committed_parts
from faceloom.shards.format.block_runs import BlockRuns
from faceloom.shards.format.ledger_columns import MADE_BY_COLUMN
from faceloom.shards.side_tables import captions, relations
from faceloom.shards.side_tables.receipts import KeptOut, kept_out
from faceloom.storage.location import AnyPath, location
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import make_folder, write_atomic
from faceloom.video.playlists.names import is_composite
from faceloom.weights.models import to_fetch, user_path

SAMPLE_MIB = 4
"""The estimated size of a finished sample in MiB, including face tokens. It is used only for budgets, such as when to
start a new block.
"""
_NUM_CHECKED_CLIPS = 20
"""How many clips at the start of a manifest are checked to see whether the footage is reachable at all."""
_MAX_BLOCK_CLIPS = 256
"""The largest number of clips per block that is chosen automatically."""
_TYPICAL_SAMPLES_PER_CLIP = 4
"""The number of samples that is assumed for a clip if ``window.most`` is no useful estimate."""
UNLIMITED_WINDOWS = 1000
"""The value of ``window.most`` from which it counts as unlimited, and says nothing about a clip's number of samples."""
_MAX_ADDED_RULES = 64
"""The maximum number of rules from added measures. It is limited because the audit numbers all rules in an int8."""


@dataclass(frozen=True)
class CurationPlan:
    """The plan of a curation run: its clips, its settings and fingerprints, and the blocks that are already done.

    Attributes:
        out: The dataset folder.
        limit: The number of clips at the start of the manifest that are used, or None for all.
        record: The record that describes the dataset during this run.
        done: The numbers of the committed blocks.
    """

    config: CurationConfig
    manifest: Manifest
    out: Path
    limit: int | None
    record: DatasetRecord
    done: frozenset[int]
    to_fetch: tuple[str, ...]
    """The models that this machine lacks and that can be downloaded."""
    additions: Additions | None = None
    """The new clips, if the dataset has clips of earlier manifests or takedowns. If None, the whole manifest is used."""
    record_name: str = RECORD_NAME
    """The name of the file that holds ``record`` until the run is complete."""
    pieces: SplitManifest | None = None
    """The split of long clips, if ``video.piece_s`` is set. ``manifest`` and ``limit`` then refer to the pieces."""
    before: DatasetRecord | None = None
    """The record that the dataset had when the run was planned, or None if the run starts afresh."""
    _given: Manifest | None = None
    """The manifest as the user passed it, before pieces and revisions were applied."""
    lacking: tuple[str, ...] = ()
    """One message per missing model, with how to get it. A plan with such messages can be shown, but not run."""
    later_run: LaterRun | None = None
    """What the remaining blocks are recorded as, if the dataset was begun with other algorithms."""

    @property
    def original_manifest(self) -> Manifest:
        """The manifest as the user passed it, before pieces and revisions were applied."""
        return self._given or self.manifest

    def clip_seconds_by_block(self) -> dict[int, NDArray[np.float64]]:
        """Return the duration of each clip of this manifest's blocks, by block number, or an empty dict without pieces."""
        if self.pieces is None:
            return {}
        block_sizes = _map_block_sizes(self.record.manifest)
        block_ends = np.cumsum(list(block_sizes.values()), dtype=int)
        return dict(
            zip(block_sizes, np.split(_get_new_clip_seconds(self.pieces, self.additions), block_ends), strict=False)
        )

    @property
    def blocks_left(self) -> int:
        """The number of blocks that are not committed yet."""
        return self.record.manifest.blocks - len(self.done)

    @property
    def finished(self) -> bool:
        """Whether the dataset is complete and no block is left to process."""
        return self.record.complete and self.blocks_left == 0

    def blocks(self) -> Iterator[tuple[int, list[Clip]]]:
        """Yield the number and the clips of each block of this manifest that is not committed yet."""
        block_sizes = _map_block_sizes(self.record.manifest)
        is_pending = np.repeat([number not in self.done for number in block_sizes], list(block_sizes.values())).astype(
            bool
        )
        clips = (
            self.manifest.iter_chosen_clips(is_pending) if self.additions is None else self.additions.new(is_pending)
        )
        for number, size in block_sizes.items():
            if number not in self.done and (block := list(islice(clips, size))):
                yield number, block

    def list_first_files(self) -> list[str]:
        """Return the files of the first clip that is left to process, or an empty list if there is none."""
        return next((list_files(clips[0]) for _, clips in self.blocks()), [])

    @property
    def never_written(self) -> list[int]:
        """The blocks of earlier manifests that were never written. Their clips, if still listed, are in later blocks."""
        return [block for block in range(len(self.record.manifest.earlier)) if block not in self.done]


def prepare(config: CurationConfig, manifest_path: AnyPath, out: AnyPath, limit: int | None = None) -> CurationPlan:
    """Check the manifest, the models and the output folder, and plan a run that continues what the folder holds.

    This downloads no models.

    Args:
        out: The dataset folder. It is created if necessary.
        limit: The number of clips at the start of the manifest to use, or None for all.

    Raises:
        UserError: If the manifest is unusable, a model file is wrong or must be supplied by the user, or the output
            folder cannot be written to or belongs to another run. The message names the remedy.
    """
    manifest_path = location(manifest_path)
    out = location(out)
    return prepare_plan(config, manifest_path, out, limit)


def prepare_plan(
    config: CurationConfig,
    manifest_path: Path,
    out: Path,
    limit: int | None = None,
    *,
    earlier: CurationPlan | None = None,
    reading: LengthReadOptions | None = None,
    inherited: KeptOut | None = None,
    revision: Revision | None = None,
    continues: bool = False,
    is_shown: bool = False,
) -> CurationPlan:
    """Check the inputs and plan a run, with the internal options that :func:`prepare` does not expose.

    Args:
        earlier: An earlier plan of the same manifest. What it has read is not read again.
        reading: How to read the durations of clips that are not stored yet.
        inherited: What was taken down from another dataset, and must stay out of this one too.
        revision: A new revision, whose clips are processed again.
        continues: Accept a manifest that lists none of the dataset's clips, and do not check that its footage exists.
        is_shown: The plan is only shown, so list missing user-supplied models instead of raising an error. If some are
            missing, the plan has the fingerprints of the existing dataset, or none.

    Raises:
        UserError: If the run cannot start, see :func:`prepare`.
    """
    check_video()
    earlier_pieces = earlier.pieces if earlier else None
    original_manifest = earlier.original_manifest if earlier else open_manifest(manifest_path)
    if not continues:
        refuse_absent_footage(original_manifest)
    for section, device in (("flow", config.flow.device), ("face", config.face.device)):
        refuse_unreserved_gpu(device, config.run.flow.gpus, device_key=f"{section}.device", gpus_key="run.flow.gpus")

    # Adjust the configuration to the existing dataset, and check the measures and models.
    is_complete, old_record = _load_record_to_continue(out)
    if old_record is not None:
        config = as_begun(config, old_record.config)
    config = with_measures(config)
    refuse_name_clashes(config)
    missing_model_messages = _check_models(config, out, old_record, is_shown=is_shown)
    models_to_fetch = to_fetch(weights(config))

    # Combine what takedowns keep out of this dataset with what it inherits. A `KeptOut` is false if it is empty.
    taken_down = KeptOut.join(filter(None, [kept_out(out), inherited]))
    _check_writable(out)

    # Derive the manifest that is actually processed: revised clips get new ids, and long clips are split.
    all_revisions = (*(old_record.revisions if old_record else recover_revisions(out)), *filter(None, [revision]))
    if config.video.piece_s:
        lengths = _load_reusable_lengths(out, old_record, is_revised=revision is not None)
        pieces = split_long_clips(
            original_manifest,
            limit,
            config,
            lengths,
            taken_down,
            reading or LengthReadOptions(),
            earlier_pieces,
            all_revisions,
        )
        manifest = pieces.manifest

        # The user's limit counts listed clips, but the plan's limit counts their pieces.
        clip_limit = limit and len(pieces.seconds)
    else:
        pieces = None
        manifest = apply_revisions(original_manifest, all_revisions)
        clip_limit = limit

    # Build this run's record, and check that the dataset was begun with the same settings.
    num_clips = manifest.count(clip_limit)
    requested_block_clips = config.run.block_clips
    clips_per_block = requested_block_clips or (
        block_clips(num_clips) if old_record is None else old_record.manifest.block_clips
    )
    config = config.model_copy(update={"run": config.run.model_copy(update={"block_clips": clips_per_block})})
    fingerprints = (
        compute_fingerprints(config)
        if not missing_model_messages
        else dict(old_record.latest_run.fingerprints if old_record else {})
    )
    run = describe_run(config, fingerprints)
    record = DatasetRecord(
        complete=False,
        config=run.config,
        config_fingerprint=run.config_fingerprint,
        fingerprints=run.fingerprints,
        licences=_list_licences(manifest, num_clips, taken_down),
        manifest=ManifestSummary.of(manifest.sha256, num_clips, clips_per_block),
        revisions=all_revisions,
    )
    if old_record is not None:
        _refuse_other_run(update_to_present_algorithms(old_record, config, fingerprints), record, out)

    # A dataset that has blocks of other algorithms goes on describing the run that began it.
    block_runs = BlockRuns(out)
    first_record = old_record or recover_first_record(block_runs, config, run, record)
    if first_record is None and (first_config := recover_first_defaults(block_runs, config, run)) != config:
        # The record is lost, and with it the defaults that applied when the same command wrote the blocks.
        return prepare_plan(
            first_config,
            manifest_path,
            out,
            limit,
            reading=reading,
            inherited=inherited,
            revision=revision,
            continues=continues,
            is_shown=is_shown,
        )
    continued_record = first_record and continue_first_run(out, record, first_record, is_complete=is_complete)
    record = continued_record or record

    # Find the clips that are new to the dataset, and divide them into blocks.
    if earlier and _can_reuse_additions(earlier, pieces, old_record):
        new_clips = earlier.additions
    else:
        old_summary = None if old_record is None else old_record.manifest

        # Revised clips have new ids, so their manifest may share no id with the ledger and yet belong to this dataset.
        may_continue = continues or (bool(all_revisions) and has_revised_clips(manifest))
        new_clips = additions(manifest, clip_limit, out, old_summary, taken_down, continues=may_continue)
    if old_record is not None:
        record = _continue_record(old_record, record, new_clips)
    elif new_clips is not None:
        record = record.model_copy(update={"manifest": new_clips.summary(clips_per_block)})

    # With pieces, the clips' durations are known, so size the blocks by them. If `record` is `old_record` itself, the
    # run adds nothing to it, and its blocks stay.
    if pieces is not None and record is not old_record:
        if old_record is not None and _reset_block_sizes(old_record.manifest) == record.manifest:
            summary = old_record.manifest  # A resumed run keeps its blocks.
        else:
            summary = _size_blocks_by_duration(record.manifest, pieces, new_clips, config, requested_block_clips, out)
        record = record.model_copy(update={"manifest": summary})

    # Check that no block is lost, and that the committed ones were written with this configuration.
    committed_blocks = frozenset(committed(out, record.manifest.blocks))
    if (
        is_complete
        and old_record is not None
        and (new_clips is not None or old_record.manifest.sha256 != manifest.sha256)
    ):
        _refuse_lost_blocks(out, old_record, committed_blocks)
    block_runs.refuse_foreign(
        _list_unchecked_blocks(out, committed_blocks, record, earlier, old_record if is_complete else None), record
    )
    pending_blocks = set(range(record.manifest.blocks)) - committed_blocks
    later_run = run if continued_record and pending_blocks else None
    if later_run is not None:
        record = record.with_run(later_run, pending_blocks)

    # Until all clips that are added to a complete dataset are processed, readers must see it as it was. So the new
    # record goes into a separate file.
    record_name = NEXT_RECORD_NAME if is_complete and not record.complete else RECORD_NAME
    plan = CurationPlan(
        config,
        manifest,
        out,
        clip_limit,
        record,
        committed_blocks,
        tuple(models_to_fetch),
        new_clips,
        record_name,
        pieces,
        old_record,
        original_manifest,
    )
    # The blocks do not match this manifest if the dataset grew and then lost its record. Plan again, as an addition.
    if old_record is None and new_clips is None and committed_blocks and not _has_planned_blocks(plan):
        return prepare_plan(
            config,
            manifest_path,
            out,
            limit,
            reading=reading,
            inherited=inherited,
            revision=revision,
            continues=True,
        )
    return replace(plan, lacking=missing_model_messages, later_run=later_run)


def _load_record_to_continue(out: Path) -> tuple[bool, DatasetRecord | None]:
    """Return whether ``out`` is a complete dataset, and the record that a new run must continue, if any.

    The record of an incomplete dataset is ignored if it declares added measures and no block is committed. A measure
    may have stopped that run before it stored anything, and the user must be able to fix the measure.
    """
    is_complete, record = _load_latest_record(out)
    if record and DECLARATIONS in record.config and not is_complete and not committed(out, record.manifest.blocks):
        return is_complete, None
    return is_complete, record


def _check_models(
    config: CurationConfig, out: Path, old_record: DatasetRecord | None, *, is_shown: bool
) -> tuple[str, ...]:
    """Check that ``people.find`` can work if it is on, and that MediaPipe can be imported if it is the runtime.

    Returns:
        One message per missing user-supplied model. These are listed only if the plan is merely shown (``is_shown``),
        and not if the dataset ``out`` has blocks but no record.

    Raises:
        UserError: If a check fails. The recognition model's file is not required if missing models are listed.
    """
    # If `out` has blocks but no record, only the fingerprints show which run wrote them, so the models are required.
    missing_model_messages = (
        describe_missing_curation_models(config) if is_shown and (old_record or not list_committed_parts(out)) else ()
    )
    check_people(config, needs_model=not missing_model_messages)
    if config.landmarks.runtime == "mediapipe":
        import_mediapipe()
    return missing_model_messages


def _can_reuse_additions(earlier: CurationPlan, pieces: SplitManifest | None, old_record: DatasetRecord | None) -> bool:
    """Return whether an earlier plan's new clips still apply: it has the same pieces, and the same complete record."""
    return bool(
        pieces and pieces is earlier.pieces and old_record and old_record.complete and old_record == earlier.before
    )


def _list_unchecked_blocks(
    out: Path,
    committed_blocks: frozenset[int],
    record: DatasetRecord,
    earlier: CurationPlan | None,
    old_record: DatasetRecord | None,
) -> list[int]:
    """Return the committed blocks that are not yet known to have been written with this configuration.

    Args:
        record: The record of the planned run.
        earlier: An earlier plan. If it has the same configuration, the blocks that it has checked are skipped.
        old_record: The latest record if the dataset is complete, and otherwise None. If it has the same configuration,
            the blocks for which the dataset's catalogue is up to date are skipped.
    """
    unchecked_blocks = committed_blocks
    if earlier is not None and earlier.record.config_fingerprint == record.config_fingerprint:
        unchecked_blocks -= earlier.done
    if unchecked_blocks and old_record is not None and old_record.config_fingerprint == record.config_fingerprint:
        # The catalogue is a cache of the fragments. When these were cached, they had the checksums that the record
        # lists.
        unchecked_blocks -= Catalogue(out).list_stored_parts(LEDGER_CATALOGUE_TABLE)
    return sorted(unchecked_blocks)


def _refuse_lost_blocks(out: Path, old_record: DatasetRecord, committed_blocks: frozenset[int]) -> None:
    """Raise :class:`UserError` if a non-empty block of a complete dataset has lost its ledger fragment.

    A run that adds clips would otherwise write that block as an empty one.
    """
    # An incomplete `old_record` is that of an unfinished addition. The complete dataset's own record is still on disk.
    sealed_summary = (old_record if old_record.complete else DatasetRecord.load(out)).manifest
    if lost_blocks := [
        block
        for block in range(sealed_summary.blocks)
        if block not in committed_blocks and sealed_summary.block_rows(block)
    ]:
        raise UserError(
            f"{ledger_path(out, lost_blocks[0])} is missing; run `faceloom build` or `faceloom curate` again to "
            "repair it"
        )


def _has_planned_blocks(plan: CurationPlan) -> bool:
    """Return whether each committed block holds exactly the clips that ``plan`` assigns to it."""
    parts = list_committed_parts(plan.out)
    planned_blocks = (clips for block, clips in replace(plan, done=frozenset()).blocks() if block in plan.done)
    stored_blocks = map(
        manifest_rows, read_fragments([ledger_path(plan.out, part) for part in parts], ["clip_id", "of_clip"])
    )
    return plan.done == set(parts) and all(
        [clip.clip_id for clip in clips] == rows["clip_id"].to_pylist()
        for clips, rows in zip(planned_blocks, stored_blocks, strict=True)
    )


def _load_reusable_lengths(out: Path, old_record: DatasetRecord | None, *, is_revised: bool) -> NDArray[Any]:
    """Load the dataset's stored clip durations, without the unknown ones that should be read again.

    A broken installation can read no duration, so an unknown one is dropped if its clip has not been processed. This
    happens only while the run's blocks may still change: the dataset is incomplete, and either none of the run's blocks
    is committed or there is a new revision (``is_revised``).
    """
    # This is a structured array with the fields `clip` (the id as uint64) and `seconds` (NaN if unknown).
    lengths = load_stored_lengths(out)
    is_unknown = np.isnan(lengths["seconds"])
    if (old_record and old_record.complete) or not is_unknown.any():
        return lengths
    first_block = len(old_record.manifest.earlier) if old_record else 0
    if not is_revised and any(part >= first_block for part in list_committed_parts(out)):
        return lengths
    processed_ids = [np.empty(0, np.uint64), *(parse_ids(rows["clip_id"]) for rows in iter_current_rows(out, (), []))]
    return np.asarray(lengths[~is_unknown | np.isin(lengths["clip"], np.concatenate(processed_ids))])


def _map_block_sizes(summary: ManifestSummary) -> dict[int, int]:
    """Return the number of clips in each block of the latest manifest, by block number."""
    clips_per_block = summary.block_clips
    uniform_sizes = (
        min(clips_per_block, num_remaining)
        for num_remaining in range(summary.clips - sum(summary.earlier), 0, -clips_per_block)
    )
    return dict(enumerate(summary.sizes or uniform_sizes, len(summary.earlier)))


def _get_new_clip_seconds(pieces: SplitManifest, new_clips: Additions | None) -> NDArray[np.float64]:
    """Return the durations of the clips in this manifest's blocks: the new clips, or all of them without additions."""
    return pieces.seconds if new_clips is None or new_clips.is_new is None else pieces.seconds[new_clips.is_new]


def _size_blocks_by_duration(
    summary: ManifestSummary,
    pieces: SplitManifest,
    new_clips: Additions | None,
    config: CurationConfig,
    requested_block_clips: int,
    out: Path,
) -> ManifestSummary:
    """Return ``summary`` with block sizes that suit the durations of the clips and the size of the dataset.

    Args:
        requested_block_clips: The user's ``run.block_clips``, or 0 if it is chosen automatically.
        out: The dataset folder. The longer blocks of a large dataset are used only if they match its committed blocks.
    """
    seconds = _get_new_clip_seconds(pieces, new_clips)
    total_s = float(pieces.seconds.sum())
    piece_s = compute_piece_s(config)
    has_face_tokens = config.face.encoder != "none"
    if is_large_dataset(total_s, piece_s):
        # A block size that was chosen while the dataset was small does not limit it once it has grown large.
        max_clips = requested_block_clips or max(summary.block_clips, _MAX_BLOCK_CLIPS)
        large_summary = _set_block_sizes(
            summary, tuple(plan_block_sizes(seconds, max_clips, piece_s, total_s, tokens=has_face_tokens))
        )
        if _matches_committed_blocks(large_summary, out):
            return large_summary
    return _set_block_sizes(summary, tuple(plan_block_sizes(seconds, summary.block_clips, piece_s)))


def _set_block_sizes(summary: ManifestSummary, sizes: tuple[int, ...]) -> ManifestSummary:
    """Return ``summary`` with these block sizes, or unchanged if ``block_clips`` already implies them."""
    if all(size == summary.block_clips for size in sizes[:-1]) and sum(sizes[-1:]) <= summary.block_clips:
        return summary
    return summary.model_copy(update={"sizes": sizes, "blocks": len(summary.earlier) + len(sizes)})


def _matches_committed_blocks(summary: ManifestSummary, out: Path) -> bool:
    """Return whether the committed blocks of the latest manifest have the sizes that ``summary`` lists.

    They may not if the record was deleted, and an earlier release had written shorter blocks.
    """
    committed_blocks = [block for block in sorted(committed(out, summary.blocks)) if block >= len(summary.earlier)]
    fragments = read_fragments([ledger_path(out, block) for block in committed_blocks], ["clip_id", "of_clip"])
    row_counts = (len(manifest_rows(fragment)) for fragment in fragments)
    return all(count == summary.block_rows(block) for block, count in zip(committed_blocks, row_counts, strict=True))


def _reset_block_sizes(summary: ManifestSummary) -> ManifestSummary:
    """Return ``summary`` as it would be if its latest manifest were divided into blocks of ``block_clips`` rows."""
    if not summary.sizes:
        return summary
    return ManifestSummary.of(summary.sha256, sum(summary.sizes), summary.block_clips, summary.earlier)


def estimate_samples_per_clip(config: CurationConfig) -> int:
    """Return how many samples to budget memory for per unprocessed clip.

    This is ``window.most``, but capped at a typical number with pieces or with a limit that is not meant to be reached.
    Budgeting for such a limit would leave most workers idle.
    """
    max_windows = config.window.most
    return (
        min(max_windows, _TYPICAL_SAMPLES_PER_CLIP)
        if config.video.piece_s or max_windows >= UNLIMITED_WINDOWS
        else max_windows
    )


def block_clips(clips: int) -> int:
    """Return the default number of clips per block: a 32nd of the manifest's ``clips``, but between 8 and 256."""
    return min(_MAX_BLOCK_CLIPS, max(8, clips // 32))


@dataclass(frozen=True)
class PoolSizes:
    """The number of workers in each pool."""

    face: int
    flow: int
    measure: int = 0


def pool_sizes(run: RunConfig, resources: Mapping[str, float], config: CurationConfig | None = None) -> PoolSizes:
    """Return how many workers of each pool fit into a cluster.

    A flow pool on GPUs is as large as the GPUs allow, and the face pool takes the remaining CPUs. On CPUs alone, the
    two pools share them. If both use GPUs, the flow pool gets half. Pools then shrink to fit the cluster's memory. A
    number of workers that is set in the configuration is used as it is; those workers may wait for nodes to join.

    A measure pool takes its resources first. Without RAFT and SigLIP there are no flow workers, and the face workers do
    their work with the resources that are set aside for them.

    Args:
        resources: Ray's resource totals (CPU, GPU, memory, ...).
        config: Determines which models the workers load, and whether there is a measure pool. By default, RAFT alone is
            assumed.

    Raises:
        UserError: If one worker of each pool does not fit, unless the numbers of workers are set. The message names the
            missing resource.
    """
    if config is None:
        return _size_face_and_flow_pools(run, resources, config)
    num_measure_workers = count_measure_workers(config, resources)
    if not needs_flow_pool(config):
        if run.face.workers:
            return PoolSizes(run.face.workers, 0, num_measure_workers)
        if not resources.get("CPU"):
            raise UserError("the cluster has 0 CPU; add nodes, or set run.face.workers to wait for nodes to join")

    measure_pool_needs = {
        "GPU": num_measure_workers * run.measure.gpus,
        "memory": num_measure_workers * estimate_measure_worker_gib(config) * 2**30,
    }
    remaining_resources = {
        kind: max(0.0, amount - measure_pool_needs.get(kind, 0.0))
        for kind, amount in subtract_shared_memory(config, resources).items()
    }
    sizes = _size_face_and_flow_pools(run, remaining_resources, config)
    return PoolSizes(sizes.face, sizes.flow if needs_flow_pool(config) else 0, num_measure_workers)


def _size_face_and_flow_pools(
    run: RunConfig, resources: Mapping[str, float], config: CurationConfig | None
) -> PoolSizes:
    """Divide a cluster's resources between the face pool and the flow pool, as :func:`pool_sizes` describes."""
    if not (run.face.workers and run.flow.workers):
        _refuse_small_cluster(run, resources)

    # Size the flow pool first, leaving CPUs for the face workers that are set, or for at least one. `workers` is 0
    # unless the user has set it. `fits(amount, need)` is the number of workers with this need that fit into the amount.
    num_cpus = resources.get("CPU", 0.0)
    face_pool_cpus = max(1, run.face.workers) * run.face.cpus
    if run.flow.workers:
        num_flow_workers = run.flow.workers
    elif run.flow.gpus:
        num_flow_workers = min(fits(resources["GPU"], run.flow.gpus), fits(num_cpus - face_pool_cpus, run.flow.cpus))
    elif run.face.workers:
        num_flow_workers = fits(num_cpus - face_pool_cpus, run.flow.cpus)
    else:
        num_flow_workers = fits(num_cpus, run.face.cpus + run.flow.cpus)
    num_gpus = resources.get("GPU", 0.0)
    if run.face.gpus and run.flow.gpus and not run.flow.workers:
        num_flow_workers = min(num_flow_workers, fits(num_gpus / 2, run.flow.gpus))
    num_flow_workers = max(1, min(num_flow_workers, _get_worker_limit(run.flow, resources)))

    # The face pool takes what is left.
    num_face_workers = fits(num_cpus - num_flow_workers * run.flow.cpus, run.face.cpus)
    if run.face.gpus:
        num_face_workers = min(num_face_workers, fits(num_gpus - num_flow_workers * run.flow.gpus, run.face.gpus))
    if run.flow.gpus and run.face.cpus < 1 and "cpus" not in run.face.model_fields_set:
        # The default of half a CPU assumes a core that is shared with a flow worker.
        num_face_workers = min(num_face_workers, int(num_cpus) - num_flow_workers)
    sizes = PoolSizes(
        face=run.face.workers or max(1, min(num_face_workers, _get_worker_limit(run.face, resources))),
        flow=num_flow_workers,
    )
    if "memory" not in resources:
        return sizes
    return _shrink_to_memory(sizes, run, resources["memory"] / 2**30, config or CurationConfig())


def _shrink_to_memory(sizes: PoolSizes, run: RunConfig, memory_gib: float, config: CurationConfig) -> PoolSizes:
    """Shrink the face and flow pools until they fit into ``memory_gib``, keeping at least one worker in each.

    Pools on CPUs shrink in proportion, but a flow pool on GPUs may take half of the memory first. A pool whose size is
    set does not shrink.
    """
    face_gib, flow_gib = estimate_worker_gib(config, bool(run.flow.gpus))
    fitting_fraction = memory_gib / (sizes.face * face_gib + sizes.flow * flow_gib)
    if fitting_fraction >= 1:
        return sizes
    if run.face.workers:
        flow_pool_gib = memory_gib - sizes.face * face_gib
    else:
        flow_pool_gib = max(fitting_fraction * sizes.flow * flow_gib, memory_gib / 2 if run.flow.gpus else 0)
    num_flow_workers = run.flow.workers or max(1, min(sizes.flow, fits(flow_pool_gib, flow_gib)))
    return PoolSizes(
        run.face.workers or max(1, min(sizes.face, fits(memory_gib - num_flow_workers * flow_gib, face_gib))),
        num_flow_workers,
    )


def _get_worker_limit(pool: ClipPoolConfig, resources: Mapping[str, float]) -> int:
    """Return the pool's size if it is set, or else how many workers its custom Ray ``resources`` allow.

    A pool that needs no custom resources is unlimited, which is returned as ``2**31``.
    """
    if pool.workers:
        return pool.workers
    return min((fits(resources[kind], amount) for kind, amount in pool.resources.items() if amount), default=2**31)


def _refuse_small_cluster(run: RunConfig, resources: Mapping[str, float]) -> None:
    """Raise :class:`UserError` if the cluster cannot run one face worker and one flow worker together."""
    needed_resources = Counter(run.face.needs)
    needed_resources.update(run.flow.needs)
    insufficient_resources = {
        kind: amount for kind, amount in needed_resources.items() if resources.get(kind, 0.0) < amount
    }
    if insufficient_resources:
        missing_text = ", ".join(
            f"{amount:g} {kind} (the cluster has {resources.get(kind, 0.0):g})"
            for kind, amount in insufficient_resources.items()
        )
        raise UserError(
            f"a face worker and a flow worker together need {missing_text}; lower cpus, gpus or resources in run.face and "
            "run.flow, add nodes, or set run.face.workers and run.flow.workers to wait for nodes to join"
        )


def advice(config: CurationConfig, resources: Mapping[str, float]) -> list[str]:
    """Return notes on slow or questionable settings, for a run that can start on a cluster with these ``resources``."""
    notes = [
        idle_gpus(config, resources),
        measures_on_cpus(config, resources),
        slow_flow(config, resources),
        large_block(config),
    ]
    return [*filter(None, notes), *inside_noise(config.motion)]


def stand_in_note(config: CurationConfig) -> str | None:
    """Return a note if samples get raw pixels in place of SigLIP's face tokens, and otherwise None."""
    if config.face.encoder != "patches":
        return None
    return (
        "the face tokens are raw pixels (face.encoder=patches), which cannot be used to train SkyReels-A1; to get "
        "SigLIP tokens, curate with --set face.encoder=siglip, or add them afterwards with: faceloom add DATASET "
        "face-tokens"
    )


def large_block(config: CurationConfig) -> str | None:
    """Return a note if the samples of one block may need more memory than ``run.held_mib``, and otherwise None.

    That limit does not protect against this, because one block may always run. There is no note with pieces. Without
    them, an unlimited ``window.most`` always gets one.
    """
    run = config.run
    max_windows = config.window.most
    if config.video.piece_s:  # With pieces, a block has at most about an hour of footage.
        return None
    if max_windows >= UNLIMITED_WINDOWS:
        return (
            "long videos are not split into segments, so memory use and shard size grow with their length; add --set "
            "video.piece_s=60"
        )
    clips_per_block = run.block_clips or _MAX_BLOCK_CLIPS
    block_mib = clips_per_block * max_windows * SAMPLE_MIB
    if block_mib <= run.held_mib:
        return None
    return (
        f"a block of {clips_per_block} videos with up to {max_windows} samples each may take {block_mib} MiB, but "
        f"run.held_mib is {run.held_mib}; lower run.block_clips to "
        f"{max(1, run.held_mib // (max_windows * SAMPLE_MIB))}"
    )


def idle_gpus(config: CurationConfig, resources: Mapping[str, float]) -> str | None:
    """Return a note if the cluster has GPUs but optical flow or SigLIP would run on CPUs, and otherwise None."""
    if not resources.get("GPU", 0.0) or config.run.flow.gpus:
        return None
    if config.flow.model != "none" and config.flow.device != "cpu":
        work = "optical flow"
    elif config.face.encoder == "siglip" and config.face.device != "cpu":
        work = "SigLIP"
    else:
        return None
    return f"the cluster has GPUs, but {work} runs on CPUs because run.flow.gpus is 0; add --set run.flow.gpus=1"


def measures_on_cpus(config: CurationConfig, resources: Mapping[str, float]) -> str | None:
    """Return a note if an added measure could use one of the cluster's GPUs but gets none, and otherwise None."""
    names = [measure.declaration.name for measure in own_measures(config) if measure.uses_gpu]
    if not names or not resources.get("GPU") or config.run.face.gpus or config.run.measure.gpus:
        return None
    return f"the cluster has GPUs, but the measure {names[0]} runs on CPUs; add --set run.measure.gpus=0.25"


def slow_flow(config: CurationConfig, resources: Mapping[str, float]) -> str | None:
    """Return a note if a cluster without GPUs would compute optical flow at full size, and otherwise None."""
    if resources.get("GPU", 0.0) or config.run.flow.gpus or config.flow.scale < 1 or config.flow.model == "none":
        return None
    return (
        "the cluster has no GPU, and on CPUs optical flow at full size takes most of the time; "
        "load the config cpu, or lower flow.scale and flow.iterations"
    )


def inside_noise(config: MotionConfig) -> list[str]:
    """Return a note for each minimum on motion that is so low that a still face passes by noise alone.

    The setting ``min_X`` is the threshold of the statistic ``X``, whose ``noise`` is its measured value on still faces.
    """
    notes = []
    for name, threshold in config.model_dump().items():
        statistic = STATISTICS.get(name.removeprefix("min_")) if name.startswith("min_") else None
        if (
            statistic is not None
            and statistic.noise is not None
            and threshold is not None
            and threshold < statistic.noise
        ):
            notes.append(
                f"motion.{name} is {threshold:g}, but noise alone gives a still face a {statistic.name} of "
                f"{statistic.noise:g}, so still faces will pass; set it to {NOISE_MARGIN:g} times the noise, "
                f"{NOISE_MARGIN * statistic.noise:.3g}"
            )
    return notes


def check_people(config: CurationConfig, *, needs_model: bool = True) -> None:
    """Raise :class:`UserError` if ``people.find``, which groups the faces by identity, is on but cannot work.

    With ``needs_model``, it needs the file of a user-supplied recognition model.
    """
    if not config.people.find:
        return
    if needs_model and (network := NETWORKS.get(config.people.model)):
        user_path(network.file, PEOPLE_KEY)


def refuse_name_clashes(config: CurationConfig) -> None:
    """Raise :class:`UserError` if the added measures repeat the name of a rule or column, or have too many rules."""
    rule_names = [rule.name for rule in rules_under(config)]
    column_names = [
        *LEDGER_SCHEMA.names,
        MADE_BY_COLUMN,
        *relations.COLUMNS,
        *captions.COLUMNS,
        *(statistic.name for statistic in own_statistics(config)),
        *(name for declaration in declarations(config) for name in declaration.text_column_meanings),
    ]
    for kind, names in (("rule", rule_names), ("column", column_names)):
        if duplicate_names := [name for name, count in Counter(names).items() if count > 1]:
            raise UserError(
                f"an added measure would create a second {kind} named {duplicate_names[0]}; rename the measure or its "
                f"{kind}"
            )
    if (num_added_rules := len(rule_names) - len(RULES)) > _MAX_ADDED_RULES:
        raise UserError(f"the added measures have {num_added_rules} limits; at most {_MAX_ADDED_RULES} are supported")


def _list_licences(manifest: Manifest, num_clips: int, taken_down: KeptOut) -> tuple[str, ...]:
    """Return the distinct licences of the manifest's first ``num_clips`` clips, sorted, except those taken down."""
    licences: set[str] = set()
    with pq.ParquetFile(manifest.file) as file:
        for batch in file.iter_batches(columns=["licence"]):
            licences.update(batch["licence"].slice(0, num_clips).unique().to_pylist())
            num_clips -= min(num_clips, len(batch))
    return tuple(sorted(licence for licence in licences if not taken_down.has({"licence": licence})))


def refuse_absent_footage(manifest: Manifest) -> None:
    """Raise :class:`UserError` if none of the files of the manifest's first few clips exists."""
    first_clips: list[Clip] = list(
        islice((clip for block in manifest.blocks(_NUM_CHECKED_CLIPS) for clip in block), _NUM_CHECKED_CLIPS)
    )
    if not any(_source_exists(clip.path) for clip in first_clips):
        raise UserError(
            f"none of the first {len(first_clips)} files in {manifest.path} exist on this machine, for example "
            f"{first_clips[0].path}; mount the footage, or create the manifest again with: faceloom ingest"
        )


def _source_exists(path: str) -> bool:
    """Return whether a source exists. For a composite source, such as a sequence of frames, its folder is checked."""
    source_path = location(path).parent if is_composite(path) else location(path)
    # Path.exists raises for a folder without permission, but os.path.exists does not. A remote storage that refuses
    # access should raise here, before any worker starts.
    return source_path.exists() if is_remote(source_path) else os.path.exists(source_path)  # noqa: PTH110


def _check_writable(out: Path) -> None:
    """Create the output folder if necessary, and raise :class:`UserError` if it cannot be written to."""
    if out.exists() and not out.is_dir():
        raise UserError(f"--out {out} is a file; choose a folder")
    try:
        make_folder(out)
        if is_remote(out):
            probe_file = out / ".faceloom-write-probe"
            write_atomic(probe_file, b"")
            with suppress(PermissionError):  # The credentials may allow writing but not deleting.
                probe_file.unlink(missing_ok=True)  # Another command may be running the same check.
        else:
            # Use a file without a name, because others may be reading or copying the dataset, and so that a killed
            # process leaves nothing behind.
            tempfile.TemporaryFile(dir=out).close()
    except OSError as error:
        raise UserError(
            f"cannot write to --out {out}: {error.strerror}; choose another folder or fix its permissions"
        ) from None


def _load_latest_record(out: Path) -> tuple[bool, DatasetRecord | None]:
    """Return whether ``out`` is a complete dataset, and the record of the last run that worked on it, if any.

    That run may be an unfinished one that adds clips to the complete dataset.
    """
    if not (out / RECORD_NAME).exists():
        return False, None
    record = DatasetRecord.load(out)
    return record.complete, record.in_work(out)


def _continue_record(
    old_record: DatasetRecord, new_record: DatasetRecord, new_clips: Additions | None
) -> DatasetRecord:
    """Return the record for a run that resumes an existing dataset or adds clips to it.

    Args:
        old_record: The dataset's latest record. It is returned itself if it already covers ``new_clips``.
        new_record: The record that the run would have if it started afresh.
        new_clips: The clips that the run adds, or None if it uses its whole manifest.
    """
    # Carry over the ledger rows that no longer count because their clips left the manifest (`unlisted`), and the
    # replaced rows that count again (`restored`).
    new_record = new_record.model_copy(update={"unlisted": old_record.unlisted, "restored": old_record.restored})
    if new_clips is None:
        return new_record.model_copy(update={"complete": old_record.complete})
    manifest = new_clips.summary(new_record.manifest.block_clips)
    if manifest == _reset_block_sizes(old_record.manifest) or (old_record.complete and not new_clips.clips):
        return old_record

    # A dataset's checksum changes when it grows. `continues` lists its earlier checksums, so that what was derived from
    # it stays valid. `grown_from` maps them to the number of blocks at that time, which a training run that began then
    # keeps reading.
    earlier_checksums = (*old_record.continues, old_record.checksum) if old_record.complete else old_record.continues
    licences = tuple(sorted({*old_record.licences, *new_record.licences}))
    grown_from = (
        {**old_record.grown_from, old_record.checksum: old_record.manifest.blocks}
        if old_record.complete
        else old_record.grown_from
    )
    return new_record.model_copy(
        update={"manifest": manifest, "continues": earlier_checksums, "grown_from": grown_from, "licences": licences}
    )


class OtherRunError(UserError):
    """An error that says that the output folder was begun with other settings, weights or measures."""


def _refuse_other_run(old_record: DatasetRecord, new_record: DatasetRecord, out: Path) -> None:
    """Raise :class:`OtherRunError` if the dataset ``out`` was begun with other weights, measures, settings or code.

    A manifest may differ, because that adds clips. But if it is the dataset's only manifest and nothing was taken down,
    it must not be limited to fewer clips. The settings in the section ``listing`` may differ too.
    """
    if weight_changes := differences(
        dict(read_weight_versions(old_record.config)), dict(read_weight_versions(new_record.config)), "weights"
    ):
        raise OtherRunError(
            f"{out} was started with different weights ({', '.join(weight_changes)}); remove these settings, or "
            "choose another --out"
        )

    old_declarations, new_declarations = (record.config.get(DECLARATIONS, {}) for record in (old_record, new_record))
    for name in sorted(old_declarations.keys() | new_declarations.keys()):
        if name not in old_declarations or name not in new_declarations:
            preposition = "without" if name in new_declarations else "with"
            raise OtherRunError(
                f"{out} was started {preposition} the measure {name}; run {preposition} it, or choose another --out"
            )
        if changed_keys := [
            key
            for key in new_declarations[name] | old_declarations[name]
            if old_declarations[name].get(key) != new_declarations[name].get(key)
        ]:
            raise OtherRunError(
                f"the measure {name} has changed since {out} was started (its {' and '.join(changed_keys)}); undo the "
                "change, or choose another --out"
            )

    changes = list_setting_changes(old_record.config, new_record.config)
    old_summary = _reset_block_sizes(old_record.manifest)
    new_summary = new_record.manifest
    if (
        new_summary.sha256 == old_summary.sha256
        and new_summary.clips <= old_summary.clips
        and not old_summary.earlier
        and not kept_out(out)
    ):
        changes += differences(old_summary.model_dump(), new_summary.model_dump(), "manifest")

    # The fingerprints also cover the settings, so report them only if nothing else explains the difference.
    if not changes:
        changes = differences(old_record.fingerprints, new_record.fingerprints, "fingerprint (code revision, weights)")
    if changes:
        raise OtherRunError(
            f"{out} belongs to another run; choose another --out, or undo these changes:\n"
            + "\n".join(f"  {change}" for change in changes)
        )
