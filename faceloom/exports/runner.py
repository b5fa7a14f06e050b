"""Run an export on Ray. Workers extract the clips, and each block is committed once all of its clips have an outcome.

In this module, the *driver* is the process that runs the command. An *early clip* is a clip that a build has already
extracted while it had the frames in memory.

The base class supplies ``progress`` and ``watch``, which holds the lock on the export. ``watch.check()`` raises if the
lock is lost, so it is called between the steps that write. The *engine* hands the clips to the workers, and calls back
``name``, ``identity``, ``verdict``, ``commit`` and ``committed``. In the plan, ``done`` are the finished blocks,
``retry_ids`` the failed clips to try again, and ``changes`` collects what goes into the report to the user.
"""

import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from faceloom.curation.pipeline.fetch import list_files, remote_source
from faceloom.errors import UserError
from faceloom.exports.clip_files import mark_files_dirty, remove_unfinished
from faceloom.exports.clips.checksums import ExportChecksums
from faceloom.exports.clips.commit import BlockCommitResult, ExportBlockCommitter
from faceloom.exports.clips.early_clip_placer import EarlyClipPlacer
from faceloom.exports.clips.early_clips import can_extract_early
from faceloom.exports.clips.extractor import ClipExtractor, list_extractor_models
from faceloom.exports.clips.lip_sync import SYNC_MODELS, lacks_sync
from faceloom.exports.clips.remaining import ExportBlockRequest
from faceloom.exports.clips.takes import Extraction, KeptSample
from faceloom.exports.mirror import update_catalogue
from faceloom.exports.outcomes import committed_blocks, store_record
from faceloom.exports.plan import ExportPlan
from faceloom.exports.states import MACHINE_ERRORS
from faceloom.exports.tars.packer import ClipShardPacker
from faceloom.exports.updates.planner import plan_changes
from faceloom.exports.updates.retrimmed import restore_retrimmed_texts
from faceloom.exports.updates.still_files import sync_stills
from faceloom.exports.updates.strays import KnownIds, remove_strays
from faceloom.exports.updates.writer import apply_changes, write_trainer_lists
from faceloom.runtime import executor
from faceloom.runtime.engine import WRITER_OPTIONS, Engine
from faceloom.runtime.executor import Ref, Remote
from faceloom.runtime.failures import Failure, make_write_error
from faceloom.runtime.nodes.needs import NodeRequirement, get_node_wait_s
from faceloom.runtime.nodes.placement import apply_placement, can_grow
from faceloom.runtime.nodes.roster import refuse_unchecked_node
from faceloom.runtime.pools.spec import Verdict
from faceloom.runtime.pools.workers import WorkersConfig, fits
from faceloom.runtime.progress import Progress
from faceloom.runtime.runner import SinglePoolRunner
from faceloom.runtime.scheduler.node_engine import copy_procedure_for_node
from faceloom.runtime.task_queue import MAX_CONCURRENT_TASKS
from faceloom.runtime.tasks import map_tasks
from faceloom.runtime.workload import Workload
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import EARLY_CLIPS_FOLDER
from faceloom.storage.disk_space import find_disk_fault
from faceloom.storage.transfers import current
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names
from faceloom.weights.node_models import bring_to_node

LEASE = "driver.json"
"""The name of the lock file that keeps a second driver out of the export."""
_FEW_BLOCKS = 64
"""Below this number of local blocks, the driver plans and commits them itself, because starting tasks would take longer."""
_FEW_CLIPS = 500
"""Below this number of remaining clips, the driver may place the early clips itself, because starting tasks would take
longer.
"""
_CLIPS_PER_WORKER = 100
"""The number of clips that justifies one worker on a cluster that can grow. Extracting them takes about five minutes."""
_MAX_PACKS_WITH_LOSSES = 2
"""How often packing may find lost clips. A run may find damage among the old shards, and again when it adds to them."""
_REPORT_EVERY_S = 0.5
_REMEDIES = {
    "": "fix the machine, delete the table in outcomes/ that lists this clip, and run the same command again",
    **dict.fromkeys(MACHINE_ERRORS, "fix the machine, and run the same command again"),
}
"""The advice for a clip that the engine has given up, by the name of the error. The key ``""`` covers all errors."""
ExtractionWorker = Remote(ClipExtractor)
""":class:`ClipExtractor` as a Ray actor. Its ``extract`` is called with ``num_returns=2``, as the engine requires."""


