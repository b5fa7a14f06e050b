"""The curation run: face workers, then flow workers, and one shard and one ledger fragment per block of the manifest.

Each clip goes to a face worker. If it passes, the drafts of its windows go to flow workers one by one, unless they need no
network. A block is written when all its clips are decided, the ledger fragment last. :mod:`faceloom.runtime.engine` takes
care of calls, lost workers and memory.
"""

import dataclasses
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

import ray

from faceloom.curation._blame import BAD_FILE_ERRORS, is_defect
from faceloom.curation._cut.shared_tokens import iter_samples_with_tokens
from faceloom.curation._pipeline.fetch import list_files, remote_source
from faceloom.curation._pipeline.reuse import ReusableAnalysis
from faceloom.curation._planning.lengths import store_lengths
from faceloom.curation._reused import ReuseTally
from faceloom.curation._running.measure_pool import create_measure_pool_spec
from faceloom.curation._running.sealing import seal_dataset
from faceloom.curation._running.writing import BlockCaptioning, WrittenBlock, write_block, write_block_files
from faceloom.curation._worker_memory import needs_flow_pool, size_face_pool
from faceloom.curation.config import CurationConfig
from faceloom.curation.display import _name_flow_pool
from faceloom.curation.ledger import TELEMETRY_FOLDER, Decision, committed
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.preflight import (
    SAMPLE_MIB,
    CurationPlan,
    PoolSizes,
    _count_measure_workers,
    _estimate_samples_per_clip,
    pool_sizes,
)
from faceloom.curation.rules.outcome import Failed, Kept, Rejected
from faceloom.curation.rules.statistics import own_statistics, own_texts
from faceloom.curation.workers import FaceWorker, FlowWork, FlowWorker, start_worker
from faceloom.errors import UserError
from faceloom.host._defects import identify_installation
from faceloom.runtime._dealing.crew import copy_procedure_for_node
from faceloom.runtime._dealing.dealer import BlockScheduler
from faceloom.runtime._nodes.placing import apply_placement, has_own_cluster
from faceloom.runtime._pause import run_task_with_retries
from faceloom.runtime._service import ServicePool
from faceloom.runtime.engine import Engine
from faceloom.runtime.failures import Failure, Loss
from faceloom.runtime.pool import PoolSpec, Verdict
from faceloom.runtime.progress import Progress
from faceloom.runtime.supervision import Watch
from faceloom.shards._decisions.places import list_committed_parts
from faceloom.shards._format.catalogue import remove_volumes
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.photos import PHOTO_OUTCOME_LABEL, PHOTO_RULE
from faceloom.shards._side_tables.analysis import list_analysis_folders, remove_uncommitted
from faceloom.shards._side_tables.receipts import kept_out
from faceloom.shards._side_tables.signatures import SIGNATURE_FOLDER
from faceloom.shards.dataset import LEDGER_FOLDER, RECORD_NAME, SHARD_FOLDER, DatasetRecord
from faceloom.storage._whole_files import remove_temporaries
from faceloom.storage.location import is_remote

if TYPE_CHECKING:
    from faceloom.exports._cutting.precutting import Precutter

_MOST_RETURNED = 16
"""Up to this ``window.most``, a call returns one object for each sample that there may be. Beyond, it returns a stream."""


