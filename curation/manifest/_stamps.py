"""What a listing says of a source: enough to know that it has not changed, without reading it."""

import hashlib
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

STAMP = np.dtype([("size", "<i8"), ("version", "<u8")])
"""``size`` is the bytes that a worker gets, :data:`MISSING` or :data:`UNKNOWN`. ``version`` is a hash of size and time, ETag
or a member's checksum. It does not depend on the name, and is 0 if the storage does not say."""
MISSING, UNKNOWN = -1, -2


def read_stamps(paths: Iterable[str]) -> NDArray[Any]:
    """The :data:`STAMP` of each of the ``paths`` of a manifest."""
    return np.fromiter(map(_stamp_file, paths), STAMP)


def _stamp_file(path: str) -> tuple[int, int]:
    try:
        status = Path(path).stat()
    except OSError:
        return UNKNOWN if "://" in path else MISSING, 0
    digest = hashlib.blake2b(f"{status.st_size} {status.st_mtime_ns}".encode(), digest_size=8).digest()
    return status.st_size, int.from_bytes(digest)