class ExportRunner(SinglePoolRunner[KeptSample, Extraction]):
    """Carries out an :class:`ExportPlan` on the Ray cluster that this process is connected to.

    Args:
        report: Receives the progress.
        checksums: Passed by a build, so that videos are copied from an earlier build's export, and a later build can do
            the same.
    """

    noun = "clip"
    label = "exported"
    remedies = _REMEDIES

    def __init__(
        self, plan: ExportPlan, report: Callable[[Progress], None], checksums: ExportChecksums | None = None
    ) -> None:
        super().__init__("export", plan.out / LEASE, plan.out, report, Progress(plan.samples, plan.samples_done))
        self.plan = plan
        self.checksums = checksums
        self.copied = 0
        """The number of clips that were copied from an earlier export."""
        self.on_cluster = self._has_extracted = False

        # The nodes of a cluster must see the dataset as well as the output.
        self.watch.needs.append(NodeRequirement.from_path("folder", plan.dataset))
        self._num_packs_with_losses = 0
        self._mending_blocks: set[int] = set()
        dataset = None if checksums is None else checksums.dataset.absolute()
        self._committer = ExportBlockCommitter(plan.out.absolute(), plan.brief_record, dataset, current().config)

    def run(self, resources: Mapping[str, float]) -> None:
        """Extract every remaining clip, and then write the lists that the trainer reads.

        After an error, the committed blocks stay, and the same command resumes the export.

        Args:
            resources: The resources of the Ray cluster, such as ``CPU``.

        Raises:
            UserError: If another driver is writing to the folder, workers cannot start, or the export cannot be written.
        """
        plan = self.plan
        sync_models = SYNC_MODELS if lacks_sync(plan.target, plan.make_planner().config) else {}
        bring_to_node(list_extractor_models(plan.target, plan.shapes) | sync_models)
        self.run_with(resources)

    def run_with(self, resources: Mapping[str, float] | None) -> bool:
        """Run the export, and return whether it is complete.

        Args:
            resources: The resources of the Ray cluster. If None, the run stops as soon as a clip would have to be extracted.
        """
        with self.watch:
            try:
                return self._complete(resources)
            except OSError as error:
                raise make_write_error(self.plan.out, error) from None

    def _complete(self, resources: Mapping[str, float] | None) -> bool:
        """Extract clips until no block is left, then write the stills, the lists and the final record.

        Returns False, without finishing, if clips must be extracted but ``resources`` is None.
        """
        plan = self.plan
        if not plan.done.issubset(committed_blocks(plan.out, plan.num_blocks)):
            raise UserError(f"{plan.out} has changed since this run was planned; run the same command again")
        if self.checksums is not None:
            self.checksums.remove_unfinished_writes()
        try:
            # This takes several rounds: whether a worse copy is needed is known only once the better clip has been extracted.
            while self._follow_dataset():
                if resources is None:
                    return False
                if plan.record.references and not is_remote(plan.out):
                    # A clip that is extracted again may get other references, and no row would then account for the old
                    # files.
                    remove_strays(plan.dataset, plan.out, plan.target)

                # A remote export is marked while files exist that no row records, so that the run after a kill cleans
                # them up.
                with mark_files_dirty(plan.out, plan.target, KnownIds(plan.dataset)):
                    self._place_early_clips()
                    if self.plan.remaining_blocks:
                        self._engine(resources).run()
                self.watch.check()
                update_catalogue(plan.out)  # This runs as tasks. Otherwise the driver would request each fragment.
                self._has_extracted = True
                self.plan = replace(
                    self.plan, done=frozenset(range(plan.num_blocks)), samples_done=plan.samples, retry_ids={}
                )
        except Exception as error:
            # Workers were stopped in the middle of their clips, whose files a trainer that lists the folder would find.
            # A remote export has its dirty marker instead.
            if find_disk_fault(error) and not is_remote(plan.out):
                self.watch.check()
                remove_strays(plan.dataset, plan.out, plan.target)
            raise
        finally:
            remove_unfinished(plan.out, plan.target)
        self.watch.check()

        # Hand the captions that the user had edited on to the clips that a reviewer's trim has put in their place.
        restore_retrimmed_texts(plan.dataset, plan.out, plan.target)

        if plan.record.gets_stills:
            sync_stills(plan.dataset, plan.out, plan.target)
        plan.changes.copies += write_trainer_lists(plan.out, plan.record, range(plan.num_blocks))
        update_catalogue(plan.out)
        store_record(plan.out, plan.record.as_complete())
        return True

    def _follow_dataset(self) -> bool:
        """Remove what the dataset leaves out, and plan the clips that are needed after all. Return whether any block is
        left.

        The tar shards of a packed export are updated too.
        """
        plan = self.plan

        # The scope "run" assumes that the dataset's samples and captions have not changed since the export was planned.
        changes = plan_changes(plan.dataset, plan.out, plan.record, "run", plan.chosen_ids, split=plan.split)
        self.watch.check()
        incomplete_record = plan.record.model_copy(update={"complete": False})
        if self._has_extracted:
            # Check the prompts in the blocks where the last round has mended clips. A clip whose sample now has a new
            # id was mended with the caption of its old sample, which may be outdated.
            changes.recaptioned_blocks |= self._mending_blocks
        self._mending_blocks = changes.mending_blocks

        # Before the first round, this is done even without changes, which marks the export's record as incomplete.
        if changes.actions or changes.recaptioned_blocks or not self._has_extracted:
            plan.changes.copies += apply_changes(plan.dataset, plan.out, incomplete_record, changes).copies

        # `num_settled` counts the rows that do not wait to be extracted, and `incomplete_blocks` are those blocks in which a
        # clip does.
        samples_done = min(changes.num_settled - sum(map(len, plan.retry_ids.values())), plan.samples)
        self.plan = replace(
            plan, done=plan.done - changes.incomplete_blocks, samples_done=samples_done, left_out=changes.left_out
        )
        if samples_done != plan.samples_done:
            self.progress = Progress(plan.samples, samples_done, noun=self.noun)
        if plan.target.packed and self._pack():
            return self._follow_dataset()
        return bool(self.plan.remaining_blocks)

    def _pack(self) -> bool:
        """Update the tar shards to match the outcomes. Return whether clips turned out to be lost, and must be
        extracted again.

        Raises :class:`UserError` if that keeps happening.
        """
        plan = self.plan

        # New clips are admitted to shards only once all are extracted, so that an interruption cannot change how they are
        # packed.
        num_lost = ClipShardPacker(
            plan.dataset, plan.out, plan.record, plan.num_blocks, admit=not plan.remaining_blocks
        ).pack()
        self._num_packs_with_losses += bool(num_lost)
        if self._num_packs_with_losses > _MAX_PACKS_WITH_LOSSES:
            raise UserError(
                f"clips keep disappearing from {plan.out}; make sure that all nodes share this folder, and that "
                "nothing else deletes its files"
            )
        return bool(num_lost)

    def name(self, kept: KeptSample) -> str:
        """Return the key of the clip's source, by which messages refer to the clip."""
        return kept.clip.source_key

    def identity(self, kept: KeptSample) -> str:
        """Return the clip's id."""
        return kept.clip_id

    def verdict(self, extraction: Extraction) -> Verdict:
        """Return how a result is counted: as ``exported``, ``left out`` or ``failed``."""
        return Verdict("left out", passed=False) if extraction.exclusion_reason else super().verdict(extraction)

    def make_failed_result(self, kept: KeptSample, failure: Failure) -> Extraction:
        """Return the result for a clip that has failed with ``failure``."""
        return Extraction(kept, failure)

    def committed(self, _block: int, commit_result: Any, /) -> None:
        """Count the clips of a committed block that were copied from an earlier export."""
        if isinstance(commit_result, BlockCommitResult):
            self.copied += commit_result.copied

    def commit(self, block: int, extractions: list[Extraction], _payloads: list[Ref]) -> Ref | None:
        """Commit a block. Return the reference of the task that does it, or None if it was done in this process."""
        if self.on_cluster:
            return apply_placement(_COMMIT_TASK).remote(self._committer, block, extractions)
        self.committed(block, self._committer.commit(block, extractions))
        return None

    def _place_early_clips(self) -> None:
        """Move the early clips into the export and commit their blocks, which needs no source.

        Only a build's export, which records checksums, may use early clips.
        """
        plan = self.plan
        blocks = self.plan.remaining_blocks
        if self.checksums is None or not can_extract_early(plan.target, plan.shapes):
            return
        is_small = not _needs_tasks(plan) and plan.samples - plan.samples_done < _FEW_CLIPS
        if not is_small and not file_names(plan.dataset / EARLY_CLIPS_FOLDER):
            return
        place = EarlyClipPlacer(plan.make_planner(), self._committer, plan.shapes, plan.max_repeated_share).place
        done_blocks = set(plan.done)
        retry_ids = dict(plan.retry_ids)
        last_report_s = 0.0

        def iter_requests() -> Iterator[ExportBlockRequest]:
            for block in blocks:
                self.watch.check()
                yield plan.make_block_request(block)

        # A block yields None if it is left entirely to the workers. A placement `is_whole` if no clip of its block
        # remains to be extracted.
        for placement in filter(
            None, map(place, iter_requests()) if is_small else map_tasks(place, iter_requests(), None, len(blocks))
        ):
            retry_ids.pop(placement.block, None)
            (done_blocks.add if placement.is_whole else done_blocks.discard)(placement.block)
            self.progress.decided += placement.outcomes.total()
            self.progress.blocks_committed += placement.is_whole
            self.progress.outcomes.update(placement.outcomes)
            if time.monotonic() - last_report_s > _REPORT_EVERY_S or placement.block == blocks[-1]:
                self.watch.report(self.progress)
                last_report_s = time.monotonic()
        self.plan = replace(plan, done=frozenset(done_blocks), retry_ids=retry_ids)

    def _engine(self, resources: Mapping[str, float]) -> Engine[KeptSample, Extraction]:
        """Create the engine that hands the remaining clips to a pool of :data:`ExtractionWorker` actors."""
        plan = self.plan
        pool = WorkersConfig()
        self.on_cluster = _needs_tasks(plan)
        dataset_path = str(plan.dataset.absolute())
        out_path = str(plan.out.absolute())
        count_workers = partial(_count_workers, pool, self.progress.clips - self.progress.decided)
        earlier = self.checksums and executor.put(self.checksums.earlier)
        storage = current().config

        def start_extractor() -> Any:
            return apply_placement(ExtractionWorker, num_cpus=pool.cpus).remote(
                dataset_path,
                out_path,
                plan.target,
                plan.record.lengths,
                storage,
                plan.shapes,
                earlier,
                plan.max_repeated_share,
                plan.encoding,
            )

        blocks = plan.plan_blocks(on_cluster=self.on_cluster)
        return self.make_single_pool_engine(
            "export",
            blocks,
            start_extractor,
            "extract",
            pool,
            count_workers,
            wait_s=get_node_wait_s(),
            workers=count_workers(resources),
            close=lambda actor: actor.close.remote(),
            source=lambda kept_sample: None if kept_sample.exclusion_reason else remote_source(kept_sample.clip),
            files=lambda kept_sample: list_files(kept_sample.clip),
            # A deputy lets each node process whole blocks. With few blocks, it matters more that each clip goes to the
            # node that has cached its source.
            make_node_procedure=self._make_deputy if len(plan.remaining_blocks) >= _FEW_BLOCKS else None,
        )

    def _make_deputy(self) -> "ExportRunner":
        """Return a copy of this runner that can be sent to another node. It omits the plan and the checksums, and
        commits by tasks.
        """
        deputy = copy_procedure_for_node(self)
        deputy.on_cluster = True
        del deputy.plan, deputy.checksums
        return deputy


