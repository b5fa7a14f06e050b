"""A number measured on one video, and how many of its frames it covers."""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from faceloom.host._plural import pluralize

LEAST_FRAMES = 8
"""A score from fewer frames means nothing: the turn of a head since its only frame, for example, is always perfect."""


@dataclass(frozen=True)
class Measure:
    """``value`` over ``frames`` of the video's ``total`` frames, in the unit that :mod:`faceloom.evaluation.metrics` states.

    If there is no value, it is None, never 0, and ``reason`` says why. ``offset`` is by how many frames later the other video
    was read, if an offset was searched for. With fewer than :data:`LEAST_FRAMES` frames, it has no value and says so.
    """

    value: float | None
    frames: int
    total: int
    offset: int | None = None
    reason: str = ""

    def __post_init__(self) -> None:
        if self.frames < LEAST_FRAMES and (self.value is not None or not self.reason):
            reason = f"{pluralize(self.frames, 'frame')} could be measured, but {LEAST_FRAMES} are needed"
            object.__setattr__(self, "value", None)
            object.__setattr__(self, "reason", reason)

    @property
    def coverage(self) -> float | None:
        """``frames`` divided by ``total``; None for a video without frames."""
        return self.frames / self.total if self.total else None


def absent(reason: str, total: int = 0) -> Measure:
    """A measure without a value."""
    return Measure(None, 0, total, reason=reason)


def mean_of(values: NDArray[np.float64], why_not: str, offset: int | None = None) -> Measure:
    """The mean of ``values[T]`` over the frames that are not NaN; if all are, no value, with the reason ``why_not``."""
    known = values[np.isfinite(values)]
    if not len(known):
        return Measure(None, 0, len(values), offset, why_not)
    return Measure(float(known.mean()), len(known), len(values), offset)
