"""Plan a curation run, and detect every problem that can be known before any work is done.

:func:`prepare` checks the inputs and compares them with what the output folder already holds, so that a run starts,
resumes or extends a dataset. :func:`pool_sizes` fits the worker pools to a cluster. The steps of both are in
:mod:`faceloom.curation.planning`.
"""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import pyarrow.parquet as pq

from faceloom.curation.additions import additions
from faceloom.curation.config import CurationConfig, RunConfig, with_measures
from faceloom.curation.execution.self_test import check_video
from faceloom.curation.ledger import find_committed_blocks
from faceloom.curation.manifest.clips import Manifest, open_manifest
from faceloom.curation.plan import CurationPlan
from faceloom.curation.planning.blocks import choose_block_size, reset_block_sizes, size_blocks_by_duration
from faceloom.curation.planning.checks import (
    check_models,
    prepare_output_folder,
    refuse_absent_footage,
    refuse_name_clashes,
)
from faceloom.curation.planning.fingerprints import compute_fingerprints
from faceloom.curation.planning.lengths import LengthReadOptions
from faceloom.curation.planning.migrations import (
    continue_first_run,
    describe_run,
    recover_first_defaults,
    recover_first_record,
    update_to_present_algorithms,
)
from faceloom.curation.planning.model_files import weights
from faceloom.curation.planning.pools import PoolSizes, size_face_and_flow_pools
from faceloom.curation.planning.resuming import (
    can_reuse_additions,
    continue_record,
    has_planned_blocks,
    list_unchecked_blocks,
    load_record_to_continue,
    load_reusable_lengths,
    refuse_lost_blocks,
    refuse_other_run,
)
from faceloom.curation.planning.revisions import apply_revisions, has_revised_videos, recover_revisions
from faceloom.curation.planning.segments import split_long_videos
from faceloom.curation.planning.worker_memory import (
    count_measure_workers,
    estimate_measure_worker_gib,
    needs_flow_pool,
    subtract_shared_memory,
)
from faceloom.curation.stored_settings import as_begun
from faceloom.errors import UserError
from faceloom.runtime.pools.workers import refuse_unreserved_gpu
from faceloom.shards.dataset import NEXT_RECORD_NAME, RECORD_NAME, DatasetRecord, ManifestSummary, Revision
from faceloom.shards.format.block_runs import BlockRuns
from faceloom.shards.side_tables.receipts import TakedownKeys, read_takedown_keys
from faceloom.storage.location import AnyPath, location
from faceloom.weights.models import to_fetch


