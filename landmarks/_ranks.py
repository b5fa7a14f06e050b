"""Percentiles and medians of the few values of a window.

They have the same bits as NumPy's, which spends far longer on preparing than on sorting so few values.
"""

from typing import Any

import numpy as np


def percentile(values: np.ndarray, percent: float) -> float:
    """As ``np.nanpercentile`` of float64 ``values[N]``. NaN if all are."""
    known = _ascending(values).tolist()
    return float(interpolate_percentile(known, percent)) if known else float("nan")


def median(values: np.ndarray) -> float:
    """As ``np.nanmedian`` of ``values[N]``, float32 or float64. NaN if all are."""
    known = _ascending(values)
    return float(_middle(known)) if len(known) else float("nan")


def column_medians(values: np.ndarray) -> np.ndarray:
    """As ``np.median(values, axis=0)`` of finite ``values[N, ...]``, float32 or float64."""
    rows = values.T.copy()  # sorting is much faster along the last axis
    rows.sort()
    return _middle(rows.T)


def interpolate_percentile(values: Any, percent: float) -> Any:
    """As ``np.percentile(values, percent, axis=0)`` of finite ``values[N, ...]`` that ascend along that axis."""
    position = (len(values) - 1) * (percent / 100)
    below = int(position)
    low = values[below]
    high = values[min(below + 1, len(values) - 1)]
    share = position - below
    return low + (high - low) * share if share < 0.5 else high - (high - low) * (1 - share)


def _ascending(values: np.ndarray) -> np.ndarray:
    known = values[~np.isnan(values)]
    known.sort()
    return np.asarray(known)


def _middle(values: np.ndarray) -> np.ndarray:
    # NumPy's sum begins with 0, which turns -0 into 0.
    return np.asarray((0 + values[(len(values) - 1) // 2] + values[len(values) // 2]) / 2)
