"""Find the rows of a manifest whose file is byte-identical to that of an earlier row.

To read as little as possible, files are compared by size, then by their first bytes, and only then in full.
"""

import hashlib
import os
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from stat import S_ISREG

from faceloom.curation.manifest.survey import get_listing_cache
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.storage.location import location
from faceloom.storage.urls import is_url
from faceloom.video.playlists.names import is_composite

_HEAD_BYTES = 1 << 16
"""How many bytes at the start of two files are compared before the files are read in full."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A manifest row that may be a duplicate, because its file has the same size as that of another row.

    Attributes:
        row: The row's index in the manifest.
        size: The file's size in bytes.
        span: The entry's ``(t0_s, t1_s)``.
        box: The entry's bounding box, if it has one.
    """

    row: int
    source_key: str
    path: str
    size: int
    span: tuple[float, float | None]
    box: tuple[float, ...] | None = None


def file_size(path: str) -> int:
    """Return the size in bytes of a local file or a member of a local archive, or 0 if it is not to be compared.

    A file that is empty, inaccessible or not a regular file cannot be a duplicate. Remote files count as 0, because all
    those of equal size would have to be downloaded. So do frame sequences, and playlists, whose text says nothing about
    their frames.
    """
    if is_composite(path):
        return 0

    # This holds for remote files and for archive members, such as ``talks.zip!/a.mp4``. Only the members of local
    # archives lack "://". Their size is the first item of the stamp in the cached listing, and is negative if they are
    # missing or unreadable.
    if is_url(path):
        return 0 if "://" in path else max(get_listing_cache().stamp(path)[0], 0)

    # Skip creating a path object unless the path has a protocol, or an ending that the object might normalise.
    is_plain = "://" not in path and not path.endswith(("/", "."))
    try:
        status = os.stat(path if is_plain else location(path))  # noqa: PTH116 - a Path is slow
    except OSError:
        return 0
    return status.st_size if S_ISREG(status.st_mode) else 0


def duplicates(candidates: Iterable[Candidate]) -> dict[int, str]:
    """Find the candidates that have the same bytes, span and box as an earlier one with another source key.

    Among files of equal size, the first bytes are compared first, and whole files only if those agree. A file that
    cannot be read is not a duplicate, and fails later under its own name.

    Returns:
        A mapping from the row index of each duplicate to the source key of the first such row.
    """
    by_size: defaultdict[int, list[Candidate]] = defaultdict(list)
    for candidate in candidates:
        by_size[candidate.size].append(candidate)
    duplicate_of: dict[int, str] = {}
    for same_size in iter_with_progress(by_size.values(), len(by_size), "comparison"):
        for same_head in _group_by_digest(same_size, _head):
            for same_bytes in _group_by_digest(same_head, _sha256):
                first_keys: dict[object, str] = {}
                for candidate in same_bytes:
                    original_key = first_keys.setdefault((candidate.span, candidate.box), candidate.source_key)
                    if original_key != candidate.source_key:
                        duplicate_of[candidate.row] = original_key
    return duplicate_of


def _group_by_digest(candidates: list[Candidate], digest: Callable[[str], bytes]) -> list[list[Candidate]]:
    """Group candidates by the digest of their files, keeping their order and reading each file once.

    Candidates with unreadable files are dropped. If all candidates have the same path, the result is empty.
    """
    paths = dict.fromkeys(candidate.path for candidate in candidates)
    if len(paths) == 1:
        return []
    digest_by_path: dict[str, bytes] = {}
    for path in paths:
        try:
            digest_by_path[path] = digest(path)
        except OSError:
            continue
    groups: defaultdict[bytes, list[Candidate]] = defaultdict(list)
    for candidate in candidates:
        if candidate.path in digest_by_path:
            groups[digest_by_path[candidate.path]].append(candidate)
    return list(groups.values())


def _head(path: str) -> bytes:
    """Return the SHA-256 digest of a file's first :data:`_HEAD_BYTES` bytes."""
    with location(path).open("rb") as file:
        return hashlib.sha256(file.read(_HEAD_BYTES)).digest()


def _sha256(path: str) -> bytes:
    """Return the SHA-256 digest of a whole file."""
    with location(path).open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()
