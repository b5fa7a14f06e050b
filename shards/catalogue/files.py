"""Check and erase the files of the catalogue, using only their own headers, whichever table they hold.

A volume holds one kind of table for many consecutive blocks. Its header gives each block's *version*, which for the
ledger is the checksum of the block's fragment. ``dataset.json`` lists the current checksums of the fragments.

Erasing is part of a takedown, which must leave none of the removed rows in the cache.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.shards.catalogue import tables as catalogue
from faceloom.shards.catalogue.ledger_reader import LEDGER_CATALOGUE_TABLE
from faceloom.shards.catalogue.parallel_map import map_large_blocks
from faceloom.shards.catalogue.tables import (
    CATALOGUE_FOLDER,
    VOLUME_NAME_PATTERN,
    CatalogueTable,
    CatalogueVolume,
    concat_volume,
    parse_header,
    split_volume,
)
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.format.tar_check import Problem, cannot_read
from faceloom.storage.whole_files import file_names, files_below, parquet_source, remove_files, write_table

_ERASED_VERSION = "erased"
"""The version of a block whose rows were erased. A volume's file name is a hash of its blocks' versions, so readers
never open a volume with this one. The next update reuses the volume's other blocks, and makes the erased ones again.
"""
_DAMAGE_ERRORS = pa.ArrowException, OSError, ValueError, KeyError


def list_catalogue_tables(root: Path) -> set[str]:
    """Return the names of the tables that have at least one volume in the catalogue."""
    return {match[1] for name in file_names(root / CATALOGUE_FOLDER) if (match := VOLUME_NAME_PATTERN.fullmatch(name))}


def check_catalogue(root: Path, nbytes: int) -> Iterator[Problem]:
    """Read every page of every volume, and yield a problem for each damaged one. Missing or outdated volumes are fine.

    Args:
        nbytes: The size of the dataset, which decides whether the work is spread over a cluster.
    """
    try:
        names = sorted(filter(VOLUME_NAME_PATTERN.fullmatch, file_names(root / CATALOGUE_FOLDER)))
    except OSError as error:
        yield Problem(CATALOGUE_FOLDER, None, cannot_read(error))
        return
    yield from filter(None, map_large_blocks([root], partial(_check_volume, root), names, len(names), nbytes))


def erase_blocks(root: Path, blocks: Collection[int]) -> None:
    """Erase the rows of ``blocks`` from all volumes right away, without reading the other blocks' own files again.

    An affected volume that cannot be rewritten is deleted. Files that are not volumes, such as indexes, are not changed.
    """
    volume_starts = {block - block % catalogue.VOLUME_BLOCKS for block in blocks}
    matches = map(VOLUME_NAME_PATTERN.fullmatch, sorted(file_names(root / CATALOGUE_FOLDER)) if blocks else ())
    names = [match[0] for match in matches if match and int(match[2]) in volume_starts]

    # A size of 0 bytes means that a cluster is used only if the user has named one.
    list(map_large_blocks([root], partial(_erase_from_volume, root, blocks), names, len(names), 0, root))


def remove_stale_volumes(root: Path, record: DatasetRecord) -> None:
    """Delete each catalogue file that may hold rows which its blocks no longer have.

    Such a file may be half-written, restored from a backup, or left over. A volume is kept only if it is
    the only file for its table and blocks, and the ledger's volume for these blocks agrees with ``record``. Every file
    that is not a volume is deleted too, because nothing says which blocks it covers.
    """
    paths = files_below(folder := root / CATALOGUE_FOLDER)
    matches = {path: VOLUME_NAME_PATTERN.fullmatch(path.name) for path in paths if path.parent == folder}
    volume_keys = {path: (match[1], int(match[2])) for path, match in matches.items() if match}
    key_counts = Counter(volume_keys.values())
    volume_keys = {path: key for path, key in volume_keys.items() if key_counts[key] == 1}

    # Only the ledger's versions can be compared with the record, so its volume vouches for the other tables of the same
    # blocks.
    ledger_volumes = {
        first: path for path, (extract, first) in volume_keys.items() if extract == LEDGER_CATALOGUE_TABLE.name
    }
    fresh_starts = {first for first, path in ledger_volumes.items() if _matches_record(record, root, path, first)}
    remove_files([path for path in paths if path not in volume_keys or volume_keys[path][1] not in fresh_starts])


def _matches_record(record: DatasetRecord, root: Path, path: Path, first: int) -> bool:
    """Return whether the ledger volume at ``path`` holds only fragments that ``record`` lists, apart from erased ones.

    Args:
        first: The number of the volume's first block.
    """
    listed_versions = record.ledger[first : first + catalogue.VOLUME_BLOCKS]
    if path == CatalogueVolume(root, LEDGER_CATALOGUE_TABLE, first, listed_versions).path:
        return True

    # Under another name, the volume may still be fine: it may have erased blocks, or lack the blocks that were added
    # since. If it has more blocks than the record, `zip` raises.
    try:
        versions = _read_volume(root, path.name)[0].versions
        return all(
            stored_version in (listed_version, _ERASED_VERSION)
            for stored_version, listed_version in zip(versions, listed_versions[: len(versions)], strict=True)
        )
    except _DAMAGE_ERRORS:
        return False


def _read_volume(root: Path, name: str) -> tuple[CatalogueVolume, list[pa.Table]]:
    """Read the volume file ``name``, and check that its header agrees with that name.

    Returns:
        The volume that the file describes, and the table of each block. The volume's ``make`` is only a placeholder.
    """
    with pq.ParquetFile(parquet_source(root / CATALOGUE_FOLDER / name), page_checksum_verification=True) as file:
        table = file.read(use_threads=False)
    header = parse_header(table)
    (extract, first, _) = name.split("-")
    volume = CatalogueVolume(
        root, CatalogueTable(extract, header["revision"], LEDGER_CATALOGUE_TABLE.make), int(first), header["versions"]
    )
    if volume.path.name != name:
        raise ValueError("it was written under another name")
    return volume, list(split_volume(table, range(len(volume.blocks))))


def _check_volume(root: Path, name: str) -> Problem | None:
    """Return a problem if the volume file ``name`` is damaged, and None if it is intact or no longer exists."""
    try:
        with suppress(FileNotFoundError):  # A build may have just replaced it.
            _read_volume(root, name)
    except _DAMAGE_ERRORS as error:
        return Problem(f"{CATALOGUE_FOLDER}/{name}", None, f"cannot be read ({error}); delete it: it is only a cache")
    return None


def _erase_from_volume(root: Path, blocks: Collection[int], name: str) -> None:
    """Replace the volume file ``name`` with one that lacks the rows of ``blocks``.

    A volume that is damaged or has dictionary-encoded columns is deleted without a replacement.
    """
    # The old file is deleted in any case, before its replacement is written.
    try:
        volume, tables = _read_volume(root, name)
    except _DAMAGE_ERRORS:
        return
    finally:
        remove_files([root / CATALOGUE_FOLDER / name])
    if any("dictionary" in str(column_type) for table in tables for column_type in table.schema.types):
        return  # A dictionary would keep the values of the erased rows.
    versions = list(volume.versions)
    for position, block in enumerate(volume.blocks):
        if block in blocks:
            tables[position] = tables[position].schema.empty_table()
            versions[position] = _ERASED_VERSION
    erased_volume = CatalogueVolume(root, volume.extract, volume.first, versions)
    write_table(erased_volume.path, concat_volume(erased_volume, tables))
