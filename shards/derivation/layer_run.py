"""Derive a new layer from every sample of a dataset, with one pool of Ray workers.

A *layer* is a group of sample fields with its own tars, and the *base* is the layer that curation writes. A *part* is a
block of consecutive clips. The *driver* is the process that runs the command, and its *lease* is the lock file that
keeps other drivers from writing the same layer.

Each sample goes to a worker. When all samples of a part are done or have failed, the run writes the part's tar and then
its *ledger fragment*, the table of outcomes, which commits the part. :mod:`faceloom.runtime.engine` handles calls, lost
workers and memory. It calls back into the runner for an item's id, the outcome of a failed item, and the writing of a
part.

A layer's *record* is the JSON file that lists its tars, with the *fingerprint* of its settings. The dataset's own
record has a checksum that changes when clips are added, or removed by a *takedown*.
"""

import hashlib
from abc import abstractmethod
from collections.abc import Callable
from typing import Any, Self

import ray

from faceloom.errors import UserError
from faceloom.runtime.engine import WRITER_OPTIONS, Engine
from faceloom.runtime.failures import Failure, make_write_error
from faceloom.runtime.nodes.placing import apply_placement
from faceloom.runtime.nodes.roster import refuse_unchecked_node
from faceloom.runtime.progress import Progress
from faceloom.runtime.runner import SinglePoolRunner
from faceloom.runtime.scheduler.crew import copy_procedure_for_node
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
from faceloom.shards.derivation.layer_ledger import write_fragment
from faceloom.shards.derivation.layer_plan import LayerPlan, begun, find_sealed_parts, has_parts, list_layer_files
from faceloom.shards.derivation.layer_work import BaseSample, Encoded, refuse_unreadable_shard
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.writer import write_layer
from faceloom.shards.layers import LayerRecord, layer_ledger_path, layer_record_path
from faceloom.storage.location import location
from faceloom.storage.whole_files import is_temporary, read_bytes

AGAIN = "delete the layer's part file for it (layers/NAME/part-NNNNN.parquet) and run the same command again"
"""The advice for retrying a sample that failed."""


