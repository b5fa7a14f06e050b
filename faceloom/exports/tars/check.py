"""Implement ``--check`` for an export that is packed into shards.

Every tar and its index must be exactly as they were written, and the folder must contain no other tar.

A ``Row`` is one item of the report, so an intact shard yields one for each of its samples. A ``Fault`` has three texts:
the problem, what a trainer does as a result, and the remedy.
"""

import hashlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from faceloom.errors import UserError
from faceloom.exports.record import read_record
from faceloom.exports.storage import find_files, open_file, read_bytes_if_exists
from faceloom.exports.targets.rows import Fault, Row
from faceloom.shards.dataset import SHARD_FOLDER
from faceloom.shards.format.build_folder import EXPORT_RECORD_NAME
from faceloom.shards.format.clip_shards import VALIDATION_FOLDER, ClipShard, read_clip_shards


def check_shards(out: Path) -> Iterator[Row]:
    """Yield a row without faults for each sample of an intact shard, and a row with a fault for each bad or unexpected
    file.

    Raises:
        UserError: If the export is unfinished, or if a file exists but cannot be read.
    """
    shards = read_clip_shards(out).shards
    record = read_record(out) if read_bytes_if_exists(out / EXPORT_RECORD_NAME) else None
    if record and not record.complete:
        raise UserError(f"{out} is unfinished; rerun the command that created it")
    yield from _check_set(out, shards)
    if record and record.hold_out_people:
        rows = _check_set(out / VALIDATION_FOLDER, read_clip_shards(out / VALIDATION_FOLDER).shards)
        yield from (replace(row, name=f"{VALIDATION_FOLDER}/{row.name}") for row in rows)


def _check_set(out: Path, shards: Sequence[ClipShard]) -> Iterator[Row]:
    """Yield the rows of :func:`check_shards` for the shards that the ``shards.json`` in one folder lists."""
    for shard in shards:
        faulty_files = find_faulty_files(out, shard)
        remedy = "copy it again, or delete it and rerun the command that created the export"
        for name in faulty_files:
            yield Row(name, faults=(Fault("is missing or damaged", "may stop or skip clips", remedy),))
        yield from [Row(shard.file)] * (0 if faulty_files else shard.samples)
    listed_files = {shard.file for shard in shards}
    for tar in find_files(out / SHARD_FOLDER, "*.tar"):
        if (name := f"{SHARD_FOLDER}/{tar.name}") not in listed_files:
            yield Row(name, faults=(Fault("is not a shard of this export", "reads it too", "delete it"),))


def find_faulty_files(out: Path, shard: ClipShard) -> list[str]:
    """Return the names of those of a shard's two files, the tar and its index, that are missing or have the wrong
    checksum.
    """
    sha256_by_name = {shard.file: shard.sha256, shard.index_file: shard.index_sha256}
    return [name for name, sha256 in sha256_by_name.items() if _hash_file(out / name) != sha256]


def _hash_file(path: Path) -> str | None:
    """Return a file's SHA-256, or None if it is missing. Raise :class:`UserError` if it cannot be read."""
    try:
        with open_file(path) as file:
            return hashlib.file_digest(file, "sha256").hexdigest()  # type: ignore[call-overload,no-any-return]
    except FileNotFoundError:
        return None
    except OSError as error:
        raise UserError(f"cannot read {path}: {error.strerror or error}") from None
