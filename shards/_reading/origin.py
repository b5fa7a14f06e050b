"""Reads the records of a dataset where it lies, past any cache. It writes nothing, even while files are being replaced."""

from contextlib import suppress
from pathlib import Path
from typing import Any

from faceloom.shards.dataset import RECORD_NAME, DatasetRecord
from faceloom.storage import transfers
from faceloom.storage._replacing import NEXT_FOLDER
from faceloom.storage.location import file_system

_HEAD_BYTES = 128
"""The keys of a record are sorted, so it begins with its checksum."""


def fetch_bytes(system: Any, path: str, **span: int) -> bytes:
    """A file of an fsspec file system, or its bytes from ``start`` to ``end``, in one request."""
    # With more than one connection, s3fs first asks for the size.
    options = {"max_concurrency": 1} if "s3" in system.protocol else transfers.plain(system)
    return bytes(transfers.current().run(f"reading {path}", lambda: system.cat_file(path, **span, **options)))


def read_file(root: str, file: str, *, is_moving: bool = False) -> bytes:
    """A file of the dataset ``root``. While the dataset ``is_moving`` files into place, the prepared one counts."""
    if is_moving:
        with suppress(FileNotFoundError, PermissionError):  # S3 may answer "forbidden" for a missing file
            return _read(root, f"{NEXT_FOLDER}/{file}")
    return _read(root, file)


def has_checksum(root: str, checksum: str, record: str = RECORD_NAME) -> bool:
    """Whether the dataset is unchanged. This costs one small read, however large its record is."""
    return checksum.encode() in _read(root, record, start=0, end=_HEAD_BYTES)[:_HEAD_BYTES]


def read_record(root: str) -> tuple[DatasetRecord, bool]:
    """The record that counts, and whether files are still moving into place. Raises ``OSError`` and :class:`UserError`."""
    record = DatasetRecord._parse(_read(root, RECORD_NAME), Path(RECORD_NAME))
    if not record.has_next:
        return record, False
    return DatasetRecord._parse(read_file(root, RECORD_NAME, is_moving=True), Path(RECORD_NAME)), True


def _read(root: str, file: str, **span: int) -> bytes:
    if "://" not in root:
        with Path(root, file).open("rb") as stream:
            return stream.read(span.get("end", -1))
    system, folder = file_system(root)
    return fetch_bytes(system, f"{folder.rstrip('/')}/{file}", **span)
