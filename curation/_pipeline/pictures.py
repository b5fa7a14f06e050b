"""The pictures of a row of the ledger, whether its source is a photo or a video."""

from collections.abc import Iterator, Sequence

import numpy as np

from faceloom.curation._analyse.combs import detect_interlacing_around
from faceloom.curation._pipeline.judged import CuratedSource, SourceOpener
from faceloom.curation.footage.seeking import SAME_INSTANT_S
from faceloom.curation.footage.video import FrameReader


def read_source_frames(
    opener: SourceOpener, judged: CuratedSource, times_s: Sequence[float], *, decomb: bool = False
) -> Iterator[np.ndarray]:
    """Upright uint8 RGB ``[H, W, 3]`` at the source's resolution, for each of the ascending ``times_s``.

    Times count from the source's first frame, as in stretches and lanes. A photo is the same at any time.
    Raises :class:`VideoError`, also if the file is not the one that was judged, and :class:`FetchError`.
    """
    with opener.open(judged) as (probed, _):
        indices = np.searchsorted(probed.pts_s - probed.pts_s[0], np.asarray(times_s) - SAME_INSTANT_S)
        indices = indices.clip(max=len(probed.pts_s) - 1)
        yield from FrameReader(detect_interlacing_around(probed, indices) if decomb else probed).frames(indices)
