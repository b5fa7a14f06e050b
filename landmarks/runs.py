"""Find the runs of consecutive frames for which a flag is set."""

import numpy as np


def find_runs(flags: np.ndarray) -> list[tuple[int, int]]:
    """Return the maximal runs of True in ``flags``, as half-open ``(start, stop)`` pairs."""
    edges = np.flatnonzero(np.diff(np.concatenate([[0], np.asarray(flags, np.int8), [0]])))
    return [(int(start), int(stop)) for start, stop in zip(edges[::2], edges[1::2], strict=True)]
