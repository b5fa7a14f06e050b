"""Lets windows that follow each other share one pass of the decoder, where no frames are left in memory from the analysis."""

from collections.abc import Iterable

import numpy as np

from faceloom.curation.footage.video import FrameReader

_NEAR_S = 5.0  # decoding a longer gap usually costs more than beginning again at a key frame


def read_ahead(reader: FrameReader, pts_s: np.ndarray, wanted: np.ndarray, following: Iterable[np.ndarray]) -> None:
    """Have ``reader`` keep frames of the ``following`` windows when it decodes the ``wanted`` ones, as many as fit.

    Each window is ascending indices into ``pts_s``, and they are ordered by their first frames.
    """
    if reader._has(wanted):
        return
    ahead, last = set(wanted.tolist()), wanted[-1]
    for window in following:
        more = ahead.union(window.tolist())
        if window[0] < wanted[0] or pts_s[window[0]] - pts_s[last] > _NEAR_S or not reader._can_keep(len(more)):
            break
        ahead, last = more, max(last, window[-1])
    reader._expect(ahead, make_room=True)
