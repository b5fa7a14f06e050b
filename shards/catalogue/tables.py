"""Cache the small tables of many blocks in a few large files, so that no reader has to open a file for each block.

Each block has small tables, such as its ledger fragment. The folder ``catalogue/`` holds:

- *Volumes*. A volume is one kind of table (a :class:`CatalogueTable`, passed as ``extract``) for up to
  :data:`VOLUME_BLOCKS` consecutive blocks. A header in its metadata says how to split it into blocks again.
- *Indexes*, in large datasets. They hold hashes of the values in key columns, to find the blocks that contain a value.

The name of such a file includes a hash of all that it was made from. So a reader computes the name, never meets an
outdated file, and reads the blocks themselves if there is no such file. The folder may be deleted at any time. Other
steps keep saved results in it too, called *memos* (:mod:`faceloom.shards.catalogue.memos`).

The field ``ledger`` of the dataset's record has the sha256 of each block's fragment, in block order, so its length is
the number of blocks. It is empty until the dataset is complete.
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
from faceloom.host.messages.progress_hook import iter_with_progress
from faceloom.shards.catalogue import key_hashes
from faceloom.shards.dataset import DatasetRecord
from faceloom.storage.column_ranges import read_columns
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import (
    file_names,
    is_temporary,
    map_blocks,
    parquet_source,
    remove_files,
    serialise_table,
    write_table,
)

logger = getLogger(__name__)

CATALOGUE_FOLDER = "catalogue"
VOLUME_BLOCKS = 128
"""The number of blocks in a full volume."""
MIN_CATALOGUE_BLOCKS = 64
"""A local dataset gets a catalogue from this many blocks on. Fewer are read quickly enough one by one."""
_MIN_VOLUME_FRACTION = 1 / 32
"""A volume is read only for at least this fraction of its blocks. Fewer are cheaper to read from their own files."""
INDEX_BLOCKS = 4096
"""The number of blocks that one index file covers."""
MIN_INDEXED_BLOCKS = 257
"""The number of blocks in the smallest dataset that gets an index."""
_MAX_CONCURRENT_VOLUMES = 8
"""How many volumes of a remote dataset are fetched at the same time."""
_STREAM_BATCH_ROWS = 4096
VOLUME_NAME_PATTERN = re.compile(r"(\w+)-(\d+)-[0-9a-f]{24}\.parquet")
"""Matches the file name of a volume. The groups are the name of the table and the number of the first block."""
_HEADER_KEY = b"faceloom.blocks"
"""The key of a volume's header in the Parquet metadata."""

TaskMapper = Callable[[Callable[[Any], Any], Sequence[Any], str], Iterable[Any]]
"""Maps a function over items, given a unit for the progress display. See :func:`faceloom.runtime.tasks.map_tasks`."""


@dataclass(frozen=True)
class CatalogueTable:
    """A kind of table that can be made from each block, and cached in the catalogue.

    Attributes:
        revision: Increase it whenever ``make`` changes to return other rows.
    """

    name: str
    revision: int
    make: Callable[[Path, int, str], pa.Table]
    """Makes the table of one block, given the dataset folder, the block's number and its version. It raises
    :class:`UserError` if the block is damaged. The table's metadata is not kept.
    """
    versions: Callable[[Path, DatasetRecord], Sequence[str]] | None = None
    """Returns a version for each block: a string that changes whenever the block's table may have changed. By default,
    the version is the checksum of the block's ledger fragment.
    """
    keys: tuple[str, ...] = ()
    """The string columns whose values are indexed, so that their blocks can be found."""


@dataclass(frozen=True)
class CatalogueVolume:
    """One kind of table for a run of consecutive blocks, which is stored in one file.

    Attributes:
        extract: The kind of table.
        first: The number of the first block.
        versions: The version of each block.
    """

    root: Path
    extract: CatalogueTable
    first: int
    versions: Sequence[str]

    @property
    def blocks(self) -> range:
        """The numbers of the volume's blocks."""
        return range(self.first, self.first + len(self.versions))

    @property
    def path(self) -> Path:
        """The volume's file, whose name includes a hash of the table's revision and the blocks' versions."""
        content_hash = fingerprint(revision=self.extract.revision, versions=self.versions)[:24]
        return self.root / CATALOGUE_FOLDER / f"{self.extract.name}-{self.first:05d}-{content_hash}.parquet"

    def make(self, block: int) -> pa.Table:
        """Make the table of one block from the block's own files."""
        return self.extract.make(self.root, block, self.versions[block - self.first])


