"""Call a measure on the stored samples of a dataset, in a worker."""

from collections.abc import Mapping
from dataclasses import dataclass, field

import cv2

from faceloom.curation.measure.loading.own import DeclaredMeasure, worker_device
from faceloom.curation.measure.stored_window import StoredSample, StoredWindow
from faceloom.runtime.failures import Failure
from faceloom.runtime.pools.memory_limit import resident_mib
from faceloom.shards.derivation.samples import describe_failure
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig, attempts
from faceloom.weights.node_models import bring_to_node


@dataclass(frozen=True)
class MeasureResult:
    """The result of measuring one sample.

    Attributes:
        statistics: The numbers, texts or packed vector, by column. It is empty if the sample failed.
        needs_recycling: Whether the worker uses so much memory that it should be replaced.
    """

    clip_id: str
    statistics: Mapping[str, float | str | bytes] = field(default_factory=dict)
    failure: Failure | None = None
    needs_recycling: bool = False


class MeasureWorker:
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

    def process(self, sample: StoredSample) -> tuple[MeasureResult, None]:
        """Measure one sample, and return its result, which holds the error if one was raised.

        The second value is always None, because a measure has no fields to write.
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
            return MeasureResult(sample.clip_id, failure=describe_failure(self._root, self._measure.name, error)), None
        return MeasureResult(
            sample.clip_id, {**statistics, **texts}, needs_recycling=resident_mib() > self._recycle_mib
        ), None
