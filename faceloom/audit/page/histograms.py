"""Histograms of a statistic over all rows of a ledger, with kept rows counted separately and round bin edges."""

from collections.abc import Iterable
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt

_BINS = 40
_TAIL = 0.002
_LEAST_HELD = 32_768
"""So many values are held of either end. That is the whole tail of up to 16 million."""
_LEAST_WIDTH = 1e-300  # below this, powers of ten are imprecise or 0


@dataclass(frozen=True)
class Histogram:
    """``kept[n]`` and ``others[n]`` count the rows in bins of width ``step``, starting at ``low``.

    The first and last bin include ``below`` and ``above`` rows that lie beyond them. ``whole`` means that each bin stands for
    one whole number, its lower edge. Rows without a value are not counted.
    """

    low: float
    step: float
    kept: list[int]
    others: list[int]
    below: int
    above: int
    whole: bool


def histogram(
    values: npt.NDArray[np.float64], kept: npt.NDArray[np.bool_], shown: Iterable[float] = (), countable: bool = False
) -> Histogram | None:
    """The histogram of ``values[N]``, wide enough to include the numbers ``shown``; None if no row has a value.

    It spans all but the outermost 0.2 % at either end. ``countable`` values that are all whole numbers get one bin per
    number, unless they spread too far.
    """
    counting = _HistogramBuilder(shown, countable)
    counting.survey(values)
    counting.count(values, kept)
    return counting.histogram


class _HistogramBuilder:
    """A :func:`histogram` of values that come in batches. All go to :meth:`survey`, and then all to :meth:`count`.

    Counts are always exact. Above 16 million values, the span may be narrower if most outliers come early.
    """

    def __init__(self, shown: Iterable[float], countable: bool) -> None:
        self.histogram: Histogram | None = None
        self._shown = [mark for mark in shown if np.isfinite(mark)]
        self._whole = countable
        self._ends: list[npt.NDArray[np.float64]] = []
        self._seen = self._held = 0

    def include_in_range(self, marks: Iterable[float]) -> None:
        ends = sorted(filter(np.isfinite, [*self._shown, *marks]))
        self._shown = ends[:1] + ends[-1:]
        self._whole &= all(each == round(each) for each in ends)

    def survey(self, values: npt.NDArray[np.float64]) -> None:
        values = values[np.flatnonzero(np.isfinite(values))]  # faster than a mask with scattered gaps
        self._whole = self._whole and bool(np.all(values == np.rint(values)))
        self._ends.append(values)
        self._seen += len(values)
        self._held += len(values)
        most = max(_LEAST_HELD, int(_TAIL * self._seen) + 1)
        if self._held > 4 * most:
            held = np.concatenate(self._ends)
            held.partition(most)
            held[most:].partition(-most)
            self._ends, self._held = [held[:most].copy(), held[-most:].copy()], 2 * most

    def count(self, values: npt.NDArray[np.float64], kept: npt.NDArray[np.bool_]) -> None:
        if not self._seen:
            return
        was = self.histogram or self._make_empty_histogram()
        measured = np.flatnonzero(np.isfinite(values))
        values = values[measured]
        bins = len(was.kept)
        place = np.clip(np.floor((values - was.low) / was.step), 0, bins - 1).astype(np.int64)
        others, own = np.bincount(place + bins * kept[measured], minlength=2 * bins).reshape(2, bins)
        self.histogram = replace(
            was,
            kept=(own + was.kept).tolist(),
            others=(others + was.others).tolist(),
            below=was.below + int(np.count_nonzero(values < was.low)),
            above=was.above + int(np.count_nonzero(values >= was.low + bins * was.step)),
        )

    def _make_empty_histogram(self, most: float = np.inf) -> Histogram:
        held = np.sort(np.concatenate(self._ends))
        tail = int(_TAIL * self._seen)
        self._ends.clear()
        marks = [held[tail], held[-1 - tail], *self._shown]
        low = float(min(marks))
        high = min(most, float(max(marks)))
        if 0 <= low < 0.5 * high:
            low = 0.0
        width = (high - low if high > low else abs(high)) / _BINS
        step = round_step(width if width > _LEAST_WIDTH else 0.1)
        whole = bool(self._whole and step <= 1)
        step = 1.0 if whole else step
        first = np.floor(low / step) * step
        low = first if first <= low else first - step  # the product may be rounded up, beyond the lowest value
        bins = int(np.floor((high - low) / step)) + 1
        return Histogram(float(low), step, [0] * bins, [0] * bins, 0, 0, whole)


def round_step(at_least: float) -> float:
    """The smallest number of the form 1, 2 or 5 times a power of ten that is at least ``at_least`` > 0."""
    power = float(10 ** np.floor(np.log10(at_least)))
    for digit in (1, 2, 5):
        if digit * power >= at_least * (1 - 1e-9):
            return float(f"{digit * power:.0e}")
    return float(f"{10 * power:.0e}")
