"""Rank the tracks of several datasets by quality, to say which of two copies is the better one.

A build ranks its own tracks in ``choice.py``, with values that a repack does not have.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Ints


def rank_tracks(tracks: pa.Table) -> Ints:
    """Return the rank of each track, which is 0 for the best. It does not depend on the order of the rows.

    The largest face wins, in steps of half an octave. Ties go to the highest frame rate, then the most samples, and
    then the sharpest face.

    Args:
        tracks: Rows with ``clip_id``, ``source``, ``face_px``, ``fps``, ``samples`` and ``sharpness``.
    """
    # `lexsort` sorts by its last key first, and the keys are negated so that larger is better.
    face_px = np.nan_to_num(tracks["face_px"].to_numpy(), nan=1.0)
    best_first = np.lexsort(
        (
            np.argsort(sort_by_id(tracks)),
            -np.nan_to_num(tracks["sharpness"].to_numpy()),
            -tracks["samples"].to_numpy(),
            -np.round(np.nan_to_num(tracks["fps"].to_numpy())),
            -np.round(2 * np.log2(np.maximum(face_px, 1.0))),
        )
    )
    return np.argsort(best_first)


def sort_by_id(tracks: pa.Table) -> Ints:
    """Return the indices that sort tracks by id and then by source, which does not depend on the order of the datasets."""
    return np.asarray(pc.sort_indices(tracks, [("clip_id", "ascending"), ("source", "ascending")]), np.int64)
