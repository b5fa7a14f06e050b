"""Copy a clip's files from an earlier build's export, if they were made from the same inputs and are undamaged."""

import hashlib
import re
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa

from faceloom import revisions
from faceloom.curation.analysis.store.cache import hash_inputs
from faceloom.curation.extraction.videos import ENCODER_VERSIONS
from faceloom.exports.tars.tars import read_packed_part
from faceloom.storage.location import location
from faceloom.storage.whole_files import read_bytes, write_atomic

_REVISION = 2
"""A version number within the cache key. Increase it whenever the same inputs start to produce different files."""
REUSABLE_FILES_SCHEMA = pa.schema(dict.fromkeys(("key", "part", "path", "sha256"), pa.string()))
"""The columns of a table with one row per file that may be copied. A file inside a tar has the path ``TAR/CLIP_ID``."""


@dataclass(frozen=True)
class ClipFileChecksums:
    """The checksums of one clip's files.

    Attributes:
        key: A hash of everything that the files depend on.
        sha256: The SHA-256 of each file, keyed by its part.
        copied: Whether the files were copied from an earlier export.
    """

    key: str
    sha256: Mapping[str, str]
    copied: bool


def make_cache_key(inputs: object) -> str:
    """Return a hash of the inputs, and of the versions of the code and the encoders that turn them into videos."""
    return hash_inputs([_REVISION, revisions.VIDEO, ENCODER_VERSIONS, inputs])


def copy_or_write(
    earlier: pa.Table, inputs: object, paths: Mapping[str, Path], write: Callable[[], None]
) -> ClipFileChecksums:
    """Copy a clip's files from an earlier export, or write them all if any is missing or damaged there.

    Args:
        earlier: The reusable files, as rows of :data:`REUSABLE_FILES_SCHEMA` that are sorted by key.
        inputs: Everything that the files depend on.
        paths: The destination of each file, keyed by its part.
        write: Creates all the files at ``paths``.
    """
    key = make_cache_key(inputs)

    # Find the rows with this key by binary search.
    start, stop = (bisect(earlier["key"], key, key=lambda cell: cell.as_py()) for bisect in (bisect_left, bisect_right))
    rows = {row["part"]: row for row in earlier.slice(start, stop - start).to_pylist()}
    data_by_part = {part: read_verified(row["path"], row["sha256"], part) for part, row in rows.items()}
    intact_files = {part: data for part, data in data_by_part.items() if data is not None}
    if intact_files.keys() != paths.keys():
        write()
        return ClipFileChecksums(
            key, {part: compute_sha256(path.read_bytes()) for part, path in paths.items()}, copied=False
        )
    for part, path in paths.items():
        write_atomic(path, intact_files[part])
    return ClipFileChecksums(key, {part: rows[part]["sha256"] for part in paths}, copied=True)


def read_verified(path: str | Path, sha256: str, part: str = "video") -> bytes | None:
    """Return a file's content, or None if it cannot be read or has another checksum.

    Args:
        path: The file, or ``TAR/CLIP_ID`` for a clip inside a tar.
        part: Which of the clip's files to read from a tar.
    """
    tar_match = re.fullmatch(r"(.+\.tar)/(\w+)", str(path))
    try:
        data = read_packed_part(location(tar_match[1]), tar_match[2], part) if tar_match else read_bytes(location(path))
    except OSError:
        return None
    return data if data is not None and compute_sha256(data) == sha256 else None


def compute_sha256(data: bytes) -> str:
    """Return the SHA-256 of the data in hexadecimal."""
    return hashlib.sha256(data).hexdigest()
