"""Checks and erases the files of the catalogue by their own headers, whichever extract they hold."""

from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.shards._format import catalogue
from faceloom.shards._format.catalogue import (
    _VOLUME_NAME_PATTERN,
    CATALOGUE_FOLDER,
    CatalogueTable,
    _CatalogueVolume,
    _concat_volume,
    _parse_header,
    _split_volume,
)
from faceloom.shards._format.ledger_reading import LEDGER_CATALOGUE_TABLE
from faceloom.shards._format.spreading import map_large_parts
from faceloom.shards._format.tar_check import Problem, cannot_read
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._whole_files import file_names, files_below, parquet_source, remove_files, write_table

_ERASED = "erased"
"""The version of a block whose rows were taken out. No reader asks for such a file, and the next update fills it."""
_DAMAGE = pa.ArrowException, OSError, ValueError, KeyError


def list_catalogue_tables(root: Path) -> set[str]:
    """The names of the extracts that have any file."""
    return {found[1] for name in file_names(root / CATALOGUE_FOLDER) if (found := _VOLUME_NAME_PATTERN.fullmatch(name))}


def check_catalogue(root: Path, nbytes: int) -> Iterator[Problem]:
    """Read every page of every volume, of a dataset with ``nbytes``. A missing or outdated volume is no problem."""
    try:
        names = sorted(filter(_VOLUME_NAME_PATTERN.fullmatch, file_names(root / CATALOGUE_FOLDER)))
    except OSError as error:
        yield Problem(CATALOGUE_FOLDER, None, cannot_read(error))
        return
    yield from filter(None, map_large_parts([root], partial(_check, root), names, len(names), nbytes))


def erase_blocks(root: Path, parts: Collection[int]) -> None:
    """Take the rows of ``parts`` out of all volumes, at once. The other blocks need not be read again for that."""
    firsts = {part - part % catalogue.VOLUME_BLOCKS for part in parts}
    files = map(_VOLUME_NAME_PATTERN.fullmatch, sorted(file_names(root / CATALOGUE_FOLDER)) if parts else ())
    names = [found[0] for found in files if found and int(found[2]) in firsts]
    list(map_large_parts([root], partial(_erase, root, parts), names, len(names), 0, root))


def remove_stale_volumes(root: Path, record: DatasetRecord) -> None:
    """Delete each file that may have rows which its blocks no longer have: half-written, restored or left by old versions.

    Every file that is no volume goes too, because nothing says which blocks it covers.
    """
    paths = files_below(folder := root / CATALOGUE_FOLDER)
    files = {path: _VOLUME_NAME_PATTERN.fullmatch(path.name) for path in paths if path.parent == folder}
    places = {path: (found[1], int(found[2])) for path, found in files.items() if found}
    times = Counter(places.values())
    places = {path: place for path, place in places.items() if times[place] == 1}
    ledgers = {first: path for path, (extract, first) in places.items() if extract == LEDGER_CATALOGUE_TABLE.name}
    fresh = {first for first, path in ledgers.items() if _is_of(record, root, path, first)}
    remove_files([path for path in paths if path not in places or places[path][1] not in fresh])


def _is_of(record: DatasetRecord, root: Path, path: Path, first: int) -> bool:
    """Whether a volume of the ledger has only fragments that ``record`` lists."""
    listed = record.ledger[first : first + catalogue.VOLUME_BLOCKS]
    if path == _CatalogueVolume(root, LEDGER_CATALOGUE_TABLE, first, listed).path:
        return True
    try:
        versions = _read(root, path.name)[0].versions
        return all(had in (now, _ERASED) for had, now in zip(versions, listed[: len(versions)], strict=True))
    except _DAMAGE:
        return False


def _read(root: Path, name: str) -> tuple[_CatalogueVolume, list[pa.Table]]:
    """The volume that a file says it is, which cannot make blocks, and the table of each block."""
    with pq.ParquetFile(parquet_source(root / CATALOGUE_FOLDER / name), page_checksum_verification=True) as file:
        table = file.read(use_threads=False)
    header = _parse_header(table)
    (extract, first, _) = name.split("-")
    volume = _CatalogueVolume(
        root, CatalogueTable(extract, header["revision"], LEDGER_CATALOGUE_TABLE.make), int(first), header["versions"]
    )
    if volume.path.name != name:
        raise ValueError("it was written under another name")
    return volume, list(_split_volume(table, range(len(volume.parts))))


def _check(root: Path, name: str) -> Problem | None:
    try:
        with suppress(FileNotFoundError):  # a build has just replaced it
            _read(root, name)
    except _DAMAGE as error:
        return Problem(f"{CATALOGUE_FOLDER}/{name}", None, f"cannot be read ({error}); delete it: it only saves time")
    return None


def _erase(root: Path, parts: Collection[int], name: str) -> None:
    try:
        volume, tables = _read(root, name)
    except _DAMAGE:
        return
    finally:
        remove_files([root / CATALOGUE_FOLDER / name])
    if any("dictionary" in str(kind) for table in tables for kind in table.schema.types):
        return  # such a column would keep the values of the rows that go
    versions = list(volume.versions)
    for at, part in enumerate(volume.parts):
        if part in parts:
            tables[at] = tables[at].schema.empty_table()
            versions[at] = _ERASED
    left = _CatalogueVolume(root, volume.extract, volume.first, versions)
    write_table(left.path, _concat_volume(left, tables))
