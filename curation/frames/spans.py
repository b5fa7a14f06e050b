"""Find spans of frames, such as those in which a face is tracked without interruption.

A span is a half-open ``(start, stop)`` pair of indices.
"""

import itertools

import numpy as np


def find_tracked_spans(found: np.ndarray, starts: np.ndarray, max_gap: int) -> list[tuple[int, int]]:
    """Return the ``(start, stop)`` spans in which the face is tracked. Each begins and ends with a frame that shows it.

    Args:
        found: Whether the face was found in each frame, bool ``[T]``.
        starts: Whether each frame must begin a new span, as after a cut or a jump of the face, bool ``[T]``.
        max_gap: The longest run of frames without the face that a span may contain.
    """
    spans: list[tuple[int, int]] = []
    edges = [0, *[int(i) for i in np.flatnonzero(starts) if i > 0], len(found)]
    for start, stop in itertools.pairwise(edges):
        face_frames = np.flatnonzero(found[start:stop]) + start
        if not len(face_frames):
            continue
        groups = np.split(face_frames, np.flatnonzero(np.diff(face_frames) > max_gap + 1) + 1)
        spans.extend((int(group[0]), int(group[-1]) + 1) for group in groups)
    return spans


def find_enclosing_range(times_s: np.ndarray, start_s: float, stop_s: float) -> range:
    """Return the smallest range of indices into the ascending ``times_s`` that encloses two times, as far as possible.

    It covers the times in between, and the nearest one at or beyond each end.
    """
    first = max(0, int(times_s.searchsorted(start_s, side="right")) - 1)
    return range(first, min(int(times_s.searchsorted(stop_s, side="left")) + 1, len(times_s)))
