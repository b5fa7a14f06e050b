"""``catalogue/``: the small tables of many blocks in a few large files, so that nobody opens a file for each block.

A file holds one extract of one volume of blocks. Its name has a hash of all that it was made from. So a reader computes the
name, never meets an outdated file, and reads the blocks themselves if there is none. The folder may be deleted at any time.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial
from itertools import compress, groupby
from logging import getLogger
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.fingerprint import fingerprint
from faceloom.host._counting import iter_with_progress
from faceloom.shards._format import key_hashes
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage._column_ranges import read_columns
from faceloom.storage._whole_files import (
    _serialise_table,
    file_names,
    is_temporary,
    map_parts,
    parquet_source,
    remove_files,
    write_table,
)
from faceloom.storage.location import is_remote

logger = getLogger("faceloom.shards.catalogue")

CATALOGUE_FOLDER = "catalogue"
VOLUME_BLOCKS = 128
MIN_CATALOGUE_BLOCKS = 64
"""On a disk, fewer blocks are read quickly enough one by one."""
_LEAST_SHARE = 1 / 32
"""Of a volume. Fewer blocks are cheaper to read from their own files."""
INDEX_BLOCKS, LEAST_INDEXED = 4096, 257
"""The blocks in one file of an index, and in the smallest dataset that has one."""
_AT_ONCE = 8
_STREAMED_ROWS = 4096
_VOLUME_NAME_PATTERN = re.compile(r"(\w+)-(\d+)-[0-9a-f]{24}\.parquet")
_HEADER = b"faceloom.blocks"

TaskMapper = Callable[[Callable[[Any], Any], Sequence[Any], str], Iterable[Any]]
"""Such as :func:`faceloom.runtime._tasks.map_tasks`."""


@dataclass(frozen=True)
class CatalogueTable:
    """A table that can be made from each block. Raise its ``revision`` when ``make`` gives other rows."""

    name: str
    revision: int
    make: Callable[[Path, int, str], pa.Table]
    """Gets the dataset, a part and its version. Raises :class:`UserError` for damage. The table's metadata is not kept."""
    versions: Callable[[Path, DatasetRecord], Sequence[str]] | None = None
    """For each block, a text that changes whenever its table may. By default, the checksum of its ledger fragment."""
    keys: tuple[str, ...] = ()
    """Columns of text by which an index finds blocks."""


@dataclass(frozen=True)
class _CatalogueVolume:
    """The file of ``extract`` for the blocks from ``first`` on, which have these ``versions``."""

    root: Path
    extract: CatalogueTable
    first: int
    versions: Sequence[str]

    @property
    def parts(self) -> range:
        return range(self.first, self.first + len(self.versions))

    @property
    def path(self) -> Path:
        stamp = fingerprint(revision=self.extract.revision, versions=self.versions)[:24]
        return self.root / CATALOGUE_FOLDER / f"{self.extract.name}-{self.first:05d}-{stamp}.parquet"

    def make(self, part: int) -> pa.Table:
        return self.extract.make(self.root, part, self.versions[part - self.first])


