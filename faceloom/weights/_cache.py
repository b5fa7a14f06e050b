"""The folder of downloaded models, and beside it what each process would otherwise work out from them again."""

import hashlib
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import google_crc32c

from faceloom.errors import UserError
from faceloom.host.user_folders import in_home, temporary_folder
from faceloom.storage._whole_files import replacement

_MOST_BYTES = 512 << 20
"""Of all prepared results. The detector of text has one for each shape of picture."""
_CRC_BYTES = 4


def cache_folder() -> Path:
    """The folder that ``fetch`` fills: ``$XDG_CACHE_HOME/faceloom/models``, by default in ``~/.cache``.

    If that cannot be created, it is below ``TMPDIR``. Raises :class:`UserError` if that is impossible, too.
    """
    if root := os.environ.get("XDG_CACHE_HOME"):
        return Path(root) / "faceloom" / "models"
    try:
        return in_home(".cache/faceloom/models") or temporary_folder() / "models"
    except OSError as error:
        raise UserError(f"no folder can hold models ({error}); set XDG_CACHE_HOME to one that can be written") from None


def cache_on_disk(key: object, make: Callable[[], bytes]) -> bytes:
    """Return ``make()``, or what it gave an earlier process. The ``repr`` of ``key`` must cover all that it depends on.

    A damaged entry is made again. A cache that cannot be read or written costs only time.
    """
    try:
        path = cache_folder().with_name("prepared") / hashlib.sha256(repr(key).encode()).hexdigest()
    except UserError:
        return make()
    with suppress(OSError), path.open("rb", buffering=0) as file:
        checksum = file.read(_CRC_BYTES)
        kept = file.readall()
        if checksum == _compute_checksum(path, kept):
            return kept
    made = make()
    with suppress(OSError):
        path.parent.mkdir(parents=True, exist_ok=True)
        with replacement(path) as stream:
            stream.writelines([_compute_checksum(path, made), made])
        _remove_oldest(path.parent)
    return made


def _compute_checksum(path: Path, data: bytes) -> bytes:
    """It covers the name, so that an entry cannot stand in for another."""
    return int(google_crc32c.extend(google_crc32c.value(path.name.encode()), data)).to_bytes(_CRC_BYTES)


def _remove_oldest(folder: Path) -> None:
    entries = {path: path.stat() for path in folder.iterdir()}
    room = _MOST_BYTES
    for path in sorted(entries, key=lambda path: -entries[path].st_mtime_ns):
        room -= entries[path].st_size
        if room < 0:
            path.unlink(missing_ok=True)