class LayerRunner[PlanT: LayerPlan](SinglePoolRunner[BaseSample, Encoded]):
    """Carries out a :class:`LayerPlan` on the Ray cluster that this process is connected to.

    The base class provides ``output``, which is the dataset folder, and ``watch``, a context manager that holds the
    lease.

    Args:
        plan: The dataset, the new layer's ``record``, and the parts that are already ``done``.
        workers: The initial number of workers, which a subclass uses in :meth:`engine`.
        report: Called to display the progress.
    """

    command: str
    """The name of the command, for the lease, the log and the metrics."""
    label = "encoded"
    """The outcome under which successful samples are counted."""

    def __init__(self, plan: PlanT, workers: int, report: Callable[[Progress], None]) -> None:
        lease = lease_for_writing(plan.dataset, self.command, plan.record.layer)
        super().__init__(self.command, lease, plan.dataset, report, Progress(plan.samples, plan.samples_done))
        self.plan = plan
        self.workers = workers
        self.sealed_parts = frozenset[int]()
        """After :meth:`run`, the parts that a finished earlier run had made, and that this one has not read."""

    def run(self) -> Progress:
        """Make every part that has no ledger fragment, mark the layer as complete, and return the final progress.

        After an error, what was committed stays, and the same command resumes from there.

        Raises:
            UserError: If another driver is writing this layer, if the dataset or the layer's settings have changed
                since planning, if workers cannot start, if the base layer cannot be read, or if this layer cannot be
                written.
        """
        with self.watch:
            self._run()
        return self.progress

    def _run(self) -> None:
        """Check that the plan is still valid, make the missing parts and complete the record. The lease must be held.

        The record is first saved as incomplete, so readers refuse the layer until the run has finished.
        """
        plan = self.plan
        # Between planning and taking the lease, a takedown may have removed samples, or a run with other settings may
        # have written parts.
        base = DatasetRecord.load(plan.dataset)
        stored_record = begun(plan.dataset, plan.record.layer, base) or plan.record
        has_other_settings = stored_record.fingerprint != plan.record.fingerprint and has_parts(
            plan.dataset, stored_record.layer
        )
        if has_other_settings or base.checksum != plan.base.checksum:
            raise UserError(f"{plan.dataset} has changed since this run was planned; run the same command again")

        self.sealed_parts = find_sealed_parts(stored_record, plan.done)
        try:
            self._remove_temporaries()
            plan.record.model_copy(update={"complete": False, "shards": (), "ledger": ()}).save(plan.dataset)
        except OSError as error:
            raise make_write_error(plan.dataset, error) from None

        if len(plan.done) < len(plan.parts):
            self.engine().run()

        # Raise if the lease was lost meanwhile, because another driver may then be writing this layer.
        self.watch.check()
        self._remove_temporaries()  # A writer may have died with its node.
        self._complete_record(stored_record)

    def identity(self, sample: BaseSample) -> str:
        """Return the sample's clip id."""
        return sample.clip_id

    def make_failed_result(self, sample: BaseSample, failure: Failure) -> Encoded:
        """Return the outcome of a sample that has failed."""
        return Encoded(sample.clip_id, failure)

    def decided(self, item: BaseSample, result: Encoded, /) -> None:
        """Log a failed sample. Raise :class:`UserError` if its shard could not be read."""
        refuse_unreadable_shard(self.output, result.failure)
        super().decided(item, result)

    def commit(self, part: int, results: list[Encoded], payloads: list[ray.ObjectRef]) -> ray.ObjectRef:
        """Start the task that writes ``part``, and return a reference to its result, the size of the tar in bytes."""
        root = str(self.output.absolute())
        record = self.plan.record

        # `apply_placement` keeps the task off barred nodes, and on the preferred node if there is one.
        return apply_placement(_write_part_task).remote(root, record.layer, part, results, payloads, record.run)

    def make_deputy(self) -> Self:
        """Return a copy of this runner for another node, with an absolute output path and without the lease."""
        deputy = copy_procedure_for_node(self)
        deputy.output = self.output.absolute()
        return deputy

    @abstractmethod
    def engine(self) -> Engine[BaseSample, Encoded]:
        """Create the engine with its one pool, whose workers return an :class:`Encoded` and the encoded fields."""

    def _remove_temporaries(self) -> None:
        """Delete the half-written files of this layer. Those of other layers stay, because another run may be writing
        them.
        """
        plan = self.plan
        layer = plan.record.layer
        ledger_folder = layer_ledger_path(plan.dataset, layer, 0).parent
        leftovers = [*(plan.dataset / SHARD_FOLDER).glob(f".part-*.{layer}.*"), *ledger_folder.glob(".part-*")]
        leftovers += layer_record_path(plan.dataset, layer).parent.glob(f".{layer}.json.*")
        for path in leftovers:
            if is_temporary(path):
                path.unlink(missing_ok=True)

    def _complete_record(self, earlier_record: LayerRecord) -> None:
        """Save the layer's record as complete, with its tars and the checksums of its ledger fragments.

        Args:
            earlier_record: The record from before this run, which has these entries for the sealed parts.
        """
        plan = self.plan
        sealed_files = {file.part: file for file in earlier_record.shards if file.part in self.sealed_parts}
        files = list_layer_files(plan, sealed_files)
        fragment_checksums = tuple(
            earlier_record.ledger[part]
            if part in self.sealed_parts
            else hashlib.sha256(read_bytes(layer_ledger_path(plan.dataset, plan.record.layer, part))).hexdigest()
            for part in plan.parts
        )
        plan.record.model_copy(update={"complete": True, "shards": files, "ledger": fragment_checksums}).save(
            plan.dataset
        )


def _write_part(
    root: str, layer: str, part: int, results: list[Encoded], payloads: list[ray.ObjectRef], run: str
) -> int:
    """Write the tar, the index and finally the ledger fragment of one part. Return the size of the tar in bytes.

    Args:
        results: The outcome of each sample of the part.
        payloads: A reference to the encoded fields of each sample that has them. They are fetched one at a time.
        run: Identifies the settings and the base, for the fragment's metadata.
    """
    # Write nothing from a node that has not yet passed the check of what the run needs, such as access to the dataset.
    refuse_unchecked_node()
    encoded_ids = [result.clip_id for result in results if result.outcome == "encoded"]
    folder = location(root)
    layer_file = write_layer(
        folder, part, layer, ((key, ray.get(ref)) for key, ref in zip(encoded_ids, payloads, strict=True))
    )
    write_fragment(folder, layer, part, results, run)
    return layer_file.bytes


_write_part_task: Any = ray.remote(**WRITER_OPTIONS)(_write_part)
