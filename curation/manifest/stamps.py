"""Read the stamps of sources, to detect changes without reading the videos."""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.manifest.survey import Stamp, get_listing_cache
from faceloom.video.playlists.names import is_composite

STAMP_DTYPE = np.dtype([("size", "<i8"), ("version", "<u8")])
"""The NumPy record of one stamp.

``size`` is the number of bytes that a worker gets, :data:`MISSING_SIZE` or :data:`UNKNOWN`. ``version`` is a hash of
the size together with the modification time, the ETag or an archive member's checksum. It does not depend on the file's
name, and is 0 if the storage provides none of these.
"""
_PATHS_PER_BATCH = 65_536
"""How many paths are stamped together. The archives that they lie in are opened in parallel."""


def read_stamps(paths: Iterable[str]) -> NDArray[Any]:
    """Return one :data:`STAMP_DTYPE` record for each of a manifest's source paths, in order.

    The version of a playlist or a frame sequence covers all its files. Its size is :data:`UNKNOWN`, or
    :data:`MISSING_SIZE` if the playlist or all frames are missing.
    """
    return np.fromiter(_iter_stamps(iter(paths)), STAMP_DTYPE)


def _iter_stamps(paths: Iterator[str]) -> Iterator[Stamp]:
    """Yield the stamp of each path in order. A path that is repeated within a batch is looked up once."""
    listing_cache = get_listing_cache()
    while batch := list(islice(paths, _PATHS_PER_BATCH)):
        listing_cache.open_containing_archives(batch)
        stamps = {}
        for path in dict.fromkeys(batch):
            if is_composite(path):
                from faceloom.curation.manifest.folders.composites import stamp_composite  # loads FFmpeg

                stamps[path] = stamp_composite(listing_cache, path)
            else:
                stamps[path] = listing_cache.stamp(path)
        yield from map(stamps.__getitem__, batch)
