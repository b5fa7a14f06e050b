"""Tells which files of a folder have changed, without a request for each."""

import hashlib
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cache
from pathlib import Path, PurePosixPath
from typing import Any

from faceloom.storage import transfers
from faceloom.storage._remote_files import list_entries
from faceloom.storage._whole_files import file_names, is_temporary, read_bytes
from faceloom.storage.location import is_remote


def read_file_versions(folder: Path) -> dict[str, str]:
    """By name, a text that changes with the content of each small file directly in ``folder``. Raises ``OSError``.

    That is the ETag from one listing. A file without one is hashed as S3 would, so a copy of the folder has the same.
    """
    tags: dict[str, str | None] = {}
    if is_remote(folder):
        with suppress(FileNotFoundError):
            files = (entry for entry in transfers.listing(folder) if entry["type"] == "file")
            tags = {PurePosixPath(entry["name"]).name: get_etag(entry) for entry in files}
    else:
        tags = dict.fromkeys(name for name in file_names(folder) if not is_temporary(folder / name))
    versions = {}
    for name in sorted(tags):
        with suppress(FileNotFoundError, IsADirectoryError):
            versions[name] = tags[name] or hashlib.md5(read_bytes(folder / name), usedforsecurity=False).hexdigest()
    return versions


def read_change_stamps(paths: Iterable[Path]) -> dict[Path, object]:
    """For each file or folder that exists, something that changes when it is written. Reads no file. Raises ``OSError``."""
    stamps: dict[Path, object] = {}
    list_once = cache(list_entries)
    for path in paths:
        with suppress(FileNotFoundError, NotADirectoryError):
            if not is_remote(path):
                found = path.stat()
                stamps[path] = found.st_ino, found.st_mtime_ns, found.st_size
            elif entry := list_once(path.parent).get(path.name):
                stamps[path] = entry if entry["type"] == "file" else list_once(path)
    return stamps


def get_etag(entry: Mapping[str, Any]) -> str | None:
    """The ETag in an entry of a listing. s3fs spells the key in one way, gcsfs and adlfs in the other."""
    return str(entry.get("ETag") or entry.get("etag") or "").strip('"') or None
