"""Carry out a curation plan, writing one shard and one ledger fragment per block.

Each video goes to a face worker, which filters it and encodes a draft for each window that passes. Flow workers finish
the drafts one by one, unless that needs no model. When all videos of a block are processed, the block is written.
Finally the dataset is *sealed*: marked as complete.

:mod:`faceloom.runtime.engine` takes care of calls, lost workers and memory. Its *procedure* is the :class:`Runner`, and
it calls the runner's methods ``name``, ``identity``, ``verdict``, ``given_up``, ``write``, ``decided`` and
``committed``. On a cluster, each node may run its own engine with a *deputy*, a copy of the :class:`Runner`.

Only a run that splits long videos into segments (``video.piece_s``) knows their durations beforehand.
"""

import dataclasses
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

from faceloom.curation.blame import BAD_FILE_ERROR_NAMES, is_defect
from faceloom.curation.config import CurationConfig
from faceloom.curation.execution.block_writer import BlockCaptioning, WrittenBlock, write_block, write_block_files
from faceloom.curation.execution.measure_pool import create_measure_pool_spec
from faceloom.curation.execution.seal import seal_dataset
from faceloom.curation.execution.workers import FaceWorker, FlowWork, FlowWorker
from faceloom.curation.extraction.shared_tokens import iter_samples_with_tokens
from faceloom.curation.ledger import Decision, find_committed_blocks
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.fetch import list_files, remote_source
from faceloom.curation.pipeline.reuse import ReusableAnalysis
from faceloom.curation.pipeline.reuse_tally import ReuseTally
from faceloom.curation.plan import CurationPlan
from faceloom.curation.planning.display import name_flow_pool
from faceloom.curation.planning.lengths import store_lengths
from faceloom.curation.planning.pools import PoolSizes
from faceloom.curation.planning.worker_memory import (
    SAMPLE_MIB,
    count_measure_workers,
    estimate_samples_per_video,
    needs_flow_pool,
    size_face_pool,
)
from faceloom.curation.preflight import pool_sizes
from faceloom.curation.rules.outcome import Failed, Kept, Rejected
from faceloom.curation.rules.statistics import own_statistics, own_texts
from faceloom.curation.video_counter import VideoCounter
from faceloom.errors import UserError
from faceloom.host.messages.defects import identify_installation
from faceloom.runtime import executor
from faceloom.runtime.engine import Engine
from faceloom.runtime.executor import Ref
from faceloom.runtime.failures import Failure, Loss
from faceloom.runtime.jobs.supervision import Watch
from faceloom.runtime.nodes.placement import apply_placement
from faceloom.runtime.pause import run_task_with_retries
from faceloom.runtime.pools.service import ServicePool
from faceloom.runtime.pools.spec import PoolSpec, Verdict
from faceloom.runtime.pools.starting import start_worker
from faceloom.runtime.progress import Progress
from faceloom.runtime.scheduler.node_engine import copy_procedure_for_node
from faceloom.runtime.scheduler.scheduler import BlockScheduler
from faceloom.runtime.workload import is_written_by_driver
from faceloom.shards.catalogue.tables import remove_volumes
from faceloom.shards.dataset import (
    EARLY_CLIPS_FOLDER,
    LEDGER_FOLDER,
    RECORD_NAME,
    SHARD_FOLDER,
    TELEMETRY_FOLDER,
    DatasetRecord,
)
from faceloom.shards.decisions.places import list_committed_blocks
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.photos import PHOTO_OUTCOME_LABEL, PHOTO_RULE
from faceloom.shards.side_tables.analysis import list_analysis_folders, remove_uncommitted
from faceloom.shards.side_tables.receipts import read_takedown_keys
from faceloom.shards.side_tables.signatures import SIGNATURE_FOLDER
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import remove_folder, remove_temporaries

if TYPE_CHECKING:
    from faceloom.curation.execution.early_extraction import EarlyExtractionHook

_MAX_WINDOWS_WITHOUT_STREAM = 16
"""The largest ``window.most`` for which a face worker returns one Ray object per possible sample, and not a stream."""


