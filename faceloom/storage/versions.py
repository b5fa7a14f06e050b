"""Detect which files of a folder have changed, without making a request for each file."""

import hashlib
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path, PurePosixPath
from typing import Any

from faceloom.storage import transfers
from faceloom.storage.remote_files import list_entries
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import file_names, is_temporary, read_bytes


def read_file_versions(folder: Path) -> dict[str, str]:
    """Return a string that changes with the content for each file directly in ``folder``, by name.

    The string is the ETag from a single listing. A file without one, such as a local file, is read and hashed as S3
    would hash it, so a copy of the folder has the same versions. The files should therefore be small.

    Raises:
        OSError: If the folder or a file cannot be read. A missing folder gives an empty result.
    """
    etags: dict[str, str | None] = {}
    if is_remote(folder):
        with suppress(FileNotFoundError):
            files = (entry for entry in transfers.listing(folder) if entry["type"] == "file")
            etags = {PurePosixPath(entry["name"]).name: get_etag(entry) for entry in files}
    else:
        etags = dict.fromkeys(name for name in file_names(folder) if not is_temporary(folder / name))
    versions = {}
    for name in sorted(etags):
        with suppress(FileNotFoundError, IsADirectoryError):
            versions[name] = etags[name] or hashlib.md5(read_bytes(folder / name), usedforsecurity=False).hexdigest()
    return versions


def read_change_stamps(paths: Iterable[Path]) -> dict[Path, object]:
    """Return a value for each existing file or folder that changes when it is written. No file's content is read.

    Raises:
        OSError: If a path cannot be examined for another reason than that it is missing.
    """
    stamps: dict[Path, object] = {}
    list_once = cache(list_entries)
    for path in paths:
        with suppress(FileNotFoundError, NotADirectoryError):
            if not is_remote(path):
                status = path.stat()
                stamps[path] = status.st_ino, status.st_mtime_ns, status.st_size
            elif entry := list_once(path.parent).get(path.name):
                # A remote folder has no time of its own, so its stamp is the listing of its direct entries.
                stamps[path] = entry if entry["type"] == "file" else list_once(path)
    return stamps


def get_etag(entry: Mapping[str, Any]) -> str | None:
    """Return the ETag in a listing's entry, or None. s3fs spells the key ``ETag``, and gcsfs and adlfs spell it ``etag``."""
    return str(entry.get("ETag") or entry.get("etag") or "").strip('"') or None
