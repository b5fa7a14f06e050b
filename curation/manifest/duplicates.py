"""Finds files that have the same bytes as an earlier one, and reads no more of them than necessary."""

import hashlib
import os
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from stat import S_ISREG

from faceloom.curation.footage._composite.names import is_composite
from faceloom.curation.manifest._survey import get_listing_cache
from faceloom.host._counting import iter_with_progress
from faceloom.storage.location import _is_url, location

_HEAD_BYTES = 1 << 16


@dataclass(frozen=True, slots=True)
class Candidate:
    """Row ``row`` of a manifest. Its file has ``size`` bytes, like that of another row; ``span`` is its ``(t0_s, t1_s)``."""

    row: int
    source_key: str
    path: str
    size: int
    span: tuple[float, float | None]
    box: tuple[float, ...] | None = None


def file_size(path: str) -> int:
    """Size of a regular file in bytes; 0 if it is empty, not a file, or not accessible, since it can then be no duplicate.

    Remote files count as 0: to compare them, all remote files of equal size would have to be downloaded. So do playlists,
    whose text says nothing of their pictures.
    """
    if is_composite(path):
        return 0
    if _is_url(path):
        return 0 if "://" in path else max(get_listing_cache().stamp(path)[0], 0)
    is_plain = "://" not in path and not path.endswith(("/", "."))
    try:
        status = os.stat(path if is_plain else location(path))  # noqa: PTH116 - a Path is slow
    except OSError:
        return 0
    return status.st_size if S_ISREG(status.st_mode) else 0


def duplicates(candidates: Iterable[Candidate]) -> dict[int, str]:
    """For each row with the same bytes, span and box as an earlier one: the source key of the earlier row.

    Among files of equal size, the beginnings are compared first, and whole files only if those agree. A file that cannot be
    read is not a duplicate; it fails later under its own name.
    """
    by_size: defaultdict[int, list[Candidate]] = defaultdict(list)
    for candidate in candidates:
        by_size[candidate.size].append(candidate)
    found: dict[int, str] = {}
    for equal_size in iter_with_progress(by_size.values(), len(by_size), "comparison"):
        for equal_head in _groups(equal_size, _head):
            for equal in _groups(equal_head, _sha256):
                first: dict[object, str] = {}
                for candidate in equal:
                    original = first.setdefault((candidate.span, candidate.box), candidate.source_key)
                    if original != candidate.source_key:
                        found[candidate.row] = original
    return found


def _groups(candidates: list[Candidate], digest: Callable[[str], bytes]) -> list[list[Candidate]]:
    """``candidates`` grouped by the digest of their files, in order; none if all have the same path. Reads each file once."""
    paths = dict.fromkeys(candidate.path for candidate in candidates)
    if len(paths) == 1:
        return []
    of_path: dict[str, bytes] = {}
    for path in paths:
        try:
            of_path[path] = digest(path)
        except OSError:
            continue
    groups: defaultdict[bytes, list[Candidate]] = defaultdict(list)
    for candidate in candidates:
        if candidate.path in of_path:
            groups[of_path[candidate.path]].append(candidate)
    return list(groups.values())


def _head(path: str) -> bytes:
    with location(path).open("rb") as file:
        return hashlib.sha256(file.read(_HEAD_BYTES)).digest()


def _sha256(path: str) -> bytes:
    with location(path).open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()
