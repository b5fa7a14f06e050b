"""Compute percentiles and medians of small arrays, such as the per-frame values of one short clip.

The results are bit-identical to NumPy's. For so few values, NumPy spends far longer on preparation than on sorting.
"""

from typing import Any

import numpy as np


def percentile(values: np.ndarray, percent: float) -> float:
    """Return ``np.nanpercentile`` of float64 ``values[N]``, or NaN if all values are NaN."""
    sorted_values = _sort_without_nan(values).tolist()
    return float(interpolate_percentile(sorted_values, percent)) if sorted_values else float("nan")


def median(values: np.ndarray) -> float:
    """Return ``np.nanmedian`` of float32 or float64 ``values[N]``, or NaN if all values are NaN."""
    sorted_values = _sort_without_nan(values)
    return float(_take_sorted_median(sorted_values)) if len(sorted_values) else float("nan")


def column_medians(values: np.ndarray) -> np.ndarray:
    """Return ``np.median(values, axis=0)`` for finite float32 or float64 ``values[N, ...]``."""
    rows = values.T.copy()  # Sorting is much faster along the last axis.
    rows.sort()
    return _take_sorted_median(rows.T)


def interpolate_percentile(values: Any, percent: float) -> Any:
    """Return ``np.percentile(values, percent, axis=0)`` for finite ``values[N, ...]`` that are already sorted along
    that axis.
    """
    position = (len(values) - 1) * (percent / 100)
    lower_index = int(position)
    low = values[lower_index]
    high = values[min(lower_index + 1, len(values) - 1)]
    fraction = position - lower_index

    # Interpolate from the nearer end, as NumPy does, to get the same rounding.
    return low + (high - low) * fraction if fraction < 0.5 else high - (high - low) * (1 - fraction)


def _sort_without_nan(values: np.ndarray) -> np.ndarray:
    """Return the values that are not NaN, in ascending order."""
    valid_values = values[~np.isnan(values)]
    valid_values.sort()
    return np.asarray(valid_values)


def _take_sorted_median(values: np.ndarray) -> np.ndarray:
    """Return the median along the first axis of values that are sorted along it."""
    # NumPy's sum begins with 0, which turns -0 into 0. Add 0 here too, to get the same bits.
    return np.asarray((0 + values[(len(values) - 1) // 2] + values[len(values) // 2]) / 2)