def describe_export(plan: ExportPlan) -> Workload | None:
    """Describe a plan's work, so that the caller can choose between a local executor and a Ray cluster.

    Returns None if the plan needs Ray in any case, because its storage is remote or it has many blocks.
    """
    if _needs_tasks(plan) or plan.num_blocks >= _FEW_BLOCKS:
        return None
    sources = LedgerTable(plan.dataset).read(["path"])["path"].to_pylist()
    return Workload(plan.samples, has_remote_files=any("://" in (source or "") for source in sources))


def _count_workers(pool: WorkersConfig, num_clips: int, resources: Mapping[str, float]) -> int:
    """Return the number of workers to start: as many as the CPUs allow, and at least one.

    On a cluster that can grow, this is raised to what the number of clips justifies, so that the autoscaler adds nodes.
    """
    num_worthwhile = min(MAX_CONCURRENT_TASKS, num_clips // _CLIPS_PER_WORKER) if can_grow() else 0
    return max(1, num_worthwhile, fits(resources.get("CPU", 0.0), pool.cpus))


def _needs_tasks(plan: ExportPlan) -> bool:
    """Return whether blocks are planned and committed by Ray tasks, which pays off for remote storage or many blocks."""
    return is_remote(plan.out) or is_remote(plan.dataset) or plan.num_blocks - len(plan.done) >= _FEW_BLOCKS


def _commit_on_node(committer: ExportBlockCommitter, block: int, extractions: list[Extraction]) -> BlockCommitResult:
    """Commit a block within a Ray task, after making sure that the node has been checked."""
    refuse_unchecked_node()
    return committer.commit(block, extractions)


_COMMIT_TASK = Remote(_commit_on_node, **WRITER_OPTIONS)


def finish_without_extracting(plan: ExportPlan) -> bool:
    """Complete the export if no clip must be extracted, and return whether it is complete. This needs no Ray cluster.

    Even if clips remain to be extracted, those that were set aside or removed are taken out of a packed export's tar shards.
    """
    # Remove clips from their tars now, because the workers for the remaining clips may never start.
    changes = plan.changes
    must_pack = plan.target.packed and any(
        (changes.set_aside, changes.removed, changes.num_mending, changes.changed_sides)
    )
    is_due = must_pack or len(plan.done) == plan.num_blocks
    return plan.finished or (is_due and ExportRunner(plan, lambda _: None).run_with(None))
