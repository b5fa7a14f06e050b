"""Carry out a :class:`MeasurePlan`, and store the workers' results as columns.

This process writes the values of a block as soon as it has them all, so an interrupted run can resume. At the end, it
*seals* the measure's record with the hashes of all blocks.
"""

from collections.abc import Callable

import pyarrow as pa

from faceloom.curation.measure.stored_window import StoredSample
from faceloom.errors import UserError
from faceloom.features.columns.plan import MeasurePlan, plan_measure
from faceloom.features.columns.worker import MeasureResult
from faceloom.runtime.executor import Ref
from faceloom.runtime.failures import Failure, make_write_error
from faceloom.runtime.progress import Progress
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.derivation.runner import SampleRunner
from faceloom.shards.side_tables.measures import (
    MeasureRecord,
    begin_measure,
    catalogue_measures,
    find_measure,
    measure_lease,
    write_block,
)


class MeasureRunner(SampleRunner[StoredSample, MeasureResult]):
    """Carries out a :class:`MeasurePlan`, whose workers return a :class:`MeasureResult` for each sample.

    Args:
        report: Is called with the run's progress.
    """

    label = "measured"
    result_class = MeasureResult

    def __init__(self, plan: MeasurePlan, report: Callable[[Progress], None]) -> None:
        lease = measure_lease(plan.dataset, plan.record.name)
        super().__init__(plan.command, lease, plan.dataset, report, Progress(plan.samples, plan.samples_done))
        self._plan = plan
        if not plan.record.has_vectors:  # Tasks on the nodes copy the vectors into the catalogue.
            self.allow_read_only_nodes()

    def run(self) -> MeasureRecord:
        """Measure the remaining blocks, and return the measure's complete record.

        If this fails, the committed blocks stay, and the same command resumes from there.

        Raises:
            UserError: If another driver is at work, the dataset has changed since planning, workers cannot start, or
                the dataset cannot be read or written.
        """
        plan = self._plan
        root = self._plan.dataset
        with self.watch:
            # Plan again, because a takedown or another run may have changed the dataset before the lease was taken.
            current_plan = plan_measure(root, plan.config, plan.declared, replace=plan.replace).with_phrases(
                plan.changed_phrases
            )
            if (current_plan.record, current_plan.left) != (plan.record, plan.left):
                raise UserError(f"{root} has changed since this run was planned; run the same command again")

            # The blocks that are not measured again keep their hashes, so sealing need not read them.
            stored_record = find_measure(root, plan.record.name)
            reused_hashes = {
                block: sha256
                for block, sha256 in enumerate(stored_record.parts if stored_record else ())
                if block in plan.done
            }
            if plan.left:
                try:
                    begin_measure(root, plan.record, keep=bool(plan.done))
                except OSError as error:
                    raise make_write_error(root, error) from None
                self.process_blocks(plan.workers, plan.blocks_left())

            # Make sure that the lease is still held before sealing.
            self.watch.check()
            record = plan.record.seal(root, plan.base, reused_hashes)

            # Copy the vectors into the catalogue, the cache from which they are read in a few large files.
            if record.has_vectors:
                catalogue_measures(root, map_tasks, record)
            return record

    def commit(self, block: int, results: list[MeasureResult], _payloads: list[Ref]) -> None:
        """Write the values and errors of all samples of ``block`` to its file."""
        record = self._plan.record
        rows = [
            {"clip_id": result.clip_id, **result.statistics, record.failure_column: _format_failure(result.failure)}
            for result in results
        ]
        write_block(self._plan.dataset, record, block, pa.Table.from_pylist(rows, record.file_schema))


def _format_failure(failure: Failure | None) -> str | None:
    """Return a failure as one line of valid Unicode for the column of errors, or None if there is no failure."""
    if failure is None:
        return None
    return " ".join(f"{failure.error}: {failure.message}".split()).encode(errors="replace").decode()
