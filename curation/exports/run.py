"""The run of an export on Ray. Workers write the videos, and the driver commits a part when all its clips are decided."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial

import ray

from faceloom.curation.exports._checksums import Checksums
from faceloom.curation.exports._left_out import find_changes, settled
from faceloom.curation.exports._takedown import remove_uncommitted
from faceloom.curation.exports.cutting import Cut, CutWorker, KeptClip, models_of, write_black
from faceloom.curation.exports.outcomes import committed_parts, fragment_path, write_fragment, write_lists_of
from faceloom.curation.exports.plan import RECORD, ExportPlan
from faceloom.errors import UserError
from faceloom.runtime._runner import Runner, unwritable
from faceloom.runtime.engine import Engine
from faceloom.runtime.failures import Failure
from faceloom.runtime.pool import Verdict
from faceloom.runtime.progress import Progress
from faceloom.runtime.workers import WorkersConfig, pool_size
from faceloom.shards._format.storage import remove_temporaries
from faceloom.storage.transfers import current
from faceloom.weights.node_models import bring_to_node

LEASE = "driver.json"
_REMEDIES = {"": "fix the machine, delete the fragment of its part in outcomes/, and run the same command again"}


class ExportRunner(Runner[KeptClip, Cut]):
    """Carries out an :class:`ExportPlan` on the Ray cluster that this process is connected to.

    A build gives it ``checksums``, so that it copies what an earlier build has exported, and a later one can do the same.
    """

    _noun, _label, _remedies = "clip", "exported", _REMEDIES

    def __init__(
        self, plan: ExportPlan, report: Callable[[Progress], None], checksums: Checksums | None = None
    ) -> None:
        super().__init__("export", plan.out / LEASE, plan.out, report, Progress(plan.samples, plan.samples_done))
        self._plan, self._checksums, self._copied = plan, checksums, 0

    def run(self, resources: Mapping[str, float]) -> None:
        """Cut every clip that is left, then write the lists that the trainer reads.

        Raises :class:`UserError` if another driver is writing to the folder, if workers cannot start, or if the export cannot
        be written. What was committed stays, and the same command resumes the export.
        """
        bring_to_node(models_of(self._plan.target, self._plan.shapes))
        self._run(resources)

    def _run(self, resources: Mapping[str, float] | None) -> bool:
        """Without ``resources``, this stops where a clip must be cut. Returns whether the export is complete."""
        plan = self._plan
        with self._watch:
            if not all(fragment_path(plan.out, part).is_file() for part in plan.done):
                raise UserError(f"{plan.out} has changed since this run was planned; run the same command again")
            if self._checksums is not None:
                self._checksums.remove_unfinished_writes()
            try:
                # Only when a better clip has been cut is it known whether its copy is needed.
                while self._follow_dataset():
                    if resources is None:
                        return False
                    self._forget_references()
                    self._engine(resources).run()
                    self._plan = replace(self._plan, done=frozenset(range(plan.parts)), samples_done=plan.samples)
            finally:
                for folder in plan.target.folders:
                    remove_temporaries(plan.out / folder)
            self._watch.check()
            if plan.target.black:
                write_black(plan.out, plan.target.fps, plan.target.written(plan.record.frames))
            write_lists_of(plan.out, plan.target, plan.record.lengths, range(plan.parts))
            plan.record.model_copy(update={"complete": True}).write(plan.out / RECORD)
        return True

    def _follow_dataset(self) -> bool:
        """Remove what the dataset leaves out, and plan what is needed after all. Returns whether a part is left."""
        plan = self._plan
        changes = find_changes(plan.dataset, plan.out, plan.done, plan.chosen)
        self._watch.check()
        try:
            changes.apply(plan.out, plan.target, committed_parts(plan.out, plan.parts))
        except OSError as error:
            raise unwritable(plan.out, error) from None
        staying = sum(len(settled(plan.out, part, changes.reasons)) for part in committed_parts(plan.out, plan.parts))
        samples_done = min(staying, plan.samples)
        self._plan = replace(
            plan, done=plan.done - changes.lacking, samples_done=samples_done, _left_out=changes.reasons
        )
        if samples_done != plan.samples_done:
            self.progress = Progress(plan.samples, samples_done)
        return len(self._plan.done) < plan.parts

    def _forget_references(self) -> None:
        """A clip that is cut again may get other references. No row would tell of the earlier ones and their latents."""
        plan = self._plan
        try:
            if plan.record.references:
                remove_uncommitted(plan.out, plan.target, plan.parts)
        except OSError as error:
            raise unwritable(plan.out, error) from None

    def name(self, kept: KeptClip) -> str:
        """The clip's name in its dataset."""
        return kept.clip.source_key

    def identity(self, kept: KeptClip) -> str:
        """The clip id."""
        return kept.clip_id

    def verdict(self, cut: Cut) -> Verdict:
        """``exported``, ``left out`` or ``failed``."""
        return Verdict("left out", passed=False) if cut.unfit else super().verdict(cut)

    def _failed(self, kept: KeptClip, failure: Failure) -> Cut:
        return Cut(kept, failure)

    def _commit(self, part: int, cuts: list[Cut], _payloads: list[ray.ObjectRef]) -> None:
        plan, record = self._plan, self._plan.record
        if self._checksums is not None:
            self._checksums.write(part, cuts, settled(plan.out, part, plan._left_out))
            self._copied += sum(cut._written.copied for cut in cuts if cut._written)
        columns = plan.shapes is not None, bool(record.shorter), record.references, plan.target.speech is not None
        write_fragment(plan.out, part, cuts, *columns)

    def _engine(self, resources: Mapping[str, float]) -> Engine[KeptClip, Cut]:
        plan, pool = self._plan, WorkersConfig()
        folders = str(plan.dataset.absolute()), str(plan.out.absolute())
        size = partial(pool_size, pool, worker="an export worker", section="run")
        worker = CutWorker.options(num_cpus=pool.cpus)
        earlier = self._checksums and ray.put(self._checksums.earlier)
        how = plan.target, plan.record.lengths, current().config, plan.shapes, earlier, plan.max_repeated_share
        start = partial(worker.remote, *folders, *how)
        return self._one_pool(
            "export",
            plan.blocks_left(),
            start,
            "cut",
            pool,
            size,
            wait_s=pool.wait_s,
            workers=size(resources),
            close=lambda actor: actor._close.remote(),
        )


def _finish_without_cutting(plan: ExportPlan) -> bool:
    """Complete the export if no clip must be cut, and say whether it is complete. This needs no Ray cluster."""
    return plan.finished or (len(plan.done) == plan.parts and ExportRunner(plan, lambda _: None)._run(None))
