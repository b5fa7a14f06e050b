"""The counters that say how far a training run has come, which each checkpoint stores."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any, Self


@dataclass(frozen=True)
class Position:
    """The progress of a run. Together with the weights, the seed and the data plan, it determines the rest of the run."""

    stage: int = 0
    """The index of the current stage."""
    stage_step: int = 0
    """The number of optimizer steps done in this stage."""
    step: int = 0
    """The number of optimizer steps done in the whole run."""
    consumed: int = 0
    """The number of samples of the data plan that all ranks together have consumed."""

    def after_step(self, samples: int) -> Self:
        """Return the position after one more optimizer step, whose global batch size is ``samples``."""
        return replace(self, stage_step=self.stage_step + 1, step=self.step + 1, consumed=self.consumed + samples)

    def next_stage(self) -> Self:
        """Return the position at the start of the next stage, which continues at the same point of the data plan."""
        return replace(self, stage=self.stage + 1, stage_step=0)

    def facts(self) -> dict[str, int]:
        """Return the counters as a dictionary, for the facts of a checkpoint."""
        return asdict(self)

    @classmethod
    def of(cls, facts: Mapping[str, Any]) -> Self:
        """Restore a position from the metadata of a checkpoint. This is the inverse of :meth:`facts`."""
        return cls(**{name: int(facts[name]) for name in cls.__dataclass_fields__})
