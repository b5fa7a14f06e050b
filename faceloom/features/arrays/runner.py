"""Carry out an :class:`OwnLayerPlan`, and stop early if the user's code fails on every sample."""

from typing import Any

from faceloom.errors import UserError
from faceloom.features.arrays.plan import OwnLayerPlan
from faceloom.shards.derivation.layer_ledger import SampleOutcome
from faceloom.shards.derivation.layer_runner import LayerRunner

_MAX_FIRST_FAILURES = 20
"""The run of a layer that has no samples yet ends if this many fail before any has worked."""


class OwnLayerRunner(LayerRunner[OwnLayerPlan]):
    """Computes a user's layer, and counts the samples that fail before the first has worked."""

    _num_first_failures = 0
    _has_worked = False

    def decided(self, item: Any, result: SampleOutcome, /) -> None:
        """Log a failed sample. Raise :class:`UserError` if a new layer seems to fail on all samples."""
        super().decided(item, result)
        self._has_worked |= result.failure is None
        if result.failure is not None and not self._has_worked and not self.plan.has_samples:
            self._num_first_failures += 1
            if self._num_first_failures >= _MAX_FIRST_FAILURES:
                raise UserError(
                    f"the layer {self.plan.name} failed on its first {_MAX_FIRST_FAILURES} samples, most recently "
                    f"with {result.failure.error}: {result.failure.message}; fix it, or return None for such samples"
                )