class Catalogue:
    """The catalogue of the blocks that ``record`` lists; an incomplete record lists none. Make a new one to see changes."""

    def __init__(self, root: Path, record: DatasetRecord | None = None) -> None:
        self._root = root
        self._record = record or DatasetRecord.load(root)
        self._volumes: dict[CatalogueTable, list[_CatalogueVolume]] = {}

    @property
    def is_worthwhile(self) -> bool:
        """Whether :meth:`update` stores anything."""
        return len(self._record.ledger) >= MIN_CATALOGUE_BLOCKS or may_have_catalogue(self._root)

    def read(self, extract: CatalogueTable, columns: Sequence[str] | None = None) -> Iterator[pa.Table]:
        """A table for each volume, with the ``columns`` that it has and with ``part``. Raises what ``make`` raises."""
        volumes = self._list_volumes(extract)
        for volume, table in iter_with_progress(
            zip(volumes, self._load(volumes, columns), strict=True), len(volumes), "volume"
        ):
            if table is None:
                table = _concat_volume(volume, list(self._make(extract, columns, volume.parts)))
            parts = np.repeat(np.array(volume.parts, np.int32), _parse_header(table)["rows"])
            whole = table if "part" in table.column_names else table.append_column("part", [parts])
            yield whole.replace_schema_metadata()

    def stream(self, extract: CatalogueTable) -> Iterator[pa.Table]:
        """Like :meth:`read`, a few rows at a time. For wide rows, fresh memory would cost more than the reading."""
        for volume in self._list_volumes(extract):
            done = 0
            with suppress(pa.ArrowException, OSError, ValueError, KeyError):  # the blocks have the remaining rows
                options = {"buffer_size": 1 << 16, "pre_buffer": False, "page_checksum_verification": True}
                with pq.ParquetFile(parquet_source(volume.path), **options) as file:
                    header = _parse_header(file.schema_arrow.empty_table().select([]))
                    parts = np.repeat(np.array(volume.parts, np.int32), header["rows"])
                    for batch in file.iter_batches(_STREAMED_ROWS, use_threads=False):
                        table = pa.Table.from_batches([batch])  # with pa.table, one column would keep all in memory
                        yield table.append_column("part", [parts[done : done + len(batch)]])
                        done += len(batch)
                if done == len(parts):
                    continue
            for part, table in zip(volume.parts, self._make(extract, None, volume.parts), strict=True):
                yield table.append_column("part", [np.full(len(table), part, np.int32)])[done:]
                done = max(0, done - len(table))

    def read_blocks(
        self,
        extract: CatalogueTable,
        parts: Iterable[int],
        columns: Sequence[str] | None = None,
        otherwise: Callable[[Sequence[int]], Iterable[pa.Table]] | None = None,
    ) -> Iterator[pa.Table]:
        """A table for each of ``parts``. ``otherwise`` gives the ones that are not stored; by default they are made."""
        otherwise = otherwise or partial(self._make, extract, columns)
        volumes = self._list_volumes(extract)
        listed = len(self._record.ledger)
        runs = [list(run) for _, run in groupby(parts, lambda part: (part // VOLUME_BLOCKS, part < listed))]
        wanted = [
            run[0] < listed and len(run) >= _LEAST_SHARE * len(volumes[run[0] // VOLUME_BLOCKS].parts) for run in runs
        ]
        tables = self._load([volumes[run[0] // VOLUME_BLOCKS] for run in compress(runs, wanted)], columns)
        for run, is_wanted in zip(runs, wanted, strict=True):
            if not is_wanted or (table := next(tables)) is None:
                yield from otherwise(run)
            else:
                yield from _split_volume(table, [part % VOLUME_BLOCKS for part in run], reorder=columns is None)

    def read_index(self, extract: CatalogueTable) -> pa.Table:
        """The :mod:`key_hashes` of the blocks whose index is up to date, in one request for :data:`INDEX_BLOCKS`."""
        paths = list(self._list_indexes(extract))
        tables = map_parts(self._root, lambda at: _read_index(paths[at]), range(len(paths)))
        return pa.concat_tables([key_hashes.SCHEMA.empty_table(), *tables])

    def list_stored_parts(self, extract: CatalogueTable) -> set[int]:
        """The blocks whose volume of ``extract`` is up to date, from one listing."""
        names = file_names(self._root / CATALOGUE_FOLDER)
        return {part for each in self._list_volumes(extract) if each.path.name in names for part in each.parts}

    def update(self, extracts: Sequence[CatalogueTable], run: TaskMapper | None = None) -> None:
        """Store the volumes that are missing, and delete outdated ones. Only new and changed blocks are read.

        The caller holds a lease. A volume with a damaged block is not stored, so that its readers meet the damage.
        """
        if not self.is_worthwhile:
            return
        folder = self._root.absolute() / CATALOGUE_FOLDER
        for extract in () if is_remote(folder) else extracts:  # another command may be writing other extracts
            for path in filter(is_temporary, list(folder.glob(f".{extract.name}-*"))):
                path.unlink(missing_ok=True)
        files: dict[tuple[str, int], list[str]] = {}
        present = file_names(folder)
        for found in filter(None, map(_VOLUME_NAME_PATTERN.fullmatch, sorted(present))):
            files.setdefault((found[1], int(found[2])), []).append(found[0])
        jobs = [
            (_CatalogueVolume(folder.parent, extract, volume.first, volume.versions), [folder / name for name in names])
            for extract in extracts
            for volume in self._list_volumes(extract)
            if (names := files.get((extract.name, volume.first), [])) != [volume.path.name]
        ]
        is_large = len(self._record.ledger) >= MIN_CATALOGUE_BLOCKS
        list(run(_store, jobs, "volume") if run and is_large else map(_store, jobs))
        for extract in (each for each in extracts if each.keys):
            indexes = Catalogue(folder.parent, self._record)._list_indexes(extract)
            if lacking := [each for each in indexes.items() if each[0].name not in present]:
                list(run(_store_index, lacking, "file") if run else map(_store_index, lacking))
            own = (folder / name for name in present if name.startswith(f"{extract.name}-index-"))
            remove_files([path for path in own if path not in indexes])

    def _list_indexes(self, extract: CatalogueTable) -> dict[Path, list[_CatalogueVolume]]:
        """Their names are not those of volumes, so whatever removes rows deletes them whole."""
        indexes = {}
        volumes = self._list_volumes(extract) if len(self._record.ledger) >= LEAST_INDEXED else []
        for own in (list(run) for _, run in groupby(volumes, lambda volume: volume.first // INDEX_BLOCKS)):
            stamp = fingerprint(keys=extract.keys, volumes=[volume.path.name for volume in own])[:24]
            indexes[self._root / CATALOGUE_FOLDER / f"{extract.name}-index-{own[0].first:05d}-{stamp}.parquet"] = own
        return indexes

    def _list_volumes(self, extract: CatalogueTable) -> list[_CatalogueVolume]:
        if extract not in self._volumes:
            versions = extract.versions(self._root, self._record) if extract.versions else self._record.ledger
            self._volumes[extract] = [
                _CatalogueVolume(self._root, extract, first, versions[first : first + VOLUME_BLOCKS])
                for first in range(0, len(self._record.ledger), VOLUME_BLOCKS)
            ]
        return self._volumes[extract]

    def _load(self, volumes: Sequence[_CatalogueVolume], columns: Sequence[str] | None) -> Iterator[pa.Table | None]:
        step = _AT_ONCE if is_remote(self._root) else 1
        for start in range(0, len(volumes), step):
            some = range(len(volumes))[start : start + step]
            yield from map_parts(self._root, lambda at: _read_file(volumes[at].path, columns), some)

    def _make(self, extract: CatalogueTable, columns: Sequence[str] | None, parts: Sequence[int]) -> Iterator[pa.Table]:
        for table in map_parts(self._root, self._list_volumes(extract)[parts[0] // VOLUME_BLOCKS].make, parts):
            yield table if columns is None else table.select([name for name in columns if name in table.column_names])


def may_have_catalogue(root: Path) -> bool:
    """False if it is certain, without a request, that the dataset has none."""
    return is_remote(root) or (root / CATALOGUE_FOLDER).is_dir()


def remove_volumes(root: Path, parts: Iterable[int]) -> None:
    """Delete every file of the catalogue that may hold something of ``parts``, outdated and half-written ones too."""
    firsts = {part - part % VOLUME_BLOCKS for part in parts}
    for name in file_names(root / CATALOGUE_FOLDER) if firsts else ():
        if (found := _VOLUME_NAME_PATTERN.fullmatch(name)) is None or int(found[2]) in firsts:
            with suppress(IsADirectoryError):
                (root / CATALOGUE_FOLDER / name).unlink(missing_ok=True)


def _store(job: tuple[_CatalogueVolume, list[Path]]) -> None:
    """Write a volume in place of its earlier files, and take from these what is still true."""
    volume, earlier = job
    tables: dict[int, pa.Table] = {}
    for table in (_read_file(path, None) for path in earlier):
        if table is not None and (header := _parse_header(table))["revision"] == volume.extract.revision:
            same = [at for at, (a, b) in enumerate(zip(header["versions"], volume.versions, strict=False)) if a == b]
            tables.update(zip((volume.first + at for at in same), _split_volume(table, same), strict=True))
    new = [part for part in volume.parts if part not in tables]
    with suppress(UserError, pa.ArrowTypeError, pa.ArrowInvalid):  # a block is damaged, or its types differ
        tables.update(zip(new, map_parts(volume.root, volume.make, new), strict=True))
        table = _concat_volume(volume, [tables[part] for part in volume.parts])
        # Parquet renames the fields of lists. Without this, an extended file would differ from a new one.
        schema = pq.read_schema(pa.BufferReader(_serialise_table(table.schema.empty_table())))
        write_table(volume.path, pa.table(table.columns, schema))
    for path in earlier:
        if path != volume.path:
            path.unlink(missing_ok=True)


def _store_index(job: tuple[Path, list[_CatalogueVolume]]) -> None:
    path, volumes = job
    hashed = []
    for volume in volumes:
        if (table := _read_file(volume.path, volume.extract.keys)) is None:
            return
        blocks = _split_volume(table, range(len(volume.parts)), reorder=False)
        hashed.append(key_hashes.hash_blocks(zip(volume.parts, blocks, strict=True)))
    write_table(path, pa.concat_tables(hashed))


def _read_index(path: Path) -> pa.Table:
    try:
        with pq.ParquetFile(parquet_source(path), page_checksum_verification=True) as file:
            return file.read(use_threads=False).cast(key_hashes.SCHEMA)
    except (FileNotFoundError, NotADirectoryError, PermissionError):
        pass
    except (pa.ArrowException, OSError, ValueError) as error:
        _warn_of_damage(str(path), str(error))
    return key_hashes.SCHEMA.empty_table()


def _read_file(path: Path, columns: Sequence[str] | None) -> pa.Table | None:
    try:
        table = read_columns(path, columns)
        _parse_header(table)
    except (FileNotFoundError, NotADirectoryError, PermissionError):
        return None
    except (pa.ArrowException, OSError, ValueError, KeyError) as error:
        _warn_of_damage(str(path), str(error))
        return None
    return table


@cache
def _warn_of_damage(path: str, error: str) -> None:
    logger.warning("%s cannot be read (%s), which only costs time; delete it, and run `build` again", path, error)


def _concat_volume(volume: _CatalogueVolume, tables: Sequence[pa.Table]) -> pa.Table:
    """One table, whose header says how to split it again. Blocks of an older version may lack columns."""
    names = [tuple(table.column_names) for table in tables]
    layouts = list(dict.fromkeys(names))
    header = {"revision": volume.extract.revision, "versions": volume.versions, "rows": list(map(len, tables))}
    header |= {"layouts": layouts, "layout": list(map(layouts.index, names))}
    joined = pa.concat_tables(tables, promote_options="default").combine_chunks()
    return joined.replace_schema_metadata({_HEADER: json.dumps(header | {"checksum": fingerprint(**header)})})


def _parse_header(table: pa.Table) -> dict[str, Any]:
    """Parquet's checksums cover only the pages, so the header has its own."""
    header: dict[str, Any] = json.loads((table.schema.metadata or {})[_HEADER])
    if header.pop("checksum") != fingerprint(**header) or (table.num_columns and sum(header["rows"]) != len(table)):
        raise ValueError("its header has changed")
    return header


def _split_volume(table: pa.Table, positions: Iterable[int], *, reorder: bool = True) -> Iterator[pa.Table]:
    """The blocks at these ``positions`` of a volume, each with the columns that it had."""
    header = _parse_header(table)
    table = table.replace_schema_metadata()
    read = table.column_names
    starts = np.cumsum([0, *header["rows"]])
    layouts = [table.select(own if reorder else [name for name in read if name in own]) for own in header["layouts"]]
    return (layouts[header["layout"][at]].slice(starts[at], header["rows"][at]) for at in positions)
