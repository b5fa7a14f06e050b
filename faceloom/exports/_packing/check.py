"""``--check`` for packed clips: every tar and index must be as it was written, and no other tar may lie among them."""

import hashlib
from collections.abc import Iterator
from pathlib import Path

from faceloom.errors import UserError
from faceloom.exports._record import RECORD, read_record
from faceloom.exports._storage import find_files, open_file, read_bytes_if_exists
from faceloom.exports.rows import Fault, Row
from faceloom.shards._format.clip_shards import ClipShard, read_clip_shards
from faceloom.shards.dataset import SHARD_FOLDER


def check_shards(out: Path) -> Iterator[Row]:
    """A row for each sample of an intact shard, and for each faulty file. Raises :class:`UserError` if it is unfinished."""
    shards = read_clip_shards(out).shards
    if read_bytes_if_exists(out / RECORD) and not read_record(out).complete:
        raise UserError(f"{out} is unfinished; run the command that made it again")
    for shard in shards:
        faulty = find_faulty_files(out, shard)
        fix = "copy it again, or delete it and run the export's command again"
        for name in faulty:
            yield Row(name, faults=(Fault("is missing or damaged", "may stop or lose clips", fix),))
        yield from [Row(shard.file)] * (0 if faulty else shard.samples)
    listed = {shard.file for shard in shards}
    for tar in find_files(out / SHARD_FOLDER, "*.tar"):
        if (name := f"{SHARD_FOLDER}/{tar.name}") not in listed:
            yield Row(name, faults=(Fault("is not a shard of this export", "reads it too", "delete it"),))


def find_faulty_files(out: Path, shard: ClipShard) -> list[str]:
    """Its tar and its index, unless they are as they were written."""
    files = {shard.file: shard.sha256, shard.index_file: shard.index_sha256}
    return [name for name, sha256 in files.items() if _hash(out / name) != sha256]


def _hash(path: Path) -> str | None:
    try:
        with open_file(path) as file:
            return hashlib.file_digest(file, "sha256").hexdigest()  # type: ignore[arg-type]
    except FileNotFoundError:
        return None
    except OSError as error:
        raise UserError(f"cannot read {path}: {error.strerror or error}") from None
