"""What a listing says of a source: enough to know that it has not changed, without reading it."""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.footage._composite.names import is_composite
from faceloom.curation.manifest._survey import MISSING_SIZE, UNKNOWN, Stamp, get_listing_cache

__all__ = ["MISSING_SIZE", "STAMP_DTYPE", "UNKNOWN", "read_stamps"]

STAMP_DTYPE = np.dtype([("size", "<i8"), ("version", "<u8")])
"""``size`` is the bytes that a worker gets, :data:`MISSING_SIZE` or :data:`UNKNOWN`. ``version`` is a hash of size and time, ETag
or a member's checksum. It does not depend on the name, and is 0 if the storage does not say."""
_AT_ONCE = 65_536


def read_stamps(paths: Iterable[str]) -> NDArray[Any]:
    """The :data:`STAMP_DTYPE` of each of the ``paths`` of a manifest. A playlist and frames have a version, but no size."""
    return np.fromiter(_stamp_each(iter(paths)), STAMP_DTYPE)


def _stamp_each(paths: Iterator[str]) -> Iterator[Stamp]:
    survey = get_listing_cache()
    while group := list(islice(paths, _AT_ONCE)):
        survey.open_containing_archives(group)
        stamps = {}
        for path in dict.fromkeys(group):
            if is_composite(path):
                from faceloom.curation.manifest._finding.composites import stamp_composite  # loads FFmpeg

                stamps[path] = stamp_composite(survey, path)
            else:
                stamps[path] = survey.stamp(path)
        yield from map(stamps.__getitem__, group)
