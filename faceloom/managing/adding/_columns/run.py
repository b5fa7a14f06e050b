"""Measures the samples of a finished dataset on Ray. The driver writes a part's values when it has them all."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import av
import cv2
import pyarrow as pa
import ray

from faceloom.curation._worker_memory import size_face_pool
from faceloom.curation.measure._loading.own import DeclaredMeasure, worker_device
from faceloom.curation.workers import start_worker
from faceloom.errors import UserError
from faceloom.managing.adding._columns.plan import MeasurePlan, plan_measure
from faceloom.managing.adding._columns.stored_window import (
    StoredSample,
    StoredWindow,
    add_speaker_statistics,
    iter_stored_samples,
)
from faceloom.runtime._gpus import make_gpu_actor
from faceloom.runtime._nodes.needs import NodeRequirement
from faceloom.runtime._runner import SinglePoolRunner, make_write_error
from faceloom.runtime._tasks import map_tasks
from faceloom.runtime.engine import Engine
from faceloom.runtime.failures import Failure, message_of
from faceloom.runtime.memory_limit import resident_mib
from faceloom.runtime.progress import Progress
from faceloom.shards._side_tables.measures import (
    MeasureRecord,
    begin_measure,
    catalogue_measures,
    find_measure,
    measure_lease,
    write_part,
)
from faceloom.shards.index import DamageError
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig, attempts
from faceloom.weights.node_models import bring_to_node

_REMEDIES = {
    "DeadlineExceeded": "raise run.face.deadline_s",
    "MemoryLimitError": "raise run.face.memory_mib",
    "": "fix the measure or the machine",
}


@dataclass(frozen=True)
class _Values:
    """The statistics, texts or vector of a sample by column, unless it failed."""

    clip_id: str
    statistics: Mapping[str, float | str | bytes] = field(default_factory=dict)
    failure: Failure | None = None
    worn: bool = False


class _Measurer:
    def __init__(self, root: str, own: DeclaredMeasure, storage: StorageConfig, recycle_mib: int) -> None:
        cv2.setNumThreads(1)  # the workers already run in parallel
        bring_to_node(dict.fromkeys(own.models, f"measures.{own.declaration.name}"))
        self._measure = own.open(worker_device())
        self._root = location(root)
        self._storage = storage
        self._recycle_mib = recycle_mib

    def measure(self, sample: StoredSample) -> tuple[_Values, None]:
        try:
            with attempts(self._storage):
                window = StoredWindow(self._root, sample)
                measure = self._measure.measure
                statistics, texts = (
                    (measure(window), {}) if measure._gives_vector else self._measure.compute_results(window)
                )
        except Exception as error:
            # Without the path of the dataset, which changes when the dataset is copied.
            message = message_of(error).replace(f"{self._root}/", "")
            of_item = isinstance(error, DamageError | av.FFmpegError)
            return _Values(
                sample.clip_id, failure=Failure.of(error, self._measure.name, message, of_item=of_item)
            ), None
        return _Values(sample.clip_id, {**statistics, **texts}, worn=resident_mib() > self._recycle_mib), None


_MeasureWorker: Any = make_gpu_actor(_Measurer)


class MeasureRunner(SinglePoolRunner[StoredSample, _Values]):
    """Carries out a :class:`MeasurePlan`. If any part is left, this process must be connected to a Ray cluster."""

    _label = "measured"
    _remedies = _REMEDIES

    def __init__(self, plan: MeasurePlan, report: Callable[[Progress], None]) -> None:
        lease = measure_lease(plan.dataset, plan.record.name)
        super().__init__(
            "measure", lease, plan.dataset, report, Progress(plan.samples, plan.samples - plan.samples_left)
        )
        self._plan = plan
        if not plan.record.has_vectors:  # only the driver writes
            self._watch._needs = [NodeRequirement.from_path("folder", plan.dataset)]

    def run(self) -> MeasureRecord:
        """Measure what is left, and return the sealed record.

        Raises :class:`UserError` if another driver is at work, if workers cannot start, or if the dataset cannot be read or
        written. What was committed stays, and the same command resumes from there.
        """
        plan = self._plan
        root = self._plan.dataset
        with self._watch:
            # Between plan and lease, there may have been a takedown or another run.
            now = plan_measure(root, plan.config, plan.own, replace=plan.replace).with_phrases(plan.changed_phrases)
            if (now.record, now.left) != (plan.record, plan.left):
                raise UserError(f"{root} has changed since this run was planned; run the same command again")
            before = find_measure(root, plan.record.name)
            left = set(plan.left)
            known = {part: sha256 for part, sha256 in enumerate(before.parts if before else ()) if part not in left}
            if plan.left:
                try:
                    begin_measure(root, plan.record, keep=len(plan.left) < plan.base.manifest.blocks)
                except OSError as error:
                    raise make_write_error(root, error) from None
                self._engine().run()
            self._watch.check()
            record = plan.record.seal(root, plan.base, known)
            if record.has_vectors:
                catalogue_measures(root, map_tasks, record)
            return record

    def identity(self, sample: StoredSample) -> str:
        """The sample's clip id."""
        return sample.clip_id

    def _make_failed_result(self, sample: StoredSample, failure: Failure) -> _Values:
        return _Values(sample.clip_id, failure=failure)

    def _commit(self, part: int, results: list[_Values], _payloads: list[ray.ObjectRef]) -> None:
        record = self._plan.record
        rows = [
            {"clip_id": one.clip_id, **one.statistics, record.failure_column: _told(one.failure)} for one in results
        ]
        write_part(self._plan.dataset, record, part, pa.Table.from_pylist(rows, record.file_schema))

    def _engine(self) -> Engine[StoredSample, _Values]:
        plan = self._plan
        pool = size_face_pool(self._plan.config)
        arguments = str(plan.dataset.absolute()), ray.put(plan.own), plan.config.storage, pool.recycle_mib
        parts = iter_stored_samples(plan.dataset, plan.base, plan.left)
        if plan.skips_other_voices:
            parts = ((part, add_speaker_statistics(plan.dataset, part, samples)) for part, samples in parts)
        return self._make_single_pool_engine(
            plan.record.name,
            parts,
            partial(start_worker, _MeasureWorker, pool, *arguments),
            "measure",
            pool.model_copy(update={"deadline_s": pool.deadline_s + plan.own.window_s}),
            plan.pool_size,
            wait_s=plan.config.run.wait_s,
            recycle_after=pool.recycle_clips,
        )


def _told(failure: Failure | None) -> str | None:
    if failure is None:
        return None
    return " ".join(f"{failure.error}: {failure.message}".split()).encode(errors="replace").decode()
