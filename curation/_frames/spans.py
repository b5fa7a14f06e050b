"""Spans of frames: runs of a flag, and stretches in which a face is followed."""

import itertools

import numpy as np


def runs_of(flags: np.ndarray) -> list[tuple[int, int]]:
    """Maximal runs of True as ``(start, stop)``."""
    edges = np.flatnonzero(np.diff(np.concatenate([[0], np.asarray(flags, np.int8), [0]])))
    return [(int(a), int(b)) for a, b in zip(edges[::2], edges[1::2], strict=True)]


def stretches(found: np.ndarray, starts: np.ndarray, max_gap: int) -> list[tuple[int, int]]:
    """Stretches ``(start, stop)`` of frames that show the face without a gap longer than ``max_gap``.

    ``found[T]`` says where the face was followed. A True in ``starts[T]`` begins a new stretch, at a cut or a leap. Every
    stretch begins and ends with a frame in which the face was found.
    """
    result: list[tuple[int, int]] = []
    edges = [0, *[int(i) for i in np.flatnonzero(starts) if i > 0], len(found)]
    for low, high in itertools.pairwise(edges):
        seen = np.flatnonzero(found[low:high]) + low
        if not len(seen):
            continue
        groups = np.split(seen, np.flatnonzero(np.diff(seen) > max_gap + 1) + 1)
        result.extend((int(group[0]), int(group[-1]) + 1) for group in groups)
    return result


def _find_enclosing_range(times_s: np.ndarray, start_s: float, stop_s: float) -> range:
    """The positions of the ascending ``times_s`` between two times, and of the nearest one on either side."""
    first = max(0, int(times_s.searchsorted(start_s, side="right")) - 1)
    return range(first, min(int(times_s.searchsorted(stop_s, side="left")) + 1, len(times_s)))
