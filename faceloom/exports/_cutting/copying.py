"""Copies a clip's videos from the export of an earlier build, if they were made of the same and are undamaged."""

import hashlib
import re
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa

from faceloom import revisions
from faceloom.curation._analyse.store import hash_inputs
from faceloom.curation._cut.videos import ENCODER_VERSIONS
from faceloom.exports._packing.tars import read_packed_part
from faceloom.storage._whole_files import read_bytes, write_atomic
from faceloom.storage.location import location

_REVISION = 2
"""Raise it if the same inputs give other files."""
REUSABLE_FILES_SCHEMA = pa.schema(dict.fromkeys(("key", "part", "path", "sha256"), pa.string()))
"""One row for each file of an earlier export that may be copied. In a shard, its path is ``TAR/CLIP_ID``."""


@dataclass(frozen=True)
class ClipFileChecksums:
    """The ``sha256`` of a clip's files by their part, and a ``key`` for all that they depend on."""

    key: str
    sha256: Mapping[str, str]
    copied: bool


def make_cache_key(inputs: object) -> str:
    """A hash of ``inputs``, and of the code that makes videos of them."""
    return hash_inputs([_REVISION, revisions.VIDEO, ENCODER_VERSIONS, inputs])


def copy_or_write(
    earlier: pa.Table, inputs: object, paths: Mapping[str, Path], write: Callable[[], None]
) -> ClipFileChecksums:
    """Copy the files that ``earlier`` has for ``inputs`` to ``paths``, by part. If one is in doubt, ``write`` all.

    ``earlier`` is sorted by key.
    """
    key = make_cache_key(inputs)
    first, stop = (find(earlier["key"], key, key=lambda cell: cell.as_py()) for find in (bisect_left, bisect_right))
    rows = {row["part"]: row for row in earlier.slice(first, stop - first).to_pylist()}
    files = {part: _read_verified(row["path"], row["sha256"], part) for part, row in rows.items()}
    whole = {part: data for part, data in files.items() if data is not None}
    if whole.keys() != paths.keys():
        write()
        return ClipFileChecksums(key, {part: _sha256(path.read_bytes()) for part, path in paths.items()}, copied=False)
    for part, path in paths.items():
        write_atomic(path, whole[part])
    return ClipFileChecksums(key, {part: rows[part]["sha256"] for part in paths}, copied=True)


def _read_verified(path: str | Path, sha256: str, part: str = "video") -> bytes | None:
    packed = re.fullmatch(r"(.+\.tar)/(\w+)", str(path))
    try:
        data = read_packed_part(location(packed[1]), packed[2], part) if packed else read_bytes(location(path))
    except OSError:
        return None
    return data if data is not None and _sha256(data) == sha256 else None


def _sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()