class Runner:
    """The procedure that the engine follows to carry out a :class:`CurationPlan`, on Ray or on the local executor.

    Args:
        sizes: The number of workers in each pool.
        report: Receives the progress during the run.
        earlier: An earlier build whose analysis and encoded samples are reused.
        captioning: How to caption the samples while their block is written.
        precutter: Extracts the clips of an export while their frames are still in memory.
    """

    _writes_here = False
    """Whether the driver itself writes the only block of a run on Ray."""

    def __init__(
        self,
        plan: CurationPlan,
        sizes: PoolSizes,
        report: Callable[[Progress], None],
        earlier: ReusableAnalysis | None = None,
        captioning: BlockCaptioning | None = None,
        precutter: "EarlyExtractionHook | None" = None,
    ) -> None:
        self.plan = plan
        self.reused = ReuseTally()
        self._early_extractor = precutter
        self.earlier = earlier and earlier.for_build((plan.later_run or plan.record).fingerprints)
        self._sizes = sizes
        self.watch = Watch("curate", lease_for_writing(plan.out, "curate"), plan.out, report)
        """Holds the lease and displays the progress. Its ``check`` raises if another driver has taken over."""
        self.progress = Progress(clips=plan.record.manifest.clips, decided=_count_committed_clips(plan))
        self.progress.pool_names = {"flow": name_flow_pool(plan.config.flow)}
        self.undecided_s: dict[str, float] = {}
        """The duration of each video that was handed to the engine and is not yet counted as processed, by ``clip_id``."""
        self.open_ids: dict[int, list[str]] = {}
        """The ids of the videos of each block that was handed to the engine and is not yet committed. Only runs with
        segments use it.
        """
        self.video_counter: VideoCounter | None = None
        """Counts the finished videos, if the run has segments."""
        self.measure_pool: ServicePool | None = None
        """The pool of workers that run measures on GPUs, if there is one."""
        self._captioning = captioning
        self.written = dict[int, WrittenBlock]()
        """The checksums of the blocks that this run has committed, by block number."""
        self._attempted: set[int] = set()
        """The blocks that may already have files from an earlier attempt of this run."""

    def run(self) -> Progress:
        """Process every block that is not committed yet, mark the dataset as complete, and return the final progress.

        After an error, committed blocks stay, and the same command resumes from there.

        Raises:
            UserError: If another driver is working on this output, workers cannot start, or the output cannot be written.
        """
        with self.watch:
            self.run_supervised()
        return self.progress

    def run_supervised(self) -> None:
        """Clean up after earlier runs, process the remaining blocks and seal the dataset. The caller holds the lease."""
        plan = self.plan

        # The plan excludes only what had been taken down when it was made.
        if read_takedown_keys(plan.out).keys - (plan.additions.taken_down.keys if plan.additions else frozenset()):
            raise UserError(
                f"footage was taken down from {plan.out} after this run was planned; run the same command again"
            )
        # Between this driver's preflight and its lease, another driver may have committed more blocks.
        plan = self.plan = dataclasses.replace(
            plan, done=frozenset(find_committed_blocks(plan.out, plan.record.manifest.blocks))
        )
        self.progress.decided = _count_committed_clips(plan)

        # Delete what interrupted runs have left: temporary files, and the analysis of blocks that were never committed.
        remove_temporaries(plan.out)
        self._remove_unfinished_writes()
        remove_uncommitted(plan.out, set(list_committed_blocks(plan.out)))
        if plan.later_run and not (plan.earlier_record and plan.earlier_record.runs):
            remove_folder(plan.out / EARLY_CLIPS_FOLDER)  # Former algorithms extracted these clips for the export.
        # An abandoned run had more blocks than this one, so not all of its unfinished files would be overwritten.
        if plan.earlier_record and plan.earlier_record.manifest.blocks > plan.record.manifest.blocks:
            from faceloom.shards.repair.cleanup import remove_unfinished_blocks

            remove_unfinished_blocks(plan.out)
        # If this run adds to a complete dataset, its record goes into a separate file. The old record stays in force,
        # and may list blocks that are written again. Delete what the catalogue (the cache of the ledger and other
        # tables) holds of those blocks.
        if plan.record_name != RECORD_NAME:
            remove_volumes(plan.out, set(range(DatasetRecord.load(plan.out).manifest.blocks)) - plan.done)

        # Save the record without the checksums of shards and fragments, which sealing fills in.
        record = plan.record.model_copy(update={"complete": False, "shards": (), "ledger": ()})
        record.save(plan.out, plan.record_name)

        # Store the videos' durations, so that later runs need not read them again.
        if plan.segments is not None:
            store_lengths(plan.out, plan.segments.lengths)

        # Blocks of earlier manifests that were never written become empty blocks.
        for block in plan.never_written:
            run_task_with_retries(partial(self.write, block, [], []))
        self.process_blocks()
        seal_dataset(plan, self.written)

    def process_blocks(self) -> None:
        """Run the engine on the remaining blocks, together with the measure pool if there is one."""
        if num_blocks_left := self.plan.blocks_left:
            self._writes_here = is_written_by_driver(num_blocks_left, self.plan.out)
            self.measure_pool = self._measure_service()
            with self.measure_pool or nullcontext():
                self.engine().run()
        self.watch.check()
        self._remove_unfinished_writes()  # A writer may have died with its node.

    def _remove_unfinished_writes(self) -> None:
        """Delete the temporary files that interrupted writers have left in the folders of a local dataset."""
        if not is_remote(out := self.plan.out):
            folders = (SHARD_FOLDER, LEDGER_FOLDER, TELEMETRY_FOLDER, SIGNATURE_FOLDER)
            for folder in (*(out / name for name in folders), *list_analysis_folders(out)):
                remove_temporaries(folder)

    def _measure_service(self) -> ServicePool | None:
        """Create the pool that runs measures on GPUs, or return None if the run has none."""
        config = self.plan.config
        count_workers = partial(count_measure_workers, config)
        num_workers = self._sizes.measure or count_workers(executor.count_resources())
        return (
            ServicePool(create_measure_pool_spec(config, num_workers), count_workers, config.run.wait_s)
            if num_workers
            else None
        )

    def _report(self, progress: Progress) -> None:
        """Report the progress, including that of the measure pool."""
        if self.measure_pool is not None:
            self.measure_pool.add_to_progress(progress)
        self.watch.report(progress)

    def engine(self) -> Engine[Clip, Decision]:
        """Create the engine with its pools, without starting it."""
        config = self.plan.config
        run = self.plan.config.run
        config_ref = executor.put(config)
        earlier_ref = executor.put(self.earlier)
        mailbox = None if self.measure_pool is None else self.measure_pool.mailbox
        encoder_fingerprint = self.plan.record.fingerprints.get("face_tokens")
        is_reusing = self.earlier is not None
        num_pools = 1 + needs_flow_pool(config)

        early_extractor_ref = self._early_extractor and executor.put(self._early_extractor)

        # Without a flow pool, a face worker gets a function that creates its own `FlowWork`.
        finisher_ref = (
            executor.put(partial(FlowWork, config, encoder_fingerprint, is_reusing)) if num_pools == 1 else None
        )

        def face_worker() -> Any:
            return start_worker(
                FaceWorker,
                run.face.needs,
                size_face_pool(config).memory_mib,
                config_ref,
                earlier_ref,
                mailbox,
                early_extractor_ref,
                finisher_ref,
            )

        def flow_worker() -> Any:
            return start_worker(
                FlowWorker, run.flow.needs, run.flow.memory_mib, config_ref, encoder_fingerprint, is_reusing
            )

        def decide(worker: Any, clip: Clip, _decision: Decision | None, _draft: Ref | None) -> Any:
            if is_streaming:
                return worker.decide_as_stream.options(num_returns="streaming").remote(clip)
            # The objects are the list of decisions, one draft per possible window, and the analysis if it is stored.
            return worker.decide_as_objects.options(num_returns=1 + max_windows + run.store_analysis).remote(clip)

        def sizes(resources: Mapping[str, float]) -> tuple[int, ...]:
            worker_counts = pool_sizes(run, resources, config)
            return (worker_counts.face, worker_counts.flow)[:num_pools]

        max_windows = config.window.most
        is_streaming = max_windows > _MAX_WINDOWS_WITHOUT_STREAM

        # The fifth argument is the number of samples to budget memory for per video. `allow` opens the video first, and
        # extends the deadline to suit it. `source` and `files` tell the engine which files a video needs, so that it
        # can choose a node.
        face_pool: PoolSpec[Clip, Decision] = PoolSpec(
            "face",
            self._sizes.face,
            face_worker,
            decide,
            estimate_samples_per_video(config),
            deadline_s=run.face.deadline_s,
            allow=lambda worker, clip: worker.allowance_s.remote(clip),
            recycle_after=run.face.recycle_clips,
            needs=run.face.needs,
            close=lambda worker: worker.close.remote(),
            source=remote_source,
            files=list_files,
            attach=_attach_analysis if run.store_analysis else None,
        )
        flow_pool: PoolSpec[Clip, Decision] = PoolSpec(
            "flow",
            self._sizes.flow,
            flow_worker,
            _submit_draft,
            deadline_s=run.flow.deadline_s,
            recycle_after=run.flow.recycle_clips,
            needs=run.flow.needs,
        )
        # BlockScheduler may leave whole blocks to engines on other nodes. A subclass gets the plain engine, because it
        # may rely on seeing every decision in the driver.
        create_engine: Callable[..., Engine[Clip, Decision]]
        create_engine = (
            partial(BlockScheduler, make_node_procedure=self._make_deputy) if type(self) is Runner else Engine
        )
        return create_engine(
            self,
            (face_pool, flow_pool)[:num_pools],
            self.blocks(),
            item_mib=SAMPLE_MIB,
            held_mib=run.held_mib,
            where=str(self.plan.out),
            progress=self.progress,
            report=self._report,
            sizes=sizes,
            wait_s=run.wait_s,
        )

    def _make_deputy(self) -> "Runner":
        """Return a copy of this runner for the engine on another node, without the state that only the driver needs."""
        deputy = copy_procedure_for_node(self)
        # Evaluate the cached properties in the driver, since the copy will have no plan.
        deputy.output = self.output
        deputy.installation = self.installation
        deputy.undecided_s = {}
        deputy.video_counter = None
        del deputy.plan, deputy.earlier, deputy.measure_pool, deputy.written, deputy.open_ids
        return deputy

    def reopen(self, block: int) -> None:
        """Note that another node may already have written files of ``block``."""
        self._attempted.add(block)

    @cached_property
    def output(self) -> tuple[str, CurationConfig, str, str | None, str | None]:
        """What a writer needs of the plan: the folder, the settings, the fingerprints of the run and the face encoder,
        and the version to store in the ledger, if any.
        """
        plan = self.plan
        run = plan.later_run or plan.record
        made_by = plan.later_run.version if plan.later_run else None
        return (
            str(plan.out.absolute()),
            plan.config,
            run.config_fingerprint,
            run.fingerprints.get("face_tokens"),
            made_by,
        )

    @cached_property
    def installation(self) -> str:
        """The id of the driver's software installation. The next driver compares it with its own, to retry after a bug
        fix.
        """
        return identify_installation()

    def _tag_with_installation(self, decision: Decision) -> Decision:
        """Return the decision with the installation's id if it failed with an error that suggests a bug, or else
        unchanged.
        """
        if isinstance(decision.outcome, Failed) and is_defect(decision.outcome.error):
            return dataclasses.replace(decision, installation=self.installation)
        return decision

    def blocks(self) -> Iterator[tuple[int, list[Clip]]]:
        """Yield the number and the videos of each remaining block, and add their durations to the progress if known."""
        seconds_by_block = self.plan.clip_seconds_by_block()
        self.progress.footage_s = sum(float(clip_seconds.sum()) for clip_seconds in seconds_by_block.values())
        self.progress.decided_s = sum(
            float(seconds_by_block[block].sum()) for block in self.plan.done & seconds_by_block.keys()
        )
        if sources_by_block := self.plan.hash_sources_by_block():
            self.video_counter = VideoCounter(sources_by_block, self.plan.done)
            self.progress.videos = self.video_counter.num_videos
            self.progress.videos_decided = self.video_counter.num_finished
        for block, clips in self.plan.blocks():
            if self.video_counter:
                self.video_counter.open_block(block, [clip.clip_id for clip in clips])
            if seconds_by_block:
                self.open_ids[block] = [clip.clip_id for clip in clips]
                self.undecided_s.update(zip(self.open_ids[block], seconds_by_block[block].tolist(), strict=True))
            yield block, clips

    def name(self, clip: Clip) -> str:
        """Return the video's name for messages, which is its source key."""
        return clip.source_key

    def identity(self, clip: Clip) -> str:
        """Return the video's id, by which logs name it."""
        return clip.clip_id

    def verdict(self, decision: Decision) -> Verdict:
        """Tell the engine how to count a decision. Only a kept video moves on to the next pool.

        The verdict also says whether the worker must be replaced, because it uses too much memory.
        """
        failure = _get_failure(decision)
        if failure is not None:
            return Verdict.failed(failure, needs_recycling=decision.needs_recycling)
        if isinstance(decision.outcome, Rejected):
            # A good photo gives no sample, so the rule `PHOTO_RULE` rejects it. Do not count it as a rejection.
            rule = decision.outcome.rule
            return Verdict(
                PHOTO_OUTCOME_LABEL if rule == PHOTO_RULE else f"rejected: {rule}",
                passed=False,
                needs_recycling=decision.needs_recycling,
            )
        return Verdict("kept", passed=True, needs_recycling=decision.needs_recycling)

    def given_up(self, clip: Clip, decision: Decision | None, loss: Loss) -> Decision:
        """Return a failed decision for a video on which workers were repeatedly lost, keeping what the previous pool
        measured.
        """
        base_decision = decision or Decision(clip, Kept())
        message = f"{clip.path}: {loss.message('video', _get_remedies(loss.pool))}"
        return dataclasses.replace(base_decision, outcome=Failed(loss.pool, loss.error, message))

    def write(self, block: int, decisions: list[Decision], samples: list[Ref]) -> Ref:
        """Start the task that writes and commits a block, and return a reference to its :class:`WrittenBlock`.

        Further windows whose id already occurs in the block are dropped. The only block of a local run may be written
        in this process instead, and the call then waits for that.

        Raises:
            UserError: If another driver has taken over the lease. Nothing is written then.
        """
        self.watch.check()
        root, config, run_fingerprint, encoder_fingerprint, made_by = self.output
        decisions, samples = _drop_duplicate_windows([*map(self._tag_with_installation, decisions)], samples)

        # With `face.per=shot`, all samples of one person in one shot get the face tokens of the first. The writer
        # copies them.
        add_tokens = (
            partial(iter_samples_with_tokens, config=config, planned=encoder_fingerprint)
            if config.face.per == "shot"
            else None
        )
        is_first_attempt = block not in self._attempted
        self._attempted.add(block)
        captioning = self._captioning
        describe = captioning.describe if captioning and block not in captioning.captioned_blocks else None
        statistics = own_statistics(config)
        texts = own_texts(config)

        def call_writer(writer: Callable[..., Any], is_first_attempt: bool) -> Any:
            return writer(
                root,
                block,
                decisions,
                samples,
                run_fingerprint,
                config.storage,
                statistics,
                texts,
                add_tokens,
                made_by,
                is_first_attempt,
                describe,
            )

        # If the sample whose face tokens others share has failed, the writer must load the face encoder (SigLIP). So
        # leave any block with a failure to a task.
        if self._writes_here and not any(map(_get_failure, decisions)):
            # Write in a thread, which Ctrl-C does not interrupt. After an error, fall back to a task: it meets the same
            # error again, and the engine then handles it.
            with suppress(Exception), ThreadPoolExecutor(1) as thread:
                return executor.put(thread.submit(call_writer, write_block_files, is_first_attempt).result())
            is_first_attempt = False
        return call_writer(apply_placement(write_block).remote, is_first_attempt)

    def decided(self, _clip: Clip, decision: Decision) -> None:
        """Update the progress, the metrics and the log. A video's footage counts once, not again for its further windows.

        Raises:
            UserError: If a flow worker could not load a model that it needed.
        """
        clip = decision.clip
        failure = _get_failure(decision)
        self.watch.spent(decision.wall_s)

        # A run that reuses an earlier build loads a model only when a draft needs it, so a failure to load it arrives
        # in a decision.
        if decision.reuse is not None and decision.reuse.cannot_load:
            raise UserError(f"flow workers cannot start: {decision.reuse.cannot_load}")
        if decision.retries:
            self.progress.retries["fetch"] += decision.retries
        if decision.of_clip is None:
            self._count_processed(clip.clip_id)
            self.watch.metrics.footage(decision.statistics.get("duration_s", 0.0))
        if failure is not None:
            self.watch.failed(clip.clip_id, clip.source_key, failure)

    def _count_processed(self, clip_id: str) -> None:
        """Add an entry to the footage and the videos that the progress shows as processed, unless it is counted already."""
        if clip_id not in self.undecided_s:
            return
        self.progress.decided_s += self.undecided_s.pop(clip_id)
        if self.video_counter:
            self.video_counter.finish_entry(clip_id)
            self.progress.videos_decided = self.video_counter.num_finished

    def committed(self, block: int, shard_bytes: WrittenBlock | int) -> None:
        """Keep a committed block's checksums for sealing the dataset, and update the progress and the metrics.

        Args:
            shard_bytes: What the writer returned, or only the size of the shard in bytes.
        """
        # If another node's engine processed the block, the driver has seen none of its decisions, so count its footage
        # now.
        for clip_id in self.open_ids.pop(block, ()):
            self._count_processed(clip_id)
        if isinstance(shard_bytes, WrittenBlock):
            self.reused.update(shard_bytes.reused or ReuseTally())
            self.written[block] = shard_bytes._replace(reused=None)
            shard_bytes = shard_bytes.shard.bytes
        self.watch.metrics.committed(shard_bytes)