def prepare(config: CurationConfig, manifest_path: AnyPath, out: AnyPath, limit: int | None = None) -> CurationPlan:
    """Check the manifest, the models and the output folder, and plan a run that continues what the folder holds.

    This downloads no models.

    Args:
        out: The dataset folder. It is created if necessary.
        limit: The number of entries at the start of the manifest to use, or None for all.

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
    inherited: TakedownKeys | None = None,
    revision: Revision | None = None,
    continues: bool = False,
    is_shown: bool = False,
) -> CurationPlan:
    """Check the inputs and plan a run, with the internal options that :func:`prepare` does not expose.

    Args:
        earlier: An earlier plan of the same manifest. What it has read is not read again.
        reading: How to read the durations of entries that are not stored yet.
        inherited: What was taken down from another dataset, and must stay out of this one too.
        revision: A new revision, whose entries are processed again.
        continues: Accept a manifest that lists none of the dataset's entries, and do not check that its footage exists.
        is_shown: The plan is only shown, so list missing user-supplied models instead of raising an error. If some are
            missing, the plan has the fingerprints of the existing dataset, or none.

    Raises:
        UserError: If the run cannot start, see :func:`prepare`.
    """
    check_video()
    earlier_segments = earlier.segments if earlier else None
    original_manifest = earlier.original_manifest if earlier else open_manifest(manifest_path)
    if not continues:
        refuse_absent_footage(original_manifest)
    for section, device in (("flow", config.flow.device), ("face", config.face.device)):
        refuse_unreserved_gpu(device, config.run.flow.gpus, device_key=f"{section}.device", gpus_key="run.flow.gpus")

    # Adjust the configuration to the existing dataset, and check the measures and models.
    is_complete, old_record = load_record_to_continue(out)
    if old_record is not None:
        config = as_begun(config, old_record.config)
    config = with_measures(config)
    refuse_name_clashes(config)
    missing_model_messages = check_models(config, out, old_record, is_shown=is_shown)
    models_to_fetch = to_fetch(weights(config))

    # Combine what takedowns keep out of this dataset with what it inherits. A `TakedownKeys` is false if it is empty.
    taken_down = TakedownKeys.join(filter(None, [read_takedown_keys(out), inherited]))
    prepare_output_folder(out)

    # Derive the manifest that is actually processed: revised entries get new ids, and long videos are split.
    all_revisions = (*(old_record.revisions if old_record else recover_revisions(out)), *filter(None, [revision]))
    if config.video.piece_s:
        lengths = load_reusable_lengths(out, old_record, is_revised=revision is not None)
        segments = split_long_videos(
            original_manifest,
            limit,
            config,
            lengths,
            taken_down,
            reading or LengthReadOptions(),
            earlier_segments,
            all_revisions,
        )
        manifest = segments.manifest

        # The user's limit counts listed entries, but the plan's limit counts their segments.
        clip_limit = limit and len(segments.seconds)
    else:
        segments = None
        manifest = apply_revisions(original_manifest, all_revisions)
        clip_limit = limit

    # Build this run's record, and check that the dataset was begun with the same settings.
    num_clips = manifest.count(clip_limit)
    requested_block_clips = config.run.block_clips
    clips_per_block = requested_block_clips or (
        choose_block_size(num_clips) if old_record is None else old_record.manifest.block_clips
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
        refuse_other_run(update_to_present_algorithms(old_record, config, fingerprints), record, out)

    # If the dataset has blocks of former algorithms, its record keeps the settings and fingerprints of the run that
    # began it. If that record is lost, try to reconstruct it from the run fingerprints in the ledger fragments.
    block_runs = BlockRuns(out)
    first_record = old_record or recover_first_record(block_runs, config, run, record)
    if first_record is None and (first_config := recover_first_defaults(block_runs, config, run)) != config:
        # The record is lost, and the blocks do not match today's defaults. Plan again with the recovered ones.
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

    # Find the entries that are new to the dataset, and divide them into blocks.
    if earlier and can_reuse_additions(earlier, segments, old_record):
        new_clips = earlier.additions
    else:
        old_summary = None if old_record is None else old_record.manifest

        # Revised entries have new ids, so their manifest may share no id with the ledger and yet belong to this dataset.
        may_continue = continues or (bool(all_revisions) and has_revised_videos(manifest))
        new_clips = additions(manifest, clip_limit, out, old_summary, taken_down, continues=may_continue)
    if old_record is not None:
        record = continue_record(old_record, record, new_clips)
    elif new_clips is not None:
        record = record.model_copy(update={"manifest": new_clips.summary(clips_per_block)})

    # With segments, the entries' durations are known, so size the blocks by them. If `record` is `old_record` itself,
    # the run adds nothing to it, and its blocks stay.
    if segments is not None and record is not old_record:
        if old_record is not None and reset_block_sizes(old_record.manifest) == record.manifest:
            summary = old_record.manifest  # A resumed run keeps its blocks.
        else:
            summary = size_blocks_by_duration(record.manifest, segments, new_clips, config, requested_block_clips, out)
        record = record.model_copy(update={"manifest": summary})

    # Check that no block is lost, and that the committed ones were written with this configuration.
    committed_blocks = frozenset(find_committed_blocks(out, record.manifest.blocks))
    if (
        is_complete
        and old_record is not None
        and (new_clips is not None or old_record.manifest.sha256 != manifest.sha256)
    ):
        refuse_lost_blocks(out, old_record, committed_blocks)
    block_runs.refuse_foreign(
        list_unchecked_blocks(out, committed_blocks, record, earlier, old_record if is_complete else None), record
    )
    pending_blocks = set(range(record.manifest.blocks)) - committed_blocks
    later_run = run if continued_record and pending_blocks else None
    if later_run is not None:
        record = record.with_run(later_run, pending_blocks)

    # Until all entries that are added to a complete dataset are processed, readers must see it as it was. So the new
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
        segments,
        old_record,
        original_manifest,
    )
    # The blocks do not match this manifest if the dataset grew and then lost its record. Plan again, as an addition.
    if old_record is None and new_clips is None and committed_blocks and not has_planned_blocks(plan):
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
    return replace(plan, missing_models=missing_model_messages, later_run=later_run)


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
        return size_face_and_flow_pools(run, resources, config)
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
    sizes = size_face_and_flow_pools(run, remaining_resources, config)
    return PoolSizes(sizes.face, sizes.flow if needs_flow_pool(config) else 0, num_measure_workers)


def _list_licences(manifest: Manifest, num_clips: int, taken_down: TakedownKeys) -> tuple[str, ...]:
    """Return the distinct licences of the manifest's first ``num_clips`` entries, sorted, except those taken down."""
    licences: set[str] = set()
    with pq.ParquetFile(manifest.file) as file:
        for batch in file.iter_batches(columns=["licence"]):
            licences.update(batch["licence"].slice(0, num_clips).unique().to_pylist())
            num_clips -= min(num_clips, len(batch))
    return tuple(sorted(licence for licence in licences if not taken_down.has({"licence": licence})))