class Catalogue:
    """Reads and updates the cached tables of a dataset's blocks.

    It covers the blocks that the dataset's record lists, and an incomplete record lists none. Create a new object to
    see later changes.

    Args:
        record: The dataset's record. By default it is loaded from ``root``.
    """

    def __init__(self, root: Path, record: DatasetRecord | None = None) -> None:
        self._root = root
        self._record = record or DatasetRecord.load(root)
        self._volumes: dict[CatalogueTable, list[CatalogueVolume]] = {}

    @property
    def is_worthwhile(self) -> bool:
        """Whether :meth:`update` does anything: the dataset is large or remote, or already has a catalogue."""
        return len(self._record.ledger) >= MIN_CATALOGUE_BLOCKS or may_have_catalogue(self._root)

    def read(self, extract: CatalogueTable, columns: Sequence[str] | None = None) -> Iterator[pa.Table]:
        """Yield one table for each volume of ``extract``, with each row's block number in the column ``part``.

        A volume that is not stored is made from its blocks, and errors of ``extract.make`` are passed on.

        Args:
            columns: The columns to read, or None for all. Those that a volume lacks are ignored.
        """
        volumes = self._list_volumes(extract)
        for volume, table in iter_with_progress(
            zip(volumes, self._load_volumes(volumes, columns), strict=True), len(volumes), "volume"
        ):
            if table is None:
                table = concat_volume(volume, list(self._make_block_tables(extract, columns, volume.blocks)))

            # The header's `rows` has the number of rows of each block, from which each row's block follows.
            blocks = np.repeat(np.array(volume.blocks, np.int32), parse_header(table)["rows"])
            table_with_blocks = table if "part" in table.column_names else table.append_column("part", [blocks])
            yield table_with_blocks.replace_schema_metadata()

    def stream(self, extract: CatalogueTable) -> Iterator[pa.Table]:
        """Yield all rows of ``extract`` in small tables, with each row's block number in the column ``part``.

        Prefer this to :meth:`read` for wide rows, where fresh memory for a whole volume would cost more than the reading.
        """
        for volume in self._list_volumes(extract):
            num_yielded = 0

            # If the file is missing or damaged, the remaining rows are read from the blocks below.
            with suppress(pa.ArrowException, OSError, ValueError, KeyError):
                options = {"buffer_size": 1 << 16, "pre_buffer": False, "page_checksum_verification": True}
                with pq.ParquetFile(parquet_source(volume.path), **options) as file:
                    header = parse_header(file.schema_arrow.empty_table().select([]))
                    blocks = np.repeat(np.array(volume.blocks, np.int32), header["rows"])
                    for batch in file.iter_batches(_STREAM_BATCH_ROWS, use_threads=False):
                        table = pa.Table.from_batches([batch])  # With `pa.table`, one column would keep all in memory.
                        yield table.append_column("part", [blocks[num_yielded : num_yielded + len(batch)]])
                        num_yielded += len(batch)
                if num_yielded == len(blocks):
                    continue

            # Skip the rows that the volume's file has already supplied.
            for block, table in zip(volume.blocks, self._make_block_tables(extract, None, volume.blocks), strict=True):
                yield table.append_column("part", [np.full(len(table), block, np.int32)])[num_yielded:]
                num_yielded = max(0, num_yielded - len(table))

    def read_blocks(
        self,
        extract: CatalogueTable,
        blocks: Iterable[int],
        columns: Sequence[str] | None = None,
        fallback: Callable[[Sequence[int]], Iterable[pa.Table]] | None = None,
    ) -> Iterator[pa.Table]:
        """Yield the table of each block in ``blocks``, in that order.

        Blocks that the record does not list, such as those of an unfinished run, are in no volume. They can be read
        only through ``fallback``.

        Args:
            columns: The columns to read, or None for all. Those that a block lacks are ignored.
            fallback: Returns the tables of the blocks that are not read from a volume, given their numbers. By
                default, ``extract.make`` makes them.
        """
        fallback = fallback or partial(self._make_block_tables, extract, columns)
        volumes = self._list_volumes(extract)
        num_listed_blocks = len(self._record.ledger)

        # Group successive blocks of the same volume, and load a volume only if enough of its blocks are needed.
        runs = [
            list(run) for _, run in groupby(blocks, lambda block: (block // VOLUME_BLOCKS, block < num_listed_blocks))
        ]
        use_volume_flags = [
            run[0] < num_listed_blocks
            and len(run) >= _MIN_VOLUME_FRACTION * len(volumes[run[0] // VOLUME_BLOCKS].blocks)
            for run in runs
        ]
        tables = self._load_volumes(
            [volumes[run[0] // VOLUME_BLOCKS] for run in compress(runs, use_volume_flags)], columns
        )
        for run, use_volume in zip(runs, use_volume_flags, strict=True):
            if not use_volume or (table := next(tables)) is None:
                yield from fallback(run)
            else:
                yield from split_volume(table, [block % VOLUME_BLOCKS for block in run], reorder=columns is None)

    def read_index(self, extract: CatalogueTable) -> pa.Table:
        """Return the hashed keys of the blocks whose index is up to date, as a table of :data:`key_hashes.SCHEMA`.

        This takes one request for every :data:`INDEX_BLOCKS` blocks.
        """
        paths = list(self.list_indexes(extract))
        tables = map_blocks(self._root, lambda index: _read_index_file(paths[index]), range(len(paths)))
        return pa.concat_tables([key_hashes.SCHEMA.empty_table(), *tables])

    def list_stored_blocks(self, extract: CatalogueTable) -> set[int]:
        """Return the blocks whose volume of ``extract`` is stored and up to date. This lists the folder once."""
        names = file_names(self._root / CATALOGUE_FOLDER)
        return {block for volume in self._list_volumes(extract) if volume.path.name in names for block in volume.blocks}

    def update(self, extracts: Sequence[CatalogueTable], run: TaskMapper | None = None) -> None:
        """Store the missing volumes and indexes of ``extracts``, and delete outdated ones.

        Only new and changed blocks are read. A volume with a damaged block is not stored, so that its readers meet the
        damage. The caller must hold a lease.

        Args:
            run: Spreads the work over a cluster. It is used only for large datasets.
        """
        if not self.is_worthwhile:
            return
        folder = self._root.absolute() / CATALOGUE_FOLDER

        # Remove half-written files of these tables only, because another command may be writing other tables.
        for extract in () if is_remote(folder) else extracts:
            for path in filter(is_temporary, list(folder.glob(f".{extract.name}-*"))):
                path.unlink(missing_ok=True)

        # Store each volume unless its current file exists and is its only file.
        names_by_volume: dict[tuple[str, int], list[str]] = {}
        stored_names = file_names(folder)
        for match in filter(None, map(VOLUME_NAME_PATTERN.fullmatch, sorted(stored_names))):
            names_by_volume.setdefault((match[1], int(match[2])), []).append(match[0])
        jobs = [
            (CatalogueVolume(folder.parent, extract, volume.first, volume.versions), [folder / name for name in names])
            for extract in extracts
            for volume in self._list_volumes(extract)
            if (names := names_by_volume.get((extract.name, volume.first), [])) != [volume.path.name]
        ]
        is_large = len(self._record.ledger) >= MIN_CATALOGUE_BLOCKS
        list(run(_store_volume, jobs, "volume") if run and is_large else map(_store_volume, jobs))

        # Build the indexes last, because they are made from the stored volumes. The second `Catalogue` has an absolute
        # root, which tasks on a cluster need.
        for extract in (table for table in extracts if table.keys):
            indexes = Catalogue(folder.parent, self._record).list_indexes(extract)
            if missing_indexes := [item for item in indexes.items() if item[0].name not in stored_names]:
                list(run(_store_index, missing_indexes, "file") if run else map(_store_index, missing_indexes))
            stored_indexes = (folder / name for name in stored_names if name.startswith(f"{extract.name}-index-"))
            remove_files([path for path in stored_indexes if path not in indexes])

    def list_indexes(self, extract: CatalogueTable) -> dict[Path, list[CatalogueVolume]]:
        """Map the path of each index file that ``extract`` should have to the volumes that it covers.

        A dataset with fewer than :data:`MIN_INDEXED_BLOCKS` blocks has none. An index's name does not match that of a
        volume, so :func:`remove_volumes` deletes every index, whichever blocks it covers.
        """
        indexes = {}
        volumes = self._list_volumes(extract) if len(self._record.ledger) >= MIN_INDEXED_BLOCKS else []
        for index_volumes in (list(run) for _, run in groupby(volumes, lambda volume: volume.first // INDEX_BLOCKS)):
            content_hash = fingerprint(keys=extract.keys, volumes=[volume.path.name for volume in index_volumes])[:24]
            indexes[
                self._root
                / CATALOGUE_FOLDER
                / f"{extract.name}-index-{index_volumes[0].first:05d}-{content_hash}.parquet"
            ] = index_volumes
        return indexes

    def _list_volumes(self, extract: CatalogueTable) -> list[CatalogueVolume]:
        """Return the volumes that ``extract`` should have, whether they are stored or not."""
        if extract not in self._volumes:
            versions = extract.versions(self._root, self._record) if extract.versions else self._record.ledger
            self._volumes[extract] = [
                CatalogueVolume(self._root, extract, first, versions[first : first + VOLUME_BLOCKS])
                for first in range(0, len(self._record.ledger), VOLUME_BLOCKS)
            ]
        return self._volumes[extract]

    def _load_volumes(
        self, volumes: Sequence[CatalogueVolume], columns: Sequence[str] | None
    ) -> Iterator[pa.Table | None]:
        """Yield the stored table of each volume, or None if its file is missing or damaged."""
        step = _MAX_CONCURRENT_VOLUMES if is_remote(self._root) else 1
        for start in range(0, len(volumes), step):
            indices = range(len(volumes))[start : start + step]
            yield from map_blocks(self._root, lambda index: _read_volume_file(volumes[index].path, columns), indices)

    def _make_block_tables(
        self, extract: CatalogueTable, columns: Sequence[str] | None, blocks: Sequence[int]
    ) -> Iterator[pa.Table]:
        """Yield the tables of ``blocks``, made from the blocks' own files. The blocks must belong to one volume."""
        for table in map_blocks(self._root, self._list_volumes(extract)[blocks[0] // VOLUME_BLOCKS].make, blocks):
            yield table if columns is None else table.select([name for name in columns if name in table.column_names])


def may_have_catalogue(root: Path) -> bool:
    """Return whether the dataset has a catalogue folder. For a remote dataset, return True without making a request."""
    return is_remote(root) or (root / CATALOGUE_FOLDER).is_dir()


def remove_volumes(root: Path, blocks: Iterable[int]) -> None:
    """Delete every file of the catalogue that may hold data of ``blocks``, including outdated and half-written ones.

    Unless ``blocks`` is empty, that includes all files that are not volumes, such as indexes and memos.
    """
    volume_starts = {block - block % VOLUME_BLOCKS for block in blocks}
    for name in file_names(root / CATALOGUE_FOLDER) if volume_starts else ():
        if (match := VOLUME_NAME_PATTERN.fullmatch(name)) is None or int(match[2]) in volume_starts:
            with suppress(IsADirectoryError):
                (root / CATALOGUE_FOLDER / name).unlink(missing_ok=True)


def _store_volume(job: tuple[CatalogueVolume, list[Path]]) -> None:
    """Write a volume and delete its earlier files, from which the unchanged blocks are reused.

    If a block is damaged, the volume is not written, but the earlier files are still deleted.

    Args:
        job: The volume, and the existing files for the same table and first block.
    """
    volume, earlier_paths = job
    tables: dict[int, pa.Table] = {}

    # Take over each block whose version is unchanged. An earlier file may have fewer blocks, if the dataset has grown
    # since.
    for table in (_read_volume_file(path, None) for path in earlier_paths):
        if table is not None and (header := parse_header(table))["revision"] == volume.extract.revision:
            unchanged_positions = [
                position
                for position, (stored_version, current_version) in enumerate(
                    zip(header["versions"], volume.versions, strict=False)
                )
                if stored_version == current_version
            ]
            tables.update(
                zip(
                    (volume.first + position for position in unchanged_positions),
                    split_volume(table, unchanged_positions),
                    strict=True,
                )
            )

    # Make the other blocks from their own files.
    missing_blocks = [block for block in volume.blocks if block not in tables]
    with suppress(UserError, pa.ArrowTypeError, pa.ArrowInvalid):  # A block is damaged, or has other types.
        tables.update(zip(missing_blocks, map_blocks(volume.root, volume.make, missing_blocks), strict=True))
        table = concat_volume(volume, [tables[block] for block in volume.blocks])
        # Parquet renames the fields of lists. Without this, an extended file would differ from a new one.
        schema = pq.read_schema(pa.BufferReader(serialise_table(table.schema.empty_table())))
        write_table(volume.path, pa.table(table.columns, schema))
    for path in earlier_paths:
        if path != volume.path:
            path.unlink(missing_ok=True)


def _store_index(job: tuple[Path, list[CatalogueVolume]]) -> None:
    """Write one index file from the key columns of stored volumes. Write nothing if one of them cannot be read.

    Args:
        job: The path of the index file, and the volumes that it covers.
    """
    path, volumes = job
    hash_tables = []
    for volume in volumes:
        if (table := _read_volume_file(volume.path, volume.extract.keys)) is None:
            return
        blocks = split_volume(table, range(len(volume.blocks)), reorder=False)
        hash_tables.append(key_hashes.hash_blocks(zip(volume.blocks, blocks, strict=True)))
    write_table(path, pa.concat_tables(hash_tables))


def _read_index_file(path: Path) -> pa.Table:
    """Read an index file. Return an empty table if it is missing or damaged, and warn of damage."""
    try:
        with pq.ParquetFile(parquet_source(path), page_checksum_verification=True) as file:
            return file.read(use_threads=False).cast(key_hashes.SCHEMA)
    except FileNotFoundError, NotADirectoryError, PermissionError:
        pass
    except (pa.ArrowException, OSError, ValueError) as error:
        _warn_of_damage(str(path), str(error))
    return key_hashes.SCHEMA.empty_table()


def _read_volume_file(path: Path, columns: Sequence[str] | None) -> pa.Table | None:
    """Read ``columns`` of a volume's file, or all if None.

    Return None if the file is missing, not permitted or damaged, and warn of damage.
    """
    try:
        table = read_columns(path, columns)
        parse_header(table)
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return None
    except (pa.ArrowException, OSError, ValueError, KeyError) as error:
        _warn_of_damage(str(path), str(error))
        return None
    return table


@cache
def _warn_of_damage(path: str, error: str) -> None:
    """Log a warning about an unreadable catalogue file, once for each path and error."""
    logger.warning(
        "%s cannot be read (%s), so reading is slower, but no data is lost; delete it, and run `build` again",
        path,
        error,
    )


def concat_volume(volume: CatalogueVolume, tables: Sequence[pa.Table]) -> pa.Table:
    """Concatenate the tables of a volume's blocks, and add a header that says how to split them again.

    Some blocks may lack columns. So the header lists the distinct sets of columns (``layouts``), and
    which of them each block has (``layout``).
    """
    block_columns = [tuple(table.column_names) for table in tables]
    layouts = list(dict.fromkeys(block_columns))
    header = {"revision": volume.extract.revision, "versions": volume.versions, "rows": list(map(len, tables))}
    header |= {"layouts": layouts, "layout": list(map(layouts.index, block_columns))}
    volume_table = pa.concat_tables(tables, promote_options="default").combine_chunks()
    return volume_table.replace_schema_metadata({_HEADER_KEY: json.dumps(header | {"checksum": fingerprint(**header)})})


def parse_header(table: pa.Table) -> dict[str, Any]:
    """Return the header of a volume's table, after checking it against its checksum and the number of rows.

    The header has a checksum of its own, because Parquet's checksums cover only the pages.

    Raises:
        KeyError: If the table has no header.
        ValueError: If the header was altered.
    """
    header: dict[str, Any] = json.loads((table.schema.metadata or {})[_HEADER_KEY])
    if header.pop("checksum") != fingerprint(**header) or (table.num_columns and sum(header["rows"]) != len(table)):
        raise ValueError("its header has changed")
    return header


def split_volume(table: pa.Table, positions: Iterable[int], *, reorder: bool = True) -> Iterator[pa.Table]:
    """Return an iterator over the tables of some blocks of a volume, each with only the columns that it originally had.

    Args:
        positions: The positions of the blocks within the volume, starting at 0.
        reorder: Restore each block's own column order, which requires that ``table`` has all columns. Otherwise the
            order of ``table`` is kept.
    """
    header = parse_header(table)
    table = table.replace_schema_metadata()
    loaded_columns = table.column_names
    starts = np.cumsum([0, *header["rows"]])
    layouts = [
        table.select(layout if reorder else [name for name in loaded_columns if name in layout])
        for layout in header["layouts"]
    ]
    return (
        layouts[header["layout"][position]].slice(starts[position], header["rows"][position]) for position in positions
    )
