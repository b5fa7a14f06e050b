"""Read the records of a dataset, such as ``dataset.json``, directly from its storage and bypassing any cache.

Nothing here writes, not even to finish a replacement of files. Such a replacement prepares the new files in ``next/``,
sets ``has_next`` in the old record, and then moves them into place.
"""

from contextlib import suppress
from pathlib import Path
from typing import Any

from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.storage import transfers
from faceloom.storage.atomic_replace import NEXT_FOLDER
from faceloom.storage.urls import file_system

_HEAD_BYTES = 128
"""How much of a record is read to find its checksum. Its keys are sorted, so the checksum comes first."""


def fetch_bytes(system: Any, path: str, **span: int) -> bytes:
    """Fetch a file from an fsspec file system in one request, with retries.

    Args:
        span: ``start`` and ``end``, to fetch only that range of bytes.
    """
    # With more than one connection, s3fs first asks for the size.
    options = {"max_concurrency": 1} if "s3" in system.protocol else transfers.plain(system)
    return bytes(transfers.current().run(f"reading {path}", lambda: system.cat_file(path, **span, **options)))


def read_file(root: str, file: str, *, is_moving: bool = False) -> bytes:
    """Return the bytes of ``file`` in the dataset ``root``.

    Args:
        is_moving: Whether files are being moved into place. If so, a prepared file in ``next/`` takes precedence.
    """
    if is_moving:
        with suppress(FileNotFoundError, PermissionError):  # S3 may report a missing file as forbidden.
            return _read_bytes(root, f"{NEXT_FOLDER}/{file}")
    return _read_bytes(root, file)


def has_checksum(root: str, checksum: str, record: str = RECORD_NAME) -> bool:
    """Return whether the dataset's record still has ``checksum``. This costs one small read, however large the record is."""
    return checksum.encode() in _read_bytes(root, record, start=0, end=_HEAD_BYTES)[:_HEAD_BYTES]


def read_record(root: str) -> tuple[DatasetRecord, bool]:
    """Return the dataset's current record, and whether files are still being moved into place.

    During such a move, the current record is the prepared one.

    Raises:
        OSError: If the record cannot be read.
        UserError: If it is damaged.
    """
    record = DatasetRecord.parse(_read_bytes(root, RECORD_NAME), Path(RECORD_NAME))
    if not record.has_next:
        return record, False
    return DatasetRecord.parse(read_file(root, RECORD_NAME, is_moving=True), Path(RECORD_NAME)), True


def _read_bytes(root: str, file: str, **span: int) -> bytes:
    """Read a local or remote file of the dataset. ``span`` may limit the read, but its ``start`` must be 0."""
    if "://" not in root:
        with Path(root, file).open("rb") as stream:
            return stream.read(span.get("end", -1))
    system, folder = file_system(root)
    return fetch_bytes(system, f"{folder.rstrip('/')}/{file}", **span)
