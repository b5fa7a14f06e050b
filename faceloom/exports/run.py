"""The run of an export on Ray. Workers write the videos, and a part is committed when all its clips are decided."""

import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, cast

import ray

from faceloom.curation._pipeline.fetch import list_files, remote_source
from faceloom.errors import UserError
from faceloom.exports._cutting.checksums import ExportChecksums
from faceloom.exports._cutting.committing import ExportPartCommitter, PartCommitResult
from faceloom.exports._cutting.placing import PrecutPlacer
from faceloom.exports._cutting.precuts import can_precut
from faceloom.exports._mirror import update_catalogue
from faceloom.exports._packing.run import ClipShardPacker
from faceloom.exports._targets.lists import write_all_lists
from faceloom.exports._updating.clip_files import mark_files_dirty, remove_unfinished, sync_files_with_rows
from faceloom.exports._updating.planner import plan_changes
from faceloom.exports._updating.recut import restore_recut_texts
from faceloom.exports._updating.still_files import sync_stills
from faceloom.exports._updating.writer import apply_changes
from faceloom.exports.cutting import Cut, CutWorker, KeptClip, models_of, write_black
from faceloom.exports.outcomes import _list_clips, _store_record, committed_parts
from faceloom.exports.plan import ExportPlan, _ExportPartRequest
from faceloom.runtime._dealing.crew import copy_procedure_for_node
from faceloom.runtime._nodes.needs import NodeRequirement, get_node_wait_s
from faceloom.runtime._nodes.placing import apply_placement, can_grow
from faceloom.runtime._nodes.roster import refuse_unchecked_node
from faceloom.runtime._runner import SinglePoolRunner, make_write_error
from faceloom.runtime._task_queue import MAX_CONCURRENT_TASKS
from faceloom.runtime._tasks import map_tasks
from faceloom.runtime.engine import _WRITER_OPTIONS, Engine
from faceloom.runtime.failures import Failure
from faceloom.runtime.pool import Verdict
from faceloom.runtime.progress import Progress
from faceloom.runtime.workers import WorkersConfig, fits
from faceloom.shards.dataset import _PRECUT_FOLDER
from faceloom.storage._whole_files import file_names
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import current
from faceloom.weights.node_models import bring_to_node

LEASE = "driver.json"
_FEW_PARTS = 64
"""The driver itself plans and commits fewer local parts, because starting tasks would take longer."""
_FEW_CLIPS = 500
"""For the same reason, it puts fewer clips in place that face workers have cut."""
_CLIPS_PER_WORKER = 100
"""They take about five minutes."""
_MOST_LOSSES = 2
"""A run may find damage among the old shards, and again when it adds to them."""
_REPORT_EVERY_S = 0.5
_REMEDIES = {"": "fix the machine, delete the fragment of its part in outcomes/, and run the same command again"}