class Runner:
    """The engine's procedure: carries out a :class:`CurationPlan` on the Ray cluster that this process is connected to.

    What an ``earlier`` build has analysed or cut is not made again.
    """

    _writes_here = False
    """Whether the driver writes the run's only block. Starting a process for that would take longer than writing."""

    def __init__(
        self,
        plan: CurationPlan,
        sizes: PoolSizes,
        report: Callable[[Progress], None],
        earlier: ReusableAnalysis | None = None,
        _captioning: BlockCaptioning | None = None,
        _precutter: "Precutter | None" = None,
    ) -> None:
        self._plan = plan
        self._reused = ReuseTally()
        self._precutter = _precutter
        self._earlier = earlier and earlier.for_build(plan.record.fingerprints)
        self._sizes = sizes
        self._watch = Watch("curate", lease_for_writing(plan.out, "curate"), plan.out, report)
        self.progress = Progress(clips=plan.record.manifest.clips, decided=_clips_done(plan))
        self.progress._pool_names = {"flow": _name_flow_pool(plan.config.flow)}
        self._undecided_s: dict[str, float] = {}
        self._open_ids: dict[int, list[str]] = {}
        self._measuring: ServicePool | None = None
        self._captioning = _captioning
        self._written = dict[int, WrittenBlock]()
        self._attempted: set[int] = set()

    def run(self) -> Progress:
        """Decide every block that has no ledger fragment, then mark the dataset as complete. Returns the final progress.

        Raises :class:`UserError` if another driver works on this output, if workers cannot start or if the output cannot be
        written. Committed blocks stay, and the same command resumes from there.
        """
        with self._watch:
            self._run()
        return self.progress

    def _run(self) -> None:
        plan = self._plan
        if kept_out(plan.out).keys - (plan.additions.taken_down.keys if plan.additions else frozenset()):
            raise UserError(
                f"clips were taken down from {plan.out} since this run was planned; run the same command again"
            )
        # Between this driver's preflight and its lease, another driver may have committed more blocks.
        plan = self._plan = dataclasses.replace(plan, done=frozenset(committed(plan.out, plan.record.manifest.blocks)))
        self.progress.decided = _clips_done(plan)
        remove_temporaries(plan.out)
        self._remove_unfinished_writes()
        remove_uncommitted(plan.out, set(list_committed_parts(plan.out)))
        if plan._before and plan._before.manifest.blocks > plan.record.manifest.blocks:  # no block would replace these
            from faceloom.shards._repairing.discarding import _remove_unfinished_blocks

            _remove_unfinished_blocks(plan.out)
        if plan.record_name != RECORD_NAME:  # the old record stays in force, and may list blocks that are written again
            remove_volumes(plan.out, set(range(DatasetRecord.load(plan.out).manifest.blocks)) - plan.done)
        record = plan.record.model_copy(update={"complete": False, "shards": (), "ledger": ()})
        record.save(plan.out, plan.record_name)
        if plan._pieces is not None:
            store_lengths(plan.out, plan._pieces.lengths)
        for block in plan.never_written:
            run_task_with_retries(partial(self.write, block, [], []))
        self._process_blocks()
        seal_dataset(plan, self._written)

    def _process_blocks(self) -> None:
        if left := self._plan.blocks_left:
            self._writes_here = left == 1 and has_own_cluster() and not is_remote(self._plan.out)
            self._measuring = self._measure_service()
            with self._measuring or nullcontext():
                self.engine().run()
        self._watch.check()
        self._remove_unfinished_writes()  # a writer may have died with its node

    def _remove_unfinished_writes(self) -> None:
        if not is_remote(out := self._plan.out):
            folders = (SHARD_FOLDER, LEDGER_FOLDER, TELEMETRY_FOLDER, SIGNATURE_FOLDER)
            for folder in (*(out / name for name in folders), *list_analysis_folders(out)):
                remove_temporaries(folder)

    def _measure_service(self) -> ServicePool | None:
        config = self._plan.config
        size = partial(_count_measure_workers, config)
        workers = self._sizes.measure or size(ray.cluster_resources())
        return ServicePool(create_measure_pool_spec(config, workers), size, config.run.wait_s) if workers else None

    def _report(self, progress: Progress) -> None:
        if self._measuring is not None:
            self._measuring.add_to_progress(progress)
        self._watch.report(progress)

    def engine(self) -> Engine[Clip, Decision]:
        """The engine with its pools. Nothing is started yet."""
        config = self._plan.config
        run = self._plan.config.run
        settings = ray.put(config)
        earlier = ray.put(self._earlier)
        mailbox = None if self._measuring is None else self._measuring.mailbox
        finishing = self._plan.record.fingerprints.get("face_tokens"), self._earlier is not None
        pools = 1 + needs_flow_pool(config)
        all_statistics = self._plan.all_statistics
        more = [mailbox, self._precutter and ray.put(self._precutter)]
        more += [ray.put(partial(FlowWork, config, *finishing))] if pools == 1 else []
        while more and more[-1] is None:  # a subclass of the worker may not know them
            more.pop()

        def face_worker() -> Any:
            return start_worker(FaceWorker, size_face_pool(config), settings, all_statistics, earlier, *more)

        def flow_worker() -> Any:
            return start_worker(FlowWorker, run.flow, settings, *finishing)

        def decide(worker: Any, clip: Clip, _decision: Decision | None, _draft: ray.ObjectRef | None) -> Any:
            if streams:
                return worker._decide_as_stream.options(num_returns="streaming").remote(clip)
            return worker.decide_as_objects.options(num_returns=1 + most + run.store_analysis).remote(clip)

        def sizes(resources: Mapping[str, float]) -> tuple[int, ...]:
            fitting = pool_sizes(run, resources, config)
            return (fitting.face, fitting.flow)[:pools]

        most = config.window.most
        streams = most > _MOST_RETURNED
        face: PoolSpec[Clip, Decision] = PoolSpec(
            "face",
            self._sizes.face,
            face_worker,
            decide,
            _estimate_samples_per_clip(config),
            deadline_s=run.face.deadline_s,
            allow=lambda worker, clip: worker.allowance_s.remote(clip),
            recycle_after=run.face.recycle_clips,
            needs=run.face.needs,
            close=lambda worker: worker._close.remote(),
            source=remote_source,
            _files=list_files,
            attach=_with_analysis if run.store_analysis else None,
        )
        flow: PoolSpec[Clip, Decision] = PoolSpec(
            "flow",
            self._sizes.flow,
            flow_worker,
            _finish,
            deadline_s=run.flow.deadline_s,
            recycle_after=run.flow.recycle_clips,
            needs=run.flow.needs,
        )
        # A subclass may count on seeing every decision in the driver.
        engine: Callable[..., Engine[Clip, Decision]]
        engine = partial(BlockScheduler, deputy=self._make_deputy) if type(self) is Runner else Engine
        return engine(
            self,
            (face, flow)[:pools],
            self._blocks(),
            item_mib=SAMPLE_MIB,
            held_mib=run.held_mib,
            where=str(self._plan.out),
            progress=self.progress,
            report=self._report,
            sizes=sizes,
            wait_s=run.wait_s,
        )

    def _make_deputy(self) -> "Runner":
        deputy = copy_procedure_for_node(self)
        deputy._output, deputy._installation, deputy._undecided_s = self._output, self._installation, {}
        del deputy._plan, deputy._earlier, deputy._measuring, deputy._written, deputy._open_ids
        return deputy

    def _reopen(self, block: int) -> None:
        self._attempted.add(block)

    @cached_property
    def _output(self) -> tuple[str, CurationConfig, str, str | None]:
        """What a writer needs of the plan: the folder, the settings, and the fingerprints of run and face encoder."""
        plan = self._plan
        encoder = plan.record.fingerprints.get("face_tokens")
        return str(plan.out.absolute()), plan.config, plan.record.config_fingerprint, encoder

    @cached_property
    def _installation(self) -> str:
        """The driver's installation counts, because the next driver compares it with its own."""
        return identify_installation()

    def _tag_with_installation(self, decision: Decision) -> Decision:
        if isinstance(decision.outcome, Failed) and is_defect(decision.outcome.error):
            return dataclasses.replace(decision, _installation=self._installation)
        return decision

    def _blocks(self) -> Iterator[tuple[int, list[Clip]]]:
        """The blocks to do. With pieces, the progress also counts their footage."""
        seconds = self._plan._clip_seconds_by_block()
        self.progress._footage_s = sum(float(each.sum()) for each in seconds.values())
        self.progress._decided_s = sum(float(seconds[block].sum()) for block in self._plan.done & seconds.keys())
        for block, clips in self._plan.blocks():
            if seconds:
                self._open_ids[block] = [clip.clip_id for clip in clips]
                self._undecided_s.update(zip(self._open_ids[block], seconds[block].tolist(), strict=True))
            yield block, clips

    def name(self, clip: Clip) -> str:
        """The clip's source key."""
        return clip.source_key

    def identity(self, clip: Clip) -> str:
        """The clip's id."""
        return clip.clip_id

    def verdict(self, decision: Decision) -> Verdict:
        """Only a clip that is kept moves on to the next pool."""
        failure = _failure(decision)
        if failure is not None:
            return Verdict.failed(failure, worn=decision.worn)
        if isinstance(decision.outcome, Rejected):
            rule = decision.outcome.rule
            return Verdict(
                PHOTO_OUTCOME_LABEL if rule == PHOTO_RULE else f"rejected: {rule}", passed=False, worn=decision.worn
            )
        return Verdict("kept", passed=True, worn=decision.worn)

    def given_up(self, clip: Clip, decision: Decision | None, loss: Loss) -> Decision:
        """The outcome ``failed``, with everything measured by the previous pool."""
        known = decision or Decision(clip, Kept())
        message = f"{clip.path}: {loss.message('clip', _remedies(loss.pool))}"
        return dataclasses.replace(known, outcome=Failed(loss.pool, loss.error, message))

    def write(self, block: int, decisions: list[Decision], samples: list[ray.ObjectRef]) -> ray.ObjectRef:
        """Start :func:`write_block`, unless another driver has taken over."""
        self._watch.check()
        root, config, run, encoder = self._output
        decisions, samples = _drop_duplicate_windows([*map(self._tag_with_installation, decisions)], samples)
        share = partial(iter_samples_with_tokens, config=config, planned=encoder) if config.face.per == "shot" else None
        fresh = block not in self._attempted
        self._attempted.add(block)
        captioning = self._captioning
        describe = captioning.describe if captioning and block not in captioning.captioned else None
        given = root, block, decisions, samples, run, config.storage, own_statistics(config), own_texts(config), share
        lacking = () if config._has_expression_strength else ("expression_strength",)
        # After a failed sample, the writer may have to load SigLIP.
        if self._writes_here and not any(map(_failure, decisions)):
            # Ctrl-C does not reach the thread. A task meets any error again, and the engine knows what to do then.
            with suppress(Exception), ThreadPoolExecutor(1) as thread:
                return ray.put(thread.submit(write_block_files, *given, lacking, fresh, describe).result())
            fresh = False
        return apply_placement(write_block).remote(*given, lacking, fresh, describe)

    def decided(self, _clip: Clip, decision: Decision) -> None:
        """Update metrics and log. The footage of a clip counts once, not again for its further windows."""
        clip = decision.clip
        failure = _failure(decision)
        self._watch.spent(decision.wall_s)
        if decision._reuse is not None and decision._reuse.cannot_load:
            raise UserError(f"flow workers cannot start: {decision._reuse.cannot_load}")
        if decision.retries:
            self.progress.retries["fetch"] += decision.retries
        if decision.of_clip is None:
            self.progress._decided_s += self._undecided_s.pop(clip.clip_id, 0.0)
            self._watch.metrics.footage(decision.statistics.get("duration_s", 0.0))
        if failure is not None:
            self._watch.failed(clip.clip_id, clip.source_key, failure)

    def committed(self, _block: int, shard_bytes: WrittenBlock | int) -> None:
        """Keep the block's checksums for the seal, and update the metrics."""
        # Of a block that was dealt out, the driver has seen no decision.
        self.progress._decided_s += sum(self._undecided_s.pop(each, 0.0) for each in self._open_ids.pop(_block, ()))
        if isinstance(shard_bytes, WrittenBlock):
            self._reused.update(shard_bytes.reused or ReuseTally())
            self._written[_block], shard_bytes = shard_bytes._replace(reused=None), shard_bytes.shard.bytes
        self._watch.metrics.committed(shard_bytes)


