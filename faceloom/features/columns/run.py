"""Run a measure on the stored samples of a finished dataset, on a Ray cluster.

A *measure* is a plug-in that scores samples. Each worker loads it once, and measures one sample per call. The *driver*
(the process that runs the command) writes the values of a *part* (a block of clips) as soon as it has them all, so an
interrupted run can resume. It holds a *lease*, a lock file that keeps a second driver out. At the end, it *seals* the
measure's record with the hashes of all parts.

The base class :class:`SinglePoolRunner` provides ``watch``, which holds the lease and reports the progress. Its
*engine* hands the samples to the workers, and calls ``commit`` for each finished part. In the plan, ``own`` is the
measure, ``base`` is the dataset's record, and ``left`` lists the parts that are still to be measured. A *takedown*
removes footage from a dataset.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import av
import cv2
import pyarrow as pa
import ray

from faceloom.curation.execution.workers import start_worker
from faceloom.curation.measure.loading.own import DeclaredMeasure, worker_device
from faceloom.curation.planning.worker_memory import size_face_pool
from faceloom.errors import UserError
from faceloom.features.columns.plan import MeasurePlan, plan_measure
from faceloom.features.columns.stored_window import (
    StoredSample,
    StoredWindow,
    add_speaker_statistics,
    iter_stored_samples,
)
from faceloom.runtime.engine import Engine
from faceloom.runtime.failures import Failure, make_write_error, message_of
from faceloom.runtime.nodes.needs import NodeRequirement
from faceloom.runtime.pools.gpus import make_gpu_actor
from faceloom.runtime.pools.memory_limit import resident_mib
from faceloom.runtime.progress import Progress
from faceloom.runtime.runner import SinglePoolRunner
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.derivation.layer_work import refuse_unreadable_shard
from faceloom.shards.index import DamageError
from faceloom.shards.side_tables.measures import (
    MeasureRecord,
    begin_measure,
    catalogue_measures,
    find_measure,
    measure_lease,
    write_part,
)
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig, attempts
from faceloom.weights.node_models import bring_to_node

_REMEDIES = {
    "DeadlineExceeded": "increase run.face.deadline_s",
    "MemoryLimitError": "increase run.face.memory_mib",
    "": "fix the measure or the machine",
}
"""The advice for failed samples, by the name of the error. The empty name stands for all other errors."""


@dataclass(frozen=True)
class _SampleResult:
    """The result of measuring one sample.

    Attributes:
        statistics: The numbers, texts or packed vector, by column. It is empty if the sample failed.
        worn: Whether the worker uses so much memory that it should be replaced.
    """

    clip_id: str
    statistics: Mapping[str, float | str | bytes] = field(default_factory=dict)
    failure: Failure | None = None
    worn: bool = False


class _Measurer:
    """Loads one measure in a worker, and applies it to stored samples of the dataset at ``root``.

    Args:
        recycle_mib: The worker asks to be replaced once its resident memory exceeds this many MiB.
    """

    def __init__(self, root: str, declared_measure: DeclaredMeasure, storage: StorageConfig, recycle_mib: int) -> None:
        cv2.setNumThreads(1)  # The workers already run in parallel.
        bring_to_node(dict.fromkeys(declared_measure.models, f"measures.{declared_measure.declaration.name}"))
        self._measure = declared_measure.open(worker_device())
        self._root = location(root)
        self._storage = storage
        self._recycle_mib = recycle_mib

    def measure(self, sample: StoredSample) -> tuple[_SampleResult, None]:
        """Measure one sample, and return its result, which holds the error if one was raised.

        The second value is the payload that the engine expects, and is always None.
        """
        try:
            with attempts(self._storage):
                window = StoredWindow(self._root, sample)
                measure = self._measure.measure

                # A measure that gives an embedding for searching is called directly. The others give numbers and texts.
                with window.expose_read_errors():
                    statistics, texts = (
                        (measure(window), {})
                        if measure.returns_packed_vector
                        else self._measure.compute_results(window)
                    )
        except Exception as error:
            # The message is stored, so remove the dataset's path, which changes when the dataset is copied.
            message = message_of(error).replace(f"{self._root}/", "")

            # Damaged data is not the fault of this worker. Any other error may be that of the measure or the machine.
            is_sample_fault = isinstance(error, DamageError | av.FFmpegError)
            return _SampleResult(
                sample.clip_id, failure=Failure.of(error, self._measure.name, message, of_item=is_sample_fault)
            ), None
        return _SampleResult(sample.clip_id, {**statistics, **texts}, worn=resident_mib() > self._recycle_mib), None


_MeasureWorker: Any = make_gpu_actor(_Measurer)
""":class:`_Measurer` as a Ray actor."""


class MeasureRunner(SinglePoolRunner[StoredSample, _SampleResult]):
    """Carries out a :class:`MeasurePlan`. If any part is left to measure, this process must be connected to a Ray
    cluster.

    Args:
        report: Is called with the run's progress.
    """

    label = "measured"
    remedies = _REMEDIES

    def __init__(self, plan: MeasurePlan, report: Callable[[Progress], None]) -> None:
        lease = measure_lease(plan.dataset, plan.record.name)
        super().__init__(
            "measure", lease, plan.dataset, report, Progress(plan.samples, plan.samples - plan.samples_left)
        )
        self._plan = plan
        if not plan.record.has_vectors:  # Only the driver writes, so nodes need only read the dataset.
            self.watch.needs = [NodeRequirement.from_path("folder", plan.dataset)]

    def run(self) -> MeasureRecord:
        """Measure the remaining parts, and return the measure's complete record.

        If this fails, the committed parts stay, and the same command resumes from there.

        Raises:
            UserError: If another driver is at work, the dataset has changed since planning, workers cannot start, or
                the dataset cannot be read or written.
        """
        plan = self._plan
        root = self._plan.dataset
        with self.watch:
            # Plan again, because a takedown or another run may have changed the dataset before the lease was taken.
            current_plan = plan_measure(root, plan.config, plan.own, replace=plan.replace).with_phrases(
                plan.changed_phrases
            )
            if (current_plan.record, current_plan.left) != (plan.record, plan.left):
                raise UserError(f"{root} has changed since this run was planned; run the same command again")

            # The parts that are not measured again keep their hashes, so sealing need not read them.
            stored_record = find_measure(root, plan.record.name)
            remaining_parts = set(plan.left)
            reused_hashes = {
                part: sha256
                for part, sha256 in enumerate(stored_record.parts if stored_record else ())
                if part not in remaining_parts
            }
            if plan.left:
                try:
                    begin_measure(root, plan.record, keep=len(plan.left) < plan.base.manifest.blocks)
                except OSError as error:
                    raise make_write_error(root, error) from None
                self._engine().run()

            # Make sure that the lease is still held before sealing.
            self.watch.check()
            record = plan.record.seal(root, plan.base, reused_hashes)

            # Copy the vectors into the catalogue, the cache from which they are read in a few large files.
            if record.has_vectors:
                catalogue_measures(root, map_tasks, record)
            return record

    def identity(self, sample: StoredSample) -> str:
        """Return the sample's clip id, by which logs name it."""
        return sample.clip_id

    def make_failed_result(self, sample: StoredSample, failure: Failure) -> _SampleResult:
        """Create the result of a sample that has failed."""
        return _SampleResult(sample.clip_id, failure=failure)

    def decided(self, item: StoredSample, result: _SampleResult, /) -> None:
        """Log a failed sample. Raise :class:`UserError` if its shard could not be read."""
        refuse_unreadable_shard(self.output, result.failure)
        super().decided(item, result)

    def commit(self, part: int, results: list[_SampleResult], _payloads: list[ray.ObjectRef]) -> None:
        """Write the values and errors of all samples of ``part`` to the part's file."""
        record = self._plan.record
        rows = [
            {"clip_id": result.clip_id, **result.statistics, record.failure_column: _format_failure(result.failure)}
            for result in results
        ]
        write_part(self._plan.dataset, record, part, pa.Table.from_pylist(rows, record.file_schema))

    def _engine(self) -> Engine[StoredSample, _SampleResult]:
        """Create the engine that sends the samples of the remaining parts to the workers."""
        plan = self._plan
        pool = size_face_pool(self._plan.config)

        parts = iter_stored_samples(plan.dataset, plan.base, plan.left)

        # The transcript measure needs to know who speaks, in order to skip samples with somebody else's voice.
        if plan.skips_other_voices:
            parts = ((part, add_speaker_statistics(plan.dataset, part, samples)) for part, samples in parts)

        # The arguments are the pool's name, the work, the function that starts a worker, the worker's method, the
        # pool's settings, and the function that sizes it. ``window_s`` is the extra time that the measure may take for
        # one sample.
        return self.make_single_pool_engine(
            plan.record.name,
            parts,
            partial(
                start_worker,
                _MeasureWorker,
                pool,
                str(plan.dataset.absolute()),
                ray.put(plan.own),
                plan.config.storage,
                pool.recycle_mib,
            ),
            "measure",
            pool.model_copy(update={"deadline_s": pool.deadline_s + plan.own.window_s}),
            plan.pool_size,
            wait_s=plan.config.run.wait_s,
            recycle_after=pool.recycle_clips,
        )


def _format_failure(failure: Failure | None) -> str | None:
    """Return a failure as one line of valid Unicode for the column of errors, or None if there is no failure."""
    if failure is None:
        return None
    return " ".join(f"{failure.error}: {failure.message}".split()).encode(errors="replace").decode()
