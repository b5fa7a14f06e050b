"""Call a user's layer on the stored samples of a dataset, in a worker."""

from dataclasses import replace
from typing import Any

import cv2

from faceloom.curation.measure.layer import Layer
from faceloom.curation.measure.loading.code import locate_user_error
from faceloom.curation.measure.loading.own import DeclaredMeasure, worker_device
from faceloom.curation.measure.stored_window import StoredSample, StoredWindow
from faceloom.features.arrays.values import encode_arrays
from faceloom.runtime.failures import Failure, message_of
from faceloom.runtime.pools.memory_limit import resident_mib
from faceloom.shards.derivation.layer_ledger import SampleOutcome
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig, attempts
from faceloom.weights.node_models import bring_to_node

_MAX_MESSAGE_LENGTH = 1000
"""The number of characters that are kept of an error's message, which may hold a whole printed array."""


class OwnLayerWorker:
    """Loads a user's layer once, and computes its arrays for samples of the dataset at ``root``.

    Args:
        recycle_mib: The worker asks to be replaced once its resident memory has grown by this many MiB since the layer
            was loaded. The models do not count, or a large one would be loaded again after every sample.
    """

    def __init__(self, root: str, declared: DeclaredMeasure, storage: StorageConfig, recycle_mib: int) -> None:
        cv2.setNumThreads(1)  # The workers already run in parallel.
        self._name = declared.declaration.name
        bring_to_node(dict.fromkeys(declared.models, f"layers.{self._name}"))
        layer = declared.open(worker_device()).measure
        assert isinstance(layer, Layer)
        self._layer = layer
        self._root = location(root)
        self._storage = storage
        self._max_resident_mib = resident_mib() + recycle_mib

    def process(self, sample: StoredSample) -> tuple[SampleOutcome, dict[str, bytes] | None]:
        """Return the outcome of one sample and its encoded fields, which are None if it has failed or was skipped."""
        fields = None
        try:
            with attempts(self._storage):
                window = StoredWindow(self._root, sample)
                with window.expose_read_errors():
                    results = self._layer(window)
            if results is not None:
                fields = encode_arrays(self._layer, results, window.length)
            outcome = SampleOutcome(sample.clip_id, is_skipped=fields is None)
        except (Exception, SystemExit) as error:
            outcome = SampleOutcome(sample.clip_id, self._describe_failure(error))
        return replace(outcome, needs_recycling=resident_mib() > self._max_resident_mib), fields

    def _describe_failure(self, error: Any) -> Failure:
        """Convert the exception that is being handled to a failure, whose message ends with the user's line of code.

        An error for which the machine is to blame is raised again, so that another worker tries the sample.
        """
        # The message is stored, so remove the dataset's path, which changes when the dataset is copied.
        message = " ".join(message_of(error).replace(f"{self._root}/", "").split())[:_MAX_MESSAGE_LENGTH]
        message += locate_user_error(self._layer, error)

        # Blaming the sample keeps this worker, and with it the loaded models. Parquet cannot hold a lone surrogate.
        return Failure.of(error, self._name, message.encode(errors="replace").decode(), of_item=True)