def _get_failure(decision: Decision) -> Failure | None:
    """Return the engine's description of a failed decision, or None if the decision has not failed."""
    outcome = decision.outcome
    if not isinstance(outcome, Failed):
        return None
    return Failure(
        outcome.stage, outcome.error, outcome.message, outcome.error in BAD_FILE_ERROR_NAMES, decision.traceback
    )


def _get_remedies(pool: str) -> dict[str, str]:
    """Return advice for a video that ``pool`` has given up, by error name. The empty key covers all other errors."""
    removal_advice = "or remove the video from the manifest"
    return {
        "DeadlineExceeded": f"raise run.{pool}.deadline_s, {removal_advice}",
        "MemoryLimitError": f"raise run.{pool}.memory_mib, {removal_advice}",
        "WorkerDied": f"if its node ran out of memory, lower run.{pool}.workers; otherwise re-encode the file, "
        f"{removal_advice}",
        "NodeLost": f"re-encode the file, {removal_advice}",
        "": "fix the problem on the machine, and run the same command again with --retry-failed",
    }


def _count_committed_clips(plan: CurationPlan) -> int:
    """Return the number of manifest entries in the plan's committed blocks."""
    return sum(plan.record.manifest.block_rows(block) for block in plan.done)


def _submit_draft(worker: Any, _clip: Clip, decision: Decision | None, draft: Ref | None) -> list[Ref]:
    """Send a draft to a flow worker, and return references to the final decision and the finished sample."""
    return list(worker.finish.options(num_returns=2).remote(decision, draft))


def _attach_analysis(decision: Decision, tables: Ref) -> Decision:
    """Return the decision with a reference to the analysis tables of its video."""
    return dataclasses.replace(decision, analysis=tables)


def _drop_duplicate_windows(decisions: list[Decision], samples: list[Ref]) -> tuple[list[Decision], list[Ref]]:
    """Remove the further windows whose id already occurs in the block, which happens if the manifest's spans overlap.

    Args:
        samples: One sample per kept decision, in the same order.

    Returns:
        The remaining decisions and their samples.
    """
    remaining_samples = iter(samples)
    sample_per_decision = [
        next(remaining_samples) if isinstance(decision.outcome, Kept) else None for decision in decisions
    ]
    seen_ids = {decision.clip.clip_id for decision in decisions if decision.of_clip is None}
    unique_indices = []
    for i, decision in enumerate(decisions):
        if decision.of_clip is None or decision.clip.clip_id not in seen_ids:
            seen_ids.add(decision.clip.clip_id)
            unique_indices.append(i)
    return [decisions[i] for i in unique_indices], [
        ref for i in unique_indices if (ref := sample_per_decision[i]) is not None
    ]
