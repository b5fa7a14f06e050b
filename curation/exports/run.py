"""The run of an export on Ray. Workers write the videos, and a part is committed when all its clips are decided."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, cast

import cv2
import ray

from faceloom.curation._pipeline.fetch import remote_source
from faceloom.curation.exports._checksums import Checksums
from faceloom.curation.exports._clip_files import changing, follow_rows, remove_strays, remove_unfinished
from faceloom.curation.exports._mirror import update_catalogue
from faceloom.curation.exports._precuts import can_precut
from faceloom.curation.exports._recut import return_recut_texts
from faceloom.curation.exports._still_files import follow_stills
from faceloom.curation.exports._updating.planner import plan_changes
from faceloom.curation.exports._updating.writer import apply_changes
from faceloom.curation.exports.cutting import ClipCutter, Cut, CutWorker, KeptClip, models_of, write_black
from faceloom.curation.exports.outcomes import (
    _STATE,
    _find_fragment,
    _list_clips,
    _list_settled,
    _read_fragments,
    _store_record,
    committed_parts,
    write_fragment,
)
from faceloom.curation.exports.plan import ExportPlan, ExportRecord
from faceloom.curation.exports.targets import _write_lists
from faceloom.errors import UserError
from faceloom.runtime._runner import Runner, unwritable
from faceloom.runtime.engine import _WRITER_OPTIONS, Engine
from faceloom.runtime.failures import Failure
from faceloom.runtime.pool import Verdict
from faceloom.runtime.progress import Progress
from faceloom.runtime.workers import WorkersConfig, pool_size
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import StorageConfig, attempts, current
from faceloom.weights.node_models import bring_to_node

LEASE = "driver.json"
_FEW_PARTS = 64
"""The driver itself plans and commits fewer local parts, because starting tasks would take longer."""
_FEW_CLIPS = 500
"""For the same reason, it puts fewer clips in place that face workers have cut."""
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
        self._on_cluster = False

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
                raise unwritable(self._plan.out, error) from None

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
                    follow_rows(plan.out, plan.target)
                with changing(plan.out, plan.target):
                    self._engine(resources).run()
                self._plan = replace(
                    self._plan, done=frozenset(range(plan.parts)), samples_done=plan.samples, _refused={}
                )
        finally:
            remove_unfinished(plan.out, plan.target)
        self._watch.check()
        return_recut_texts(plan.dataset, plan.out, plan.target)
        if plan.target.black:
            write_black(plan.out, plan.target.fps, plan.target.written(plan.record.frames))
        if plan.record._gets_stills:
            follow_stills(plan.dataset, plan.out, plan.target)
        clips = _list_clips(plan.out, range(plan.parts))
        plan._followed.copies += _write_lists(plan.out, plan.target, plan.record.lengths, clips)
        update_catalogue(plan.out)
        _store_record(plan.out, plan.record.model_copy(update={"complete": True}))
        return True

    def _follow_dataset(self) -> bool:
        """Remove what the dataset leaves out, and plan what is needed after all. Returns whether a part is left."""
        plan = self._plan
        changes = plan_changes(plan.dataset, plan.out, plan.record, "run", plan.chosen)
        self._watch.check()
        unfinished = plan.record.model_copy(update={"complete": False})
        plan._followed.copies += apply_changes(plan.dataset, plan.out, unfinished, changes).copies
        staying = sum(len(_list_settled(rows)) for _, rows in _read_fragments(plan.out, changes.parts, _STATE))
        samples_done = min(staying - sum(map(len, plan._refused.values())), plan.samples)
        self._plan = replace(
            plan, done=plan.done - changes.lacking, samples_done=samples_done, _left_out=changes.left_out
        )
        if samples_done != plan.samples_done:
            self.progress = Progress(plan.samples, samples_done)
        return len(self._plan.done) < plan.parts or bool(plan._refused)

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

    def _commit(self, part: int, cuts: list[Cut], _payloads: list[ray.ObjectRef]) -> ray.ObjectRef | None:
        plan = self._plan
        self._copied += sum(cut._written.copied for cut in cuts if cut._written)
        dataset = None if self._checksums is None else self._checksums.dataset.absolute()
        arguments = plan.out.absolute(), plan.record, part, cuts, dataset, current().config
        if self._on_cluster:
            return cast(ray.ObjectRef, _COMMIT_TASK.remote(*arguments))
        _commit_part(*arguments)
        return None

    def _commit_precut(
        self, blocks: Iterator[tuple[int, list[KeptClip]]], cutter: ClipCutter
    ) -> Iterator[tuple[int, list[KeptClip]]]:
        """Commit the parts that need no source, and yield the others."""
        for part, clips in blocks:
            if any(map(cutter._needs_source, clips)):
                yield part, clips
                continue
            cuts = [cutter.cut(clip)[0] for clip in clips]
            cutter._close()
            if any(cut.failure for cut in cuts):  # the engine knows what is worth another try
                yield part, clips
                continue
            self.write(part, cuts, [])
            self.progress.decided += len(cuts)
            self.progress.blocks_committed += 1
            self.progress.outcomes.update(self.verdict(cut).label for cut in cuts)
            self._watch.report(self.progress)

    def _engine(self, resources: Mapping[str, float]) -> Engine[KeptClip, Cut]:
        plan, pool = self._plan, WorkersConfig()
        self._on_cluster = is_remote(plan.out) or is_remote(plan.dataset) or plan.parts - len(plan.done) >= _FEW_PARTS
        folders = str(plan.dataset.absolute()), str(plan.out.absolute())
        size = partial(pool_size, pool, worker="an export worker", section="run")
        worker = CutWorker.options(num_cpus=pool.cpus)
        earlier = self._checksums and ray.put(self._checksums.earlier)
        how = *folders, plan.target, plan.record.lengths, current().config, plan.shapes
        start = partial(worker.remote, *how, earlier, plan.max_repeated_share)
        blocks = plan._plan_blocks(on_cluster=self._on_cluster)
        is_small = not self._on_cluster and plan.samples - plan.samples_done < _FEW_CLIPS
        if is_small and self._checksums and can_precut(plan.target, plan.shapes):
            threads = cv2.getNumThreads()
            blocks = self._commit_precut(blocks, ClipCutter(*how, self._checksums.earlier, plan.max_repeated_share))
            cv2.setNumThreads(threads)  # a cutter sets them, but this process may be the user's
        return self._one_pool(
            "export",
            blocks,
            start,
            "cut",
            pool,
            size,
            wait_s=pool.wait_s,
            workers=size(resources),
            close=lambda actor: actor._close.remote(),
            source=lambda kept: None if kept.unfit else remote_source(kept.clip),
        )


def _commit_part(
    out: Path, record: ExportRecord, part: int, cuts: list[Cut], dataset: Path | None, storage: StorageConfig
) -> None:
    """Write the part's checksums into ``dataset``, if that is given, and last its fragment. This may be repeated."""
    with attempts(storage):
        if dataset is not None:
            staying = set(_find_fragment(out, part)["clip_id"].to_pylist()) - {cut.clip.clip_id for cut in cuts}
            Checksums.of(dataset).write(part, cuts, staying)
        remove_strays(out, record.target, cuts)
        columns = record.crops is not None, bool(record.shorter), record.references, record.target.speech is not None
        write_fragment(out, part, cuts, *columns)


_COMMIT_TASK: Any = ray.remote(**_WRITER_OPTIONS)(_commit_part)


def _finish_without_cutting(plan: ExportPlan) -> bool:
    """Complete the export if no clip must be cut, and say whether it is complete. This needs no Ray cluster."""
    return plan.finished or (len(plan.done) == plan.parts and ExportRunner(plan, lambda _: None)._run(None))
