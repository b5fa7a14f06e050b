"""Compute histograms with round bin edges for the audit page, counting kept rows and other rows separately.

The values are one statistic of all rows of the ledger. They may arrive in batches.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt

_TARGET_BINS = 40
"""The approximate number of bins. Rounding up the bin width usually gives fewer."""
_TAIL_FRACTION = 0.002
"""The fraction of the values at either end that may lie outside a histogram's range."""
_MIN_TAIL_VALUES = 32_768
"""At least this many of the lowest and of the highest values are remembered. That is the whole tail of up to 16 million
values.
"""
_MIN_BIN_WIDTH = 1e-300
"""Below this bin width, powers of ten are imprecise or 0."""


@dataclass(frozen=True)
class Histogram:
    """The counts of a statistic in bins of equal width. Rows without a finite value are not counted.

    Attributes:
        low: The lower edge of the first bin.
        step: The width of a bin.
        kept: The number of kept rows in each bin.
        others: The number of other rows in each bin.
        below: The number of rows below the range. They are included in the first bin.
        above: The number of rows above the range. They are included in the last bin.
        whole: Whether each bin stands for one integer, its lower edge.
    """

    low: float
    step: float
    kept: list[int]
    others: list[int]
    below: int
    above: int
    whole: bool


class HistogramBuilder:
    """Builds a histogram from values that arrive in batches.

    Pass every batch to :meth:`survey`, which finds the range, and then every batch to :meth:`count`. The counts are
    exact. With more than 16 million values, the range may be narrower than usual if most outliers come early.

    Args:
        shown: Numbers that the range must include, such as thresholds.
        countable: If all values are integers, give each integer its own bin, unless they spread too far.

    Attributes:
        histogram: The result so far. It is None before :meth:`count`, and if no value is finite.
    """

    def __init__(self, shown: Iterable[float], countable: bool) -> None:
        self.histogram: Histogram | None = None
        self._required_marks = [mark for mark in shown if np.isfinite(mark)]
        self._is_integral = countable
        self._ends: list[npt.NDArray[np.float64]] = []
        self.num_values = self._num_buffered = 0

    def include_in_range(self, marks: Iterable[float]) -> None:
        """Make the range include these numbers too. Call it before :meth:`count`."""
        sorted_marks = sorted(filter(np.isfinite, [*self._required_marks, *marks]))
        self._required_marks = sorted_marks[:1] + sorted_marks[-1:]
        self._is_integral &= all(mark == round(mark) for mark in sorted_marks)

    def survey(self, values: npt.NDArray[np.float64]) -> None:
        """Record the extreme values of a batch, in the first pass."""
        values = values[np.flatnonzero(np.isfinite(values))]  # Indexing is faster than a mask with scattered gaps.
        self._is_integral = self._is_integral and bool(np.all(values == np.rint(values)))
        self._ends.append(values)
        self.num_values += len(values)
        self._num_buffered += len(values)

        # Only the two tails are needed to find the range, so discard the middle from time to time.
        tail_size = max(_MIN_TAIL_VALUES, int(_TAIL_FRACTION * self.num_values) + 1)
        if self._num_buffered > 4 * tail_size:
            buffered_values = np.concatenate(self._ends)
            buffered_values.partition(tail_size)
            buffered_values[tail_size:].partition(-tail_size)
            self._ends = [buffered_values[:tail_size].copy(), buffered_values[-tail_size:].copy()]
            self._num_buffered = 2 * tail_size

    def count(self, values: npt.NDArray[np.float64], kept: npt.NDArray[np.bool_]) -> None:
        """Add a batch of values to :attr:`histogram`, in the second pass. ``kept`` is a mask of the kept rows."""
        if not self.num_values:
            return
        previous = self.histogram or self.make_empty_histogram()
        finite_indices = np.flatnonzero(np.isfinite(values))
        values = values[finite_indices]
        num_bins = len(previous.kept)
        bin_indices = np.clip(np.floor((values - previous.low) / previous.step), 0, num_bins - 1).astype(np.int64)

        # Count both groups at once, by moving the kept rows into a second set of bins.
        other_counts, kept_counts = np.bincount(
            bin_indices + num_bins * kept[finite_indices], minlength=2 * num_bins
        ).reshape(2, num_bins)
        self.histogram = replace(
            previous,
            kept=(kept_counts + previous.kept).tolist(),
            others=(other_counts + previous.others).tolist(),
            below=previous.below + int(np.count_nonzero(values < previous.low)),
            above=previous.above + int(np.count_nonzero(values >= previous.low + num_bins * previous.step)),
        )

    def make_empty_histogram(self, max_value: float = np.inf) -> Histogram:
        """Choose the bins from the surveyed values, and return a histogram with zero counts.

        It can be called only once, because it frees the surveyed values.

        Args:
            max_value: A cap on the highest value that the range has to include.
        """
        sorted_values = np.sort(np.concatenate(self._ends))
        tail_size = int(_TAIL_FRACTION * self.num_values)
        self._ends.clear()
        marks = [sorted_values[tail_size], sorted_values[-1 - tail_size], *self._required_marks]
        low = float(min(marks))
        high = min(max_value, float(max(marks)))

        # Start at 0 if that less than doubles the range.
        if 0 <= low < 0.5 * high:
            low = 0.0

        # If all values are equal, their magnitude stands in for the range. If that is 0 too, a bin is 0.1 wide.
        width = (high - low if high > low else abs(high)) / _TARGET_BINS
        step = round_step(width if width > _MIN_BIN_WIDTH else 0.1)
        is_integral = bool(self._is_integral and step <= 1)
        step = 1.0 if is_integral else step
        first_edge = np.floor(low / step) * step
        # The product may have been rounded up beyond the lowest value.
        low = first_edge if first_edge <= low else first_edge - step
        num_bins = int(np.floor((high - low) / step)) + 1
        return Histogram(float(low), step, [0] * num_bins, [0] * num_bins, 0, 0, is_integral)


def round_step(at_least: float) -> float:
    """Return the smallest number of the form 1, 2 or 5 times a power of ten that is not below the positive ``at_least``."""
    power = float(10 ** np.floor(np.log10(at_least)))
    for digit in (1, 2, 5):
        if digit * power >= at_least * (1 - 1e-9):
            return float(f"{digit * power:.0e}")
    return float(f"{10 * power:.0e}")
