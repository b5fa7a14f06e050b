"""Find the damaged blocks of a complete dataset, and collect what its other files still say about them.

A block's main files are a tar, the tar's index, and its ledger fragment. The dataset's record lists their checksums.
"""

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
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.parallel_map import count_shard_bytes, map_large_blocks
from faceloom.shards.catalogue.tables import Catalogue
from faceloom.shards.dataset import (
    RECORD_NAME,
    SHARD_FOLDER,
    TELEMETRY_FOLDER,
    DatasetRecord,
    block_name,
    index_path,
    ledger_path,
)
from faceloom.shards.decisions.places import iter_ledger_fragments, list_committed_blocks
from faceloom.shards.format.inventory import open_if_exists
from faceloom.shards.format.tar_check import check_tar
from faceloom.shards.index import DamageError, read_index
from faceloom.shards.side_tables.people import read_people
from faceloom.shards.side_tables.stored_checksums import read_block_checksums
from faceloom.storage.whole_files import file_sizes, map_blocks, read_bytes


def find_damaged_blocks(root: Path, *, thorough: bool = False) -> list[int]:
    """Return the blocks whose tar, index or ledger fragment is not as the record lists it.

    By default, this lists two folders to find missing files and tars of the wrong size, and hashes only the fragments
    that the catalogue lacks. Those that it has were checked when they were cached.

    The result is empty if there is no dataset, or if :func:`is_repairable` is false.

    Args:
        thorough: Read and check every byte of the blocks.
    """
    if not (root / RECORD_NAME).exists() or not is_repairable(record := DatasetRecord.load(root)):
        return []
    sizes = file_sizes(root / SHARD_FOLDER)
    committed_blocks = set(list_committed_blocks(root))

    # A block may be intact if it has a fragment, a tar of the listed size, and an index that is not empty.
    intact_blocks = {
        file.part
        for file in record.shards
        if file.part in committed_blocks
        and sizes.get(name := file.file.rpartition("/")[2]) == file.bytes
        and sizes.get(name.removesuffix("tar") + "parquet")
    }

    # Check these blocks further.
    blocks = sorted(
        intact_blocks
        if thorough
        else intact_blocks - Catalogue(root, record).list_stored_blocks(LEDGER_CATALOGUE_TABLE)
    )
    if thorough:
        check = partial(_is_intact, root.absolute(), record)
        intact_flags = list(map_large_blocks([root], check, blocks, len(blocks), count_shard_bytes(record, blocks)))
    else:
        intact_flags = map_blocks(root, partial(has_intact_fragment, root, record), blocks)
    intact_blocks -= {block for block, is_intact in zip(blocks, intact_flags, strict=True) if not is_intact}
    return [file.part for file in record.shards if file.part not in intact_blocks]


def is_repairable(record: DatasetRecord) -> bool:
    """Return whether the dataset is complete and was made from footage, not from another dataset."""
    # A repack copies the samples of another dataset. `redecided_from` marks one that `faceloom apply` has made by
    # judging another's ledger under new rules.
    return record.complete and bool(record.ledger) and not record.repacked and "redecided_from" not in record.config


def is_block_file(file: str) -> bool:
    """Return whether a path relative to the dataset names a block's base tar, its index or its ledger fragment."""
    return bool(re.fullmatch(r"ledger/part-\d+\.parquet|shards/part-\d+\.base\.(tar|parquet)", file))


def has_intact_fragment(root: Path, record: DatasetRecord, block: int) -> bool:
    """Return whether the block's ledger fragment exists and has the checksum that ``record`` lists."""
    with suppress(FileNotFoundError):
        return hashlib.sha256(read_bytes(ledger_path(root, block))).hexdigest() == record.ledger[block]
    return False


def _is_intact(root: Path, record: DatasetRecord, block: int) -> bool:
    """Return whether every byte of the block's ledger fragment, tar and index is as ``record`` lists it."""
    # The second result of `check_tar` is the list of problems.
    return has_intact_fragment(root, record, block) and not check_tar(root, record.shards[block], RECORD_NAME)[1]


@dataclass(frozen=True)
class BlockRemains:
    """What the readable files of a dataset still say about a damaged block.

    Attributes:
        ids: All ids of the block's rows that could be found.
        sources: Maps the id of a manifest entry to its ``source_key``, the name of its video. Any entry may be missing.
        checksums: Maps the id of a row to the checksum of its source file. Any row may be missing.
    """

    rows: pa.Table | None
    """The block's ledger fragment if that is intact or in the catalogue, and otherwise None."""
    samples: set[str] | None
    """The ids of all its samples, or None if they are not all known."""
    sampled: set[str]
    """The ids of its samples as far as they are known, which may be only some of them."""
    ids: set[str]
    sources: dict[str, str]
    checksums: dict[str, str]


def read_remains(root: Path, record: DatasetRecord, block: int) -> BlockRemains:
    """Collect all that can still be read about the damaged block ``block``.

    If its ledger fragment is lost, this falls back on the tar's index, the telemetry and the table of people. Checksums
    also come from the stored analysis, which has them in its column ``source``.
    """
    rows = None
    samples = None
    ids = set[str]()
    known_rows = []
    checksums = {row["clip_id"]: row["source"] for row in read_block_checksums(root, block).to_pylist()}
    with suppress(UserError):
        (rows,) = Catalogue(root, record).read_blocks(LEDGER_CATALOGUE_TABLE, [block])
    if rows is not None:
        known_rows = rows.to_pylist()
        samples = {row["clip_id"] for row in known_rows if row["outcome"] == "kept"}
        checksums |= {row["clip_id"]: row["file_checksum"] for row in known_rows if row.get("file_checksum")}
    else:
        with suppress(DamageError):
            samples = set(read_index(index_path(root, block)).keys)
        with suppress(pa.ArrowException, OSError):
            if telemetry_source := open_if_exists(root, f"{TELEMETRY_FOLDER}/{block_name(block)}.parquet"):
                ids.update(pq.read_table(telemetry_source, columns=["clip_id"])["clip_id"].to_pylist())
        with suppress(UserError):
            face_tracks = read_people(root, ["clip_id", "part", "source_key", "track"])
            known_rows = face_tracks.filter(face_tracks["part"].to_numpy() == block).to_pylist()

    # A row with `of_clip` is an additional sample, and not a manifest entry. A `track` is the id of the first sample of
    # a face track, so the table of people reveals at least these samples.
    sources = {row["clip_id"]: row["source_key"] for row in known_rows if not row.get("of_clip")}
    known_sample_ids = {row["track"] for row in known_rows if row["track"]} if samples is None else samples
    return BlockRemains(
        rows, samples, known_sample_ids, ids.union(samples or (), sources, checksums), sources, checksums
    )


def list_other_ids(root: Path, damaged: Sequence[int]) -> pa.ChunkedArray:
    """Return the ids of the ledger rows in all committed blocks that are not in ``damaged``."""
    fragments = iter_ledger_fragments(root, ["clip_id"], sorted(set(list_committed_blocks(root)).difference(damaged)))
    return pa.chunked_array([rows["clip_id"].combine_chunks() for _, rows in fragments], pa.string())
