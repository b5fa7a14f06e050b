"""Summarise per-frame values, which are NaN in frames without a face.

Unlike ``np.nanpercentile`` and ``np.nanmedian``, these functions do not warn if no frame has a value.
"""

import numpy as np


def percentile(values: np.ndarray, percent: float) -> float:
    """Return a percentile of those ``values[N]`` that are not NaN, interpolated in float64. NaN if there are none."""
    known_values = values[~np.isnan(values)].astype(np.float64)
    return float(np.percentile(known_values, percent)) if len(known_values) else float("nan")


def median(values: np.ndarray) -> float:
    """Return the median of those ``values[N]`` that are not NaN, or NaN if there are none."""
    known_values = values[~np.isnan(values)]
    return float(np.median(known_values)) if len(known_values) else float("nan")