class ExportRunner(SinglePoolRunner[KeptClip, Cut]):
    """Carries out an :class:`ExportPlan` on the Ray cluster that this process is connected to.

    A build gives it ``checksums``, so that it copies what an earlier build has exported, and a later one can do the same.
    """

    _noun = "clip"
    _label = "exported"
    _remedies = _REMEDIES

    def __init__(
        self, plan: ExportPlan, report: Callable[[Progress], None], checksums: ExportChecksums | None = None
    ) -> None:
        super().__init__("export", plan.out / LEASE, plan.out, report, Progress(plan.samples, plan.samples_done))
        self._plan = plan
        self._checksums = checksums
        self._copied = 0
        self._on_cluster = self._has_cut = False
        self._watch._needs.append(NodeRequirement.from_path("folder", plan.dataset))
        self._losses = 0
        self._mending: set[int] = set()
        dataset = None if checksums is None else checksums.dataset.absolute()
        self._committer = ExportPartCommitter(plan.out.absolute(), plan._brief_record, dataset, current().config)

    def run(self, resources: Mapping[str, float]) -> None:
        """Cut every clip that is left, then write the lists that the trainer reads.

        Raises :class:`UserError` if another driver is writing to the folder, if workers cannot start, or if the export cannot
        be written. What was committed stays, and the same command resumes the export.
        """
        bring_to_node(models_of(self._plan.target, self._plan.shapes))
        self._run(resources)

    def _run(self, resources: Mapping[str, float] | None) -> bool:
        """Without ``resources``, this stops where a clip must be cut. Returns whether the export is complete."""
        with self._watch:
            try:
                return self._complete(resources)
            except OSError as error:
                raise make_write_error(self._plan.out, error) from None

    def _complete(self, resources: Mapping[str, float] | None) -> bool:
        plan = self._plan
        if not plan.done.issubset(committed_parts(plan.out, plan.parts)):
            raise UserError(f"{plan.out} has changed since this run was planned; run the same command again")
        if self._checksums is not None:
            self._checksums.remove_unfinished_writes()
        try:
            # Only when a better clip has been cut is it known whether its copy is needed.
            while self._follow_dataset():
                if resources is None:
                    return False
                if plan.record.references and not is_remote(plan.out):
                    # A clip that is cut again may get other references. No row would tell of the earlier ones.
                    sync_files_with_rows(plan.out, plan.target)
                with mark_files_dirty(plan.out, plan.target):
                    self._place_precuts()
                    if self._plan._parts_left:
                        self._engine(resources).run()
                self._watch.check()
                update_catalogue(plan.out)  # by tasks, or the driver would ask for each fragment
                self._has_cut = True
                self._plan = replace(
                    self._plan, done=frozenset(range(plan.parts)), samples_done=plan.samples, _refused={}
                )
        finally:
            remove_unfinished(plan.out, plan.target)
        self._watch.check()
        restore_recut_texts(plan.dataset, plan.out, plan.target)
        if plan.target.black:
            write_black(plan.out, plan.target.fps, plan.target.written(plan.record.frames))
        if plan.record._gets_stills:
            sync_stills(plan.dataset, plan.out, plan.target)
        clips = _list_clips(plan.out, range(plan.parts))
        plan._followed.copies += write_all_lists(plan.out, plan.target, plan.record.lengths, clips)
        update_catalogue(plan.out)
        _store_record(plan.out, plan.record.model_copy(update={"complete": True}))
        return True

    def _follow_dataset(self) -> bool:
        """Remove what the dataset leaves out, and plan what is needed after all. Returns whether a part is left."""
        plan = self._plan
        changes = plan_changes(plan.dataset, plan.out, plan.record, "run", plan.chosen)
        self._watch.check()
        unfinished = plan.record.model_copy(update={"complete": False})
        if self._has_cut:  # a clip that stands for its twin was mended with the caption of its own sample
            changes.recaptioned |= self._mending
        self._mending = changes.mending
        if changes.actions or changes.recaptioned or not self._has_cut:
            plan._followed.copies += apply_changes(plan.dataset, plan.out, unfinished, changes).copies
        samples_done = min(changes.settled - sum(map(len, plan._refused.values())), plan.samples)
        self._plan = replace(
            plan, done=plan.done - changes.lacking, samples_done=samples_done, _left_out=changes.left_out
        )
        if samples_done != plan.samples_done:
            self.progress = Progress(plan.samples, samples_done)
        if plan.target._packed and self._pack():
            return self._follow_dataset()
        return bool(self._plan._parts_left)

    def _pack(self) -> bool:
        """Make the shards follow the outcomes. Returns whether clips turn out to be lost, and must be cut again."""
        plan = self._plan
        lost = ClipShardPacker(plan.dataset, plan.out, plan.record, plan.parts, admit=not plan._parts_left).pack()
        self._losses += bool(lost)
        if self._losses > _MOST_LOSSES:
            raise UserError(f"clips keep vanishing from {plan.out}; all nodes must share it, and nothing may clear it")
        return bool(lost)

    def name(self, kept: KeptClip) -> str:
        """The clip's name in its dataset."""
        return kept.clip.source_key

    def identity(self, kept: KeptClip) -> str:
        """The clip id."""
        return kept.clip_id

    def verdict(self, cut: Cut) -> Verdict:
        """``exported``, ``left out`` or ``failed``."""
        return Verdict("left out", passed=False) if cut.unfit else super().verdict(cut)

    def _make_failed_result(self, kept: KeptClip, failure: Failure) -> Cut:
        return Cut(kept, failure)

    def committed(self, _block: int, told: Any, /) -> None:
        """Count the clips that were copied."""
        if isinstance(told, PartCommitResult):
            self._copied += told.copied

    def _commit(self, part: int, cuts: list[Cut], _payloads: list[ray.ObjectRef]) -> ray.ObjectRef | None:
        if self._on_cluster:
            return cast(ray.ObjectRef, apply_placement(_COMMIT_TASK).remote(self._committer, part, cuts))
        self.committed(part, self._committer.commit(part, cuts))
        return None

    def _place_precuts(self) -> None:
        """Commit the clips that need no source. Only a build's export, which has checksums, may take them."""
        plan = self._plan
        parts = self._plan._parts_left
        if self._checksums is None or not can_precut(plan.target, plan.shapes):
            return
        is_small = not _needs_tasks(plan) and plan.samples - plan.samples_done < _FEW_CLIPS
        if not is_small and not file_names(plan.dataset / _PRECUT_FOLDER):
            return
        put = PrecutPlacer(plan._make_planner(), self._committer, plan.shapes, plan.max_repeated_share).place
        done = set(plan.done)
        refused = dict(plan._refused)
        reported_s = 0.0

        def ask() -> Iterator[_ExportPartRequest]:
            for part in parts:
                self._watch.check()
                yield plan._make_part_request(part)

        for placed in filter(None, map(put, ask()) if is_small else map_tasks(put, ask(), None, len(parts))):
            refused.pop(placed.part, None)
            (done.add if placed.is_whole else done.discard)(placed.part)
            self.progress.decided += placed.outcomes.total()
            self.progress.blocks_committed += placed.is_whole
            self.progress.outcomes.update(placed.outcomes)
            if time.monotonic() - reported_s > _REPORT_EVERY_S or placed.part == parts[-1]:
                self._watch.report(self.progress)
                reported_s = time.monotonic()
        self._plan = replace(plan, done=frozenset(done), _refused=refused)

    def _engine(self, resources: Mapping[str, float]) -> Engine[KeptClip, Cut]:
        plan = self._plan
        pool = WorkersConfig()
        self._on_cluster = _needs_tasks(plan)
        folders = str(plan.dataset.absolute()), str(plan.out.absolute())
        size = partial(_count_workers, pool, self.progress.clips - self.progress.decided)
        earlier = self._checksums and ray.put(self._checksums.earlier)
        how = *folders, plan.target, plan.record.lengths, current().config, plan.shapes
        arguments = *how, earlier, plan.max_repeated_share
        blocks = plan._plan_blocks(on_cluster=self._on_cluster)
        return self._make_single_pool_engine(
            "export",
            blocks,
            lambda: apply_placement(CutWorker, num_cpus=pool.cpus).remote(*arguments),
            "cut",
            pool,
            size,
            wait_s=get_node_wait_s(),
            workers=size(resources),
            close=lambda actor: actor._close.remote(),
            source=lambda kept: None if kept.unfit else remote_source(kept.clip),
            files=lambda kept: list_files(kept.clip),
            # With fewer parts, it matters more that each clip goes to the node that has kept its source.
            deputy=self._make_deputy if len(plan._parts_left) >= _FEW_PARTS else None,
        )

    def _make_deputy(self) -> "ExportRunner":
        deputy = copy_procedure_for_node(self)
        deputy._on_cluster = True
        del deputy._plan, deputy._checksums
        return deputy


