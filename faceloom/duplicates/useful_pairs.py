"""Restrict a build's search for copies to the pairs of tracks of which at least one has samples.

Two unsampled tracks neither replace nor connect anything. Comparing them would take quadratic time if many videos show the
same rejected footage, such as a channel's intro.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from faceloom.array_types import Flags, Ints
from faceloom.duplicates.copies import find_alignments, to_array
from faceloom.duplicates.tracks import factorize_sources, join_signatures


def mask_sampled(tracks: pa.Table) -> Flags:
    """Return a mask of the tracks that have samples."""
    return np.asarray(pc.list_value_length(tracks["samples"]), np.int64) > 0


def align_useful_pairs(tracks: pa.Table, is_host: Flags | None = None, *, pairwise: bool = False) -> Ints:
    """Return the sorted alignments ``[N, 4]`` of the pairs in which a track has samples, by the tracks' row numbers.

    Args:
        is_host: A mask of the tracks. If given, only pairs of a track in the mask and one outside it are found.
        pairwise: See :func:`faceloom.duplicates.copies.find_alignments`.
    """
    is_sampled = mask_sampled(tracks)
    everything = np.ones(len(tracks), bool)

    # Each search has a mask of its tracks, and may have a mask of one side of its pairs.
    searches: list[tuple[Flags, Flags | None]]
    if is_host is None:
        searches = [(is_sampled, None), (everything, is_sampled)]
    else:
        searches = [(is_sampled | is_host, is_host), (is_sampled == is_host, is_host)]

    sources = factorize_sources(tracks)
    results = [to_array([])]
    for is_included, is_one_side in searches:
        rows = np.flatnonzero(is_included)
        side = None if is_one_side is None else is_one_side[rows]
        if len(np.unique(sources[rows])) > 1 and (side is None or 0 < side.sum() < len(rows)):
            signatures = join_signatures(tracks.filter(is_included))
            alignments = to_array(find_alignments(signatures, sources[rows], side, pairwise=pairwise))
            alignments[:, :2] = rows[alignments[:, :2]]
            results.append(alignments)
    found = np.concatenate(results)
    return found[np.lexsort((found[:, 1], found[:, 0]))]