def _failure(decision: Decision) -> Failure | None:
    outcome = decision.outcome
    if not isinstance(outcome, Failed):
        return None
    return Failure(outcome.stage, outcome.error, outcome.message, outcome.error in BAD_FILE_ERRORS, decision.traceback)


def _remedies(pool: str) -> dict[str, str]:
    """Remedies by the error for which a clip was given up."""
    remove = "or remove the clip from the manifest"
    return {
        "DeadlineExceeded": f"raise run.{pool}.deadline_s, {remove}",
        "MemoryLimitError": f"raise run.{pool}.memory_mib, {remove}",
        "WorkerDied": f"if its node ran out of memory, lower run.{pool}.workers; otherwise re-encode the file, {remove}",
        "NodeLost": f"re-encode the file, {remove}",
        "": "fix the machine, and run the same command again with --retry-failed",
    }


def _clips_done(plan: CurationPlan) -> int:
    return sum(plan.record.manifest.block_rows(block) for block in plan.done)


def _finish(worker: Any, _clip: Clip, decision: Decision | None, draft: ray.ObjectRef | None) -> list[ray.ObjectRef]:
    return list(worker.finish.options(num_returns=2).remote(decision, draft))


def _with_analysis(decision: Decision, tables: ray.ObjectRef) -> Decision:
    return dataclasses.replace(decision, _analysis=tables)


def _drop_duplicate_windows(
    decisions: list[Decision], samples: list[ray.ObjectRef]
) -> tuple[list[Decision], list[ray.ObjectRef]]:
    """Without those further windows that are also clips of the block, because spans of a manifest may overlap."""
    kept = iter(samples)
    sample_of = [next(kept) if isinstance(decision.outcome, Kept) else None for decision in decisions]
    known = {decision.clip.clip_id for decision in decisions if decision.of_clip is None}
    chosen = []
    for i, decision in enumerate(decisions):
        if decision.of_clip is None or decision.clip.clip_id not in known:
            known.add(decision.clip.clip_id)
            chosen.append(i)
    return [decisions[i] for i in chosen], [ref for i in chosen if (ref := sample_of[i]) is not None]