def _count_workers(pool: WorkersConfig, clips: int, resources: Mapping[str, float]) -> int:
    """As many as fit. On a cluster that may grow, as many as these ``clips`` are worth, so that its autoscaler adds nodes."""
    worth = min(MAX_CONCURRENT_TASKS, clips // _CLIPS_PER_WORKER) if can_grow() else 0
    return max(1, worth, fits(resources.get("CPU", 0.0), pool.cpus))


def _needs_tasks(plan: ExportPlan) -> bool:
    return is_remote(plan.out) or is_remote(plan.dataset) or plan.parts - len(plan.done) >= _FEW_PARTS


def _commit_there(committer: ExportPartCommitter, part: int, cuts: list[Cut]) -> PartCommitResult:
    refuse_unchecked_node()
    return committer.commit(part, cuts)


_COMMIT_TASK: Any = ray.remote(**_WRITER_OPTIONS)(_commit_there)


def _finish_without_cutting(plan: ExportPlan) -> bool:
    """Complete the export if no clip must be cut, and say whether it is complete. This needs no Ray cluster."""
    # Clips leave their tars now, because the workers for the rest may never start.
    must_pack = plan.target._packed and bool(
        plan._followed.set_aside or plan._followed.removed or plan._followed.mending
    )
    is_due = must_pack or len(plan.done) == plan.parts
    return plan.finished or (is_due and ExportRunner(plan, lambda _: None)._run(None))
