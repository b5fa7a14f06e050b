"""The value of one metric on one video, together with the number of frames on which it is based."""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from faceloom.host.messages.plural import pluralize

MIN_FRAMES = 8
"""The minimum number of frames for a score.

A score from fewer frames means nothing. For example, a head's rotation relative to its only frame is always perfect.
"""


@dataclass(frozen=True)
class Measure:
    """The value of one metric on one video.

    If it is based on fewer than :data:`MIN_FRAMES` frames, the value is discarded and ``reason`` says so.

    Attributes:
        value: The value in the unit that :mod:`faceloom.evaluation.metrics` states. A missing value is None, never 0.
        frames: The number of frames that could be measured.
        total: The number of frames that were considered, which for most metrics is all frames of the video.
        offset: How many frames later the other video was read, or None if no offset was searched for.
        reason: Why there is no value, or a remark about the value.
    """

    value: float | None
    frames: int
    total: int
    offset: int | None = None
    reason: str = ""

    def __post_init__(self) -> None:
        # A measure that already has no value and a reason keeps that reason.
        if self.frames < MIN_FRAMES and (self.value is not None or not self.reason):
            reason = f"{pluralize(self.frames, 'frame')} could be measured, but {MIN_FRAMES} are needed"
            object.__setattr__(self, "value", None)
            object.__setattr__(self, "reason", reason)

    @property
    def coverage(self) -> float | None:
        """The fraction of the considered frames that could be measured, or None if there are none."""
        return self.frames / self.total if self.total else None


def absent(reason: str, total: int = 0) -> Measure:
    """Return a measure that has no value, with the reason why."""
    return Measure(None, 0, total, reason=reason)


def mean_of(values: NDArray[np.float64], why_not: str, offset: int | None = None) -> Measure:
    """Return the mean of per-frame values ``[T]`` as a measure, skipping those that are not finite.

    Args:
        why_not: The reason to report if no frame has a value.
        offset: The time offset to record in the measure.
    """
    finite_values = values[np.isfinite(values)]
    if not len(finite_values):
        return Measure(None, 0, len(values), offset, why_not)
    return Measure(float(finite_values.mean()), len(finite_values), len(values), offset)
