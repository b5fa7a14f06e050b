"""Carry out a :class:`LayerPlan`, and store the workers' results as a layer.

When all samples of a block have an outcome, a task writes the block's tar and then its ledger fragment. Until then,
the encoded fields wait in memory or, on Ray, in its object store, which spills to disk when it is full.
"""

import hashlib
from collections.abc import Callable
from typing import Any, Self

from faceloom.errors import UserError
from faceloom.runtime import executor
from faceloom.runtime.engine import WRITER_OPTIONS
from faceloom.runtime.executor import Ref, Remote
from faceloom.runtime.failures import make_write_error
from faceloom.runtime.nodes.placement import apply_placement
from faceloom.runtime.nodes.roster import refuse_unchecked_node
from faceloom.runtime.pools.spec import Verdict
from faceloom.runtime.progress import Progress
from faceloom.runtime.scheduler.node_engine import copy_procedure_for_node
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
from faceloom.shards.derivation.layer_ledger import SampleOutcome, write_fragment
from faceloom.shards.derivation.layer_plan import (
    LayerPlan,
    find_sealed_blocks,
    has_blocks,
    list_layer_files,
    load_earlier_layer,
)
from faceloom.shards.derivation.runner import SampleRunner
from faceloom.shards.format.leases import lease_for_writing
from faceloom.shards.format.writer import write_layer
from faceloom.shards.layers import LayerRecord, layer_ledger_path, layer_record_path
from faceloom.storage.location import location
from faceloom.storage.whole_files import is_temporary, read_bytes


class LayerRunner[PlanT: LayerPlan[Any]](SampleRunner[Any, SampleOutcome]):
    """Carries out a :class:`LayerPlan`, whose workers return a :class:`SampleOutcome` and the encoded fields of each sample.

    Args:
        report: Called to display the progress.
    """

    label = "encoded"
    result_class = SampleOutcome

    def __init__(self, plan: PlanT, report: Callable[[Progress], None]) -> None:
        lease = lease_for_writing(plan.dataset, plan.command, plan.record.layer)
        super().__init__(plan.command, lease, plan.dataset, report, Progress(plan.samples, plan.samples_done))
        self.plan = plan
        self.sealed_blocks = frozenset[int]()
        """After :meth:`run`, the blocks that a finished earlier run had made, and that this one has not read."""

    def run(self) -> Progress:
        """Make every block that has no ledger fragment, mark the layer as complete, and return the final progress.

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
        """Check that the plan is still valid, make the missing blocks and complete the record. The lease must be held.

        The record is first saved as incomplete, so readers refuse the layer until the run has finished.
        """
        plan = self.plan
        # Between planning and taking the lease, a takedown may have removed samples, or a run with other settings may
        # have written blocks.
        base = DatasetRecord.load(plan.dataset)
        stored_record = load_earlier_layer(plan.dataset, plan.record.layer, base) or plan.record
        has_other_settings = stored_record.fingerprint != plan.record.fingerprint and has_blocks(
            plan.dataset, stored_record.layer
        )
        if has_other_settings or base.checksum != plan.base.checksum:
            raise UserError(f"{plan.dataset} has changed since this run was planned; run the same command again")

        self.sealed_blocks = find_sealed_blocks(stored_record, plan.done)
        try:
            self._remove_temporaries()
            plan.record.model_copy(update={"complete": False, "shards": (), "ledger": ()}).save(plan.dataset)
        except OSError as error:
            raise make_write_error(plan.dataset, error) from None

        if plan.left:
            self.process_blocks(plan.workers, plan.blocks_left(), self.make_deputy)

        # Raise if the lease was lost meanwhile, because another driver may then be writing this layer.
        self.watch.check()
        self._remove_temporaries()  # A writer may have died with its node.
        self._complete_record(stored_record)

    def verdict(self, result: SampleOutcome, /) -> Verdict:
        """Return how a result is counted. A failed or skipped sample has no fields to write."""
        if result.failure is not None:
            return Verdict.failed(result.failure, result.needs_recycling)
        return (
            Verdict("skipped", passed=False, needs_recycling=result.needs_recycling)
            if result.is_skipped
            else super().verdict(result)
        )

    def commit(self, block: int, results: list[SampleOutcome], payloads: list[Ref]) -> Ref:
        """Start the task that writes ``block``, and return a reference to its result, the size of the tar in bytes."""
        root = str(self.output.absolute())
        record = self.plan.record

        # `apply_placement` adds the Ray options that keep the task off the nodes which the run has excluded, and place
        # it on the preferred node, if one is set.
        return apply_placement(_write_block_task).remote(root, record.layer, block, results, payloads, record.run)

    def make_deputy(self) -> Self:
        """Return a copy of this runner for another node, with an absolute output path and without the lease."""
        deputy = copy_procedure_for_node(self)
        deputy.output = self.output.absolute()
        return deputy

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
            earlier_record: The record from before this run, which has these entries for the sealed blocks.
        """
        plan = self.plan
        sealed_files = {file.part: file for file in earlier_record.shards if file.part in self.sealed_blocks}
        files = list_layer_files(plan, sealed_files)
        fragment_checksums = tuple(
            earlier_record.ledger[block]
            if block in self.sealed_blocks
            else hashlib.sha256(read_bytes(layer_ledger_path(plan.dataset, plan.record.layer, block))).hexdigest()
            for block in plan.blocks
        )
        plan.record.model_copy(update={"complete": True, "shards": files, "ledger": fragment_checksums}).save(
            plan.dataset
        )


def _write_block(root: str, layer: str, block: int, results: list[SampleOutcome], payloads: list[Ref], run: str) -> int:
    """Write the tar, the index and finally the ledger fragment of one block. Return the size of the tar in bytes.

    Args:
        results: The outcome of each sample of the block.
        payloads: A reference to the encoded fields of each sample that has them. They are fetched one at a time.
        run: Identifies the settings and the base, for the fragment's metadata.
    """
    # Write nothing from a node that has not yet passed the check of what the run needs, such as access to the dataset.
    refuse_unchecked_node()
    encoded_ids = [result.clip_id for result in results if result.outcome == "encoded"]
    folder = location(root)
    layer_file = write_layer(
        folder, block, layer, ((key, executor.get(ref)) for key, ref in zip(encoded_ids, payloads, strict=True))
    )
    write_fragment(folder, layer, block, results, run)
    return layer_file.bytes


_write_block_task = Remote(_write_block, **WRITER_OPTIONS)
