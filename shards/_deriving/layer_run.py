"""A run that makes a layer: one pool of workers, and one tar and one ledger fragment per part of the base layer.

Each sample goes to a worker. When all samples of a part are done or have failed, the run writes the part's tar and then its
ledger fragment, which commits the part. :mod:`faceloom.runtime.engine` handles calls, lost workers and memory.
"""

import hashlib
from abc import abstractmethod
from collections.abc import Callable
from typing import Any, Generic, Self, TypeVar

import ray

from faceloom.errors import UserError
from faceloom.runtime._dealing.crew import copy_procedure_for_node
from faceloom.runtime._nodes.placing import apply_placement
from faceloom.runtime._nodes.roster import refuse_unchecked_node
from faceloom.runtime._runner import SinglePoolRunner, make_write_error
from faceloom.runtime.engine import _WRITER_OPTIONS, Engine
from faceloom.runtime.failures import Failure
from faceloom.runtime.progress import Progress
from faceloom.shards._deriving.layer_ledger import write_fragment
from faceloom.shards._deriving.layer_plan import LayerPlan, begun, has_parts, layer_files
from faceloom.shards._deriving.layer_work import BaseSample, Encoded
from faceloom.shards._format.leases import lease_for_writing
from faceloom.shards._format.writer import write_layer
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
from faceloom.shards.layers import layer_ledger_path, layer_record_path
from faceloom.storage._whole_files import is_temporary, read_bytes
from faceloom.storage.location import location

PlanT = TypeVar("PlanT", bound=LayerPlan)

AGAIN = "delete the ledger fragment of its part and run the same command again"


class LayerRunner(SinglePoolRunner[BaseSample, Encoded], Generic[PlanT]):
    """Carries out a :class:`LayerPlan` on the Ray cluster that this process is connected to."""

    _command: str
    """For lease, log and metrics."""
    _label = "encoded"

    def __init__(self, plan: PlanT, workers: int, report: Callable[[Progress], None]) -> None:
        lease = lease_for_writing(plan.dataset, self._command, plan.record.layer)
        super().__init__(self._command, lease, plan.dataset, report, Progress(plan.samples, plan.samples_done))
        self._plan = plan
        self._workers = workers

    def run(self) -> Progress:
        """Make every part that has no ledger fragment, then seal the layer. Returns the final progress.

        Raises :class:`UserError` if another driver is writing this layer, if workers cannot start, if the base layer cannot
        be read, or if this layer cannot be written. What was committed stays, and the same command resumes from there.
        """
        with self._watch:
            self._run()
        return self.progress

    def _run(self) -> None:
        plan = self._plan
        # Between plan and lease, there may have been a takedown, or a run with other settings.
        base = DatasetRecord.load(plan.dataset)
        stored = begun(plan.dataset, plan.record.layer, base) or plan.record
        foreign = stored.fingerprint != plan.record.fingerprint and has_parts(plan.dataset, stored.layer)
        if foreign or base.checksum != plan.base.checksum:
            raise UserError(f"{plan.dataset} has changed since this run was planned; run the same command again")
        try:
            self._remove_temporaries()
            plan.record.model_copy(update={"complete": False, "shards": (), "ledger": ()}).save(plan.dataset)
        except OSError as error:
            raise make_write_error(plan.dataset, error) from None
        if len(plan.done) < len(plan.parts):
            self._engine().run()
        self._watch.check()
        self._remove_temporaries()  # a writer may have died with its node
        self._seal()

    def identity(self, sample: BaseSample) -> str:
        """The sample's clip id."""
        return sample.clip_id

    def _make_failed_result(self, sample: BaseSample, failure: Failure) -> Encoded:
        return Encoded(sample.clip_id, failure)

    def _commit(self, part: int, results: list[Encoded], payloads: list[ray.ObjectRef]) -> ray.ObjectRef:
        root = str(self._output.absolute())
        record = self._plan.record
        return apply_placement(_write_part_task).remote(root, record.layer, part, results, payloads, record.run)

    def _make_deputy(self) -> Self:
        deputy = copy_procedure_for_node(self)
        deputy._output = self._output.absolute()
        return deputy

    @abstractmethod
    def _engine(self) -> Engine[BaseSample, Encoded]:
        """The engine with its one pool, whose workers return an :class:`Encoded` and the encoded fields."""

    def _remove_temporaries(self) -> None:
        """Delete what an interrupted run left of this layer. Another layer may be being written at the same time."""
        plan = self._plan
        layer = plan.record.layer
        ledger = layer_ledger_path(plan.dataset, layer, 0).parent
        leftovers = [*(plan.dataset / SHARD_FOLDER).glob(f".part-*.{layer}.*"), *ledger.glob(".part-*")]
        leftovers += layer_record_path(plan.dataset, layer).parent.glob(f".{layer}.json.*")
        for path in leftovers:
            if is_temporary(path):
                path.unlink(missing_ok=True)

    def _seal(self) -> None:
        plan = self._plan
        files = layer_files(plan)
        fragments = [layer_ledger_path(plan.dataset, plan.record.layer, part) for part in plan.parts]
        ledger = tuple(hashlib.sha256(read_bytes(fragment)).hexdigest() for fragment in fragments)
        plan.record.model_copy(update={"complete": True, "shards": files, "ledger": ledger}).save(plan.dataset)


def _write_part(
    root: str, layer: str, part: int, results: list[Encoded], payloads: list[ray.ObjectRef], run: str
) -> int:
    """Write the tar, the index and finally the ledger fragment of one part. Returns the size of the tar in bytes.

    Fields are fetched one sample at a time.
    """
    refuse_unchecked_node()
    encoded = [result.clip_id for result in results if result.failure is None]
    folder = location(root)
    made = write_layer(folder, part, layer, ((key, ray.get(ref)) for key, ref in zip(encoded, payloads, strict=True)))
    write_fragment(folder, layer, part, results, run)
    return made.bytes


_write_part_task: Any = ray.remote(**_WRITER_OPTIONS)(_write_part)
