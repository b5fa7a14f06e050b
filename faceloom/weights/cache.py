"""Locate the cache of downloaded models, and cache results that every process would otherwise derive from them again.

The derived results are stored in the folder ``prepared``, beside the folder of models.
"""

import hashlib
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import google_crc32c

from faceloom.errors import UserError
from faceloom.host.user_folders import in_home, temporary_folder
from faceloom.storage.whole_files import replacement

_MAX_CACHE_BYTES = 512 << 20
"""The limit on the total size of derived results."""
_CRC_BYTES = 4


def cache_folder() -> Path:
    """Return the folder for downloaded models: ``$XDG_CACHE_HOME/faceloom/models``, by default in ``~/.cache``.

    If the default cannot be created, a folder in ``TMPDIR`` is used. Raises :class:`UserError` if that is impossible too.
    """
    if root := os.environ.get("XDG_CACHE_HOME"):
        return Path(root) / "faceloom" / "models"
    try:
        return in_home(".cache/faceloom/models") or temporary_folder() / "models"
    except OSError as error:
        raise UserError(
            f"cannot create a folder for models ({error}); set XDG_CACHE_HOME to a writable folder"
        ) from None


def cache_on_disk(key: object, make: Callable[[], bytes]) -> bytes:
    """Return the result of ``make()``, from a cache on disk if an earlier call in any process has stored it.

    A damaged entry is recomputed. A cache that cannot be read or written only costs time.

    Args:
        key: Identifies the result. Its ``repr`` must cover everything that the result depends on.
    """
    try:
        path = cache_folder().with_name("prepared") / hashlib.sha256(repr(key).encode()).hexdigest()
    except UserError:
        return make()

    with suppress(OSError), path.open("rb", buffering=0) as file:
        checksum = file.read(_CRC_BYTES)
        cached_data = file.readall()
        if checksum == _compute_checksum(path, cached_data):
            return cached_data

    data = make()
    with suppress(OSError):
        path.parent.mkdir(parents=True, exist_ok=True)
        with replacement(path) as stream:
            stream.writelines([_compute_checksum(path, data), data])
        _remove_oldest(path.parent)
    return data


def _compute_checksum(path: Path, data: bytes) -> bytes:
    """Return the CRC-32C of a cache entry's file name and data. Including the name keeps one entry from passing for
    another.
    """
    return int(google_crc32c.extend(google_crc32c.value(path.name.encode()), data)).to_bytes(_CRC_BYTES)


def _remove_oldest(folder: Path) -> None:
    """Delete the oldest files in a folder until the rest fit into the cache's size limit."""
    entries = {path: path.stat() for path in folder.iterdir()}
    remaining_bytes = _MAX_CACHE_BYTES
    for path in sorted(entries, key=lambda path: -entries[path].st_mtime_ns):
        remaining_bytes -= entries[path].st_size
        if remaining_bytes < 0:
            path.unlink(missing_ok=True)
