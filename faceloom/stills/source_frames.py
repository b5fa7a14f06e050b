"""Read frames from a curated source, which may be a photo or a video.

The source is fetched if it is remote, and is verified to be the file from which the dataset was made.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from faceloom.curation.analysis.interlacing import detect_interlacing_around
from faceloom.curation.pipeline.curated_source import CuratedSource, SourceOpener
from faceloom.video.frame_reader import FrameReader
from faceloom.video.seeking import SAME_INSTANT_S


def read_source_frames(
    opener: SourceOpener, curated: CuratedSource, times_s: Sequence[float], *, decomb: bool = False
) -> Iterator[np.ndarray]:
    """Yield the frame at each time, as upright uint8 RGB ``[H, W, 3]`` at the source's resolution.

    Args:
        times_s: Ascending times, counted from the source's first frame like the time spans in a dataset's tables. A
            photo gives the same image at any time.
        decomb: Detect and remove interlacing artefacts.

    Raises:
        VideoError: If the file cannot be read, or is not the one that was curated.
        FetchError: If the storage does not deliver it.
    """
    with opener.open(curated) as (probed, _):
        # Take the first frame at or after each time, with a tolerance for rounding, or else the last frame.
        indices = np.searchsorted(probed.pts_s - probed.pts_s[0], np.asarray(times_s) - SAME_INSTANT_S)
        indices = indices.clip(max=len(probed.pts_s) - 1)
        yield from FrameReader(detect_interlacing_around(probed, indices) if decomb else probed).frames(indices)
