"""Which blocks of a complete dataset are damaged, and what is still known of them."""

import hashlib
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.shards._decisions.places import iter_ledger_fragments, list_committed_parts
from faceloom.shards._format.catalogue import Catalogue
from faceloom.shards._format.inventory import open_if_exists
from faceloom.shards._format.ledger_reading import LEDGER_CATALOGUE_TABLE
from faceloom.shards._format.spreading import count_shard_bytes, map_large_parts
from faceloom.shards._format.tar_check import check_tar
from faceloom.shards._side_tables.people import read_people
from faceloom.shards._side_tables.stored_checksums import read_block_checksums
from faceloom.shards.dataset import (
    _TELEMETRY_FOLDER,
    RECORD_NAME,
    SHARD_FOLDER,
    DatasetRecord,
    index_path,
    ledger_path,
    part_name,
)
from faceloom.shards.index import DamageError, read_index
from faceloom.storage._whole_files import file_sizes, map_parts, read_bytes


def find_damaged_blocks(root: Path, *, thorough: bool = False) -> list[int]:
    """The blocks whose tar, index or ledger fragment is not as the record lists it. Empty unless :func:`is_repairable`.

    This lists two folders, and reads the fragments that the catalogue lacks. Only a ``thorough`` search reads every byte.
    """
    if not (root / RECORD_NAME).exists() or not is_repairable(record := DatasetRecord.load(root)):
        return []
    sizes = file_sizes(root / SHARD_FOLDER)
    committed = set(list_committed_parts(root))
    whole = {
        file.part
        for file in record.shards
        if file.part in committed
        and sizes.get(name := file.file.rpartition("/")[2]) == file.bytes
        and sizes.get(name.removesuffix("tar") + "parquet")
    }
    parts = sorted(whole if thorough else whole - Catalogue(root, record).list_stored_parts(LEDGER_CATALOGUE_TABLE))
    if thorough:
        check = partial(_is_intact, root.absolute(), record)
        intact = list(map_large_parts([root], check, parts, len(parts), count_shard_bytes(record, parts)))
    else:
        intact = map_parts(root, partial(has_intact_fragment, root, record), parts)
    whole -= {part for part, is_intact in zip(parts, intact, strict=True) if not is_intact}
    return [file.part for file in record.shards if file.part not in whole]


def is_repairable(record: DatasetRecord) -> bool:
    """Whether the dataset is complete, and was made from footage and not from another dataset."""
    return record.complete and bool(record.ledger) and not record.repacked and "redecided_from" not in record.config


def is_block_file(file: str) -> bool:
    """Whether this path in a dataset is a block's tar, index or ledger fragment."""
    return bool(re.fullmatch(r"ledger/part-\d+\.parquet|shards/part-\d+\.base\.(tar|parquet)", file))


def has_intact_fragment(root: Path, record: DatasetRecord, part: int) -> bool:
    """Whether the block's ledger fragment has the checksum that ``record`` lists."""
    with suppress(FileNotFoundError):
        return hashlib.sha256(read_bytes(ledger_path(root, part))).hexdigest() == record.ledger[part]
    return False


def _is_intact(root: Path, record: DatasetRecord, part: int) -> bool:
    return has_intact_fragment(root, record, part) and not check_tar(root, record.shards[part], RECORD_NAME)[1]


@dataclass(frozen=True)
class BlockRemains:
    """What the other files say of a damaged block. The mappings are by clip id, and may lack any clip."""

    rows: pa.Table | None
    """Its ledger fragment, if that is intact or in the catalogue."""
    samples: set[str] | None
    """All its samples, if they are known."""
    sampled: set[str]
    """Some or all of its samples."""
    ids: set[str]
    sources: dict[str, str]
    checksums: dict[str, str]


def read_remains(root: Path, record: DatasetRecord, part: int) -> BlockRemains:
    """Read all that can still be read of the block ``part``."""
    rows = None
    samples = None
    ids = set[str]()
    known = []
    checksums = {row["clip_id"]: row["source"] for row in read_block_checksums(root, part).to_pylist()}
    with suppress(UserError):
        (rows,) = Catalogue(root, record).read_blocks(LEDGER_CATALOGUE_TABLE, [part])
    if rows is not None:
        known = rows.to_pylist()
        samples = {row["clip_id"] for row in known if row["outcome"] == "kept"}
        checksums |= {row["clip_id"]: row["file_checksum"] for row in known if row.get("file_checksum")}
    else:
        with suppress(DamageError):
            samples = set(read_index(index_path(root, part)).keys)
        with suppress(pa.ArrowException, OSError):
            if costs := open_if_exists(root, f"{_TELEMETRY_FOLDER}/{part_name(part)}.parquet"):
                ids.update(pq.read_table(costs, columns=["clip_id"])["clip_id"].to_pylist())
        with suppress(UserError):
            lanes = read_people(root, ["clip_id", "part", "source_key", "track"])
            known = lanes.filter(lanes["part"].to_numpy() == part).to_pylist()
    sources = {row["clip_id"]: row["source_key"] for row in known if not row.get("of_clip")}
    sampled = {row["track"] for row in known if row["track"]} if samples is None else samples
    return BlockRemains(rows, samples, sampled, ids.union(samples or (), sources, checksums), sources, checksums)


def list_other_ids(root: Path, damaged: Sequence[int]) -> pa.ChunkedArray:
    """The ids of the rows in all other blocks."""
    found = iter_ledger_fragments(root, ["clip_id"], sorted(set(list_committed_parts(root)).difference(damaged)))
    return pa.chunked_array([rows["clip_id"].combine_chunks() for _, rows in found], pa.string())
