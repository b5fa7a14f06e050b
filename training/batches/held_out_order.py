"""Read held-out (validation) samples in a fixed random order."""

from collections.abc import Sequence
from functools import cached_property
from typing import Any

import numpy as np

from faceloom.shards.plan import permutation
from faceloom.training.batches.datasets import HeldOut
from faceloom.training.batches.prepared import PreparedBatch


class ShuffledHeldOut(HeldOut):
    """A held-out dataset whose sample indices are permuted, in the same way in every run.

    It is used when the validation samples are split off from a training dataset without being copied. Validation takes
    the first samples, which in the stored order would all come from one video.
    """

    @cached_property
    def _order(self) -> list[int]:
        """The index in the unshuffled dataset for each shuffled index."""
        # The two constants are the permutation's seed. `faceloom shards repack --shuffle 0`, which makes a shuffled
        # copy of a dataset, uses the same ones.
        return list(map(int, permutation(len(self), "repack", 0)))

    def prepared(self, numbers: Sequence[int], timestep: int) -> PreparedBatch:
        """Return the samples at the given shuffled indices as a batch, with fixed noise for ``timestep``."""
        return super().prepared([self._order[number] for number in numbers], timestep)

    def frames(self, number: int) -> np.ndarray:
        """Return the frames of the sample at a shuffled index, as uint8 RGB ``[49, 480, 720, 3]``."""
        return super().frames(self._order[number])

    def reference(self, number: int) -> np.ndarray:
        """Return the reference frame of the sample at a shuffled index, as uint8 RGB ``[480, 720, 3]``."""
        return super().reference(self._order[number])

    def read_id(self, number: int) -> str | None:
        """Return the id of the sample at a shuffled index."""
        return super().read_id(self._order[number])

    def read_landmarks(self, number: int) -> dict[str, Any]:
        """Return the fields from which the landmarks of the sample at a shuffled index are drawn."""
        return super().read_landmarks(self._order[number])
