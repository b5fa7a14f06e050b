"""Shuffle tables from the tasks of one round to the tasks of the next, without passing much data through the driver.

A *parcel* is one table for one receiving task. The first parcels travel through the *driver*, the process that starts
the tasks. A sender writes the rest into one file in the dataset's cache folder ``catalogue/``, and each receiver reads
its byte range of that file. So a lost node loses no data.

These files are not among the catalogue's regular files (volumes), so a takedown deletes any that a killed run has left.
"""

import secrets
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from math import inf
from pathlib import Path
from typing import BinaryIO, NamedTuple

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from faceloom.errors import UserError
from faceloom.runtime.tasks import map_tasks
from faceloom.shards.catalogue.tables import CATALOGUE_FOLDER, may_have_catalogue
from faceloom.storage.whole_files import file_names, map_blocks, read_range, remove_files, write_atomic

_FILE_PREFIX = "exchange-"
_DIRECT_BYTES = 64 << 20
"""The number of bytes per round that may pass through the driver. There is no limit if a local dataset has no catalogue
folder.
"""
_READ_BATCH = 16
"""The number of parcels that a receiver reads at a time."""


class _StoredParcel(NamedTuple):
    """The location of a parcel in a sender's file: the file's name, the byte range, and the CRC-32 of those bytes."""

    name: str
    start: int
    size: int
    crc: int


Parcel = bytes | _StoredParcel
"""A serialised table, or its location in a file."""
AddressedTables = Iterator[tuple[int, pa.Table]]
"""Pairs of a receiver's number and a table for that receiver."""


def send_parcels[JobT](
    root: Path, make_tables: Callable[[JobT], AddressedTables], jobs: Sequence[JobT], unit: str
) -> dict[int, list[Parcel]]:
    """Run ``make_tables`` in one task per job, and send the tables that it yields.

    Args:
        unit: What the progress display calls a job.

    Returns:
        The parcels of each receiver that has any, in the order of ``jobs``.
    """
    direct_bytes = _DIRECT_BYTES / len(jobs) if jobs and may_have_catalogue(root) else inf
    parcels = defaultdict(list)
    for receiver, parcel in chain.from_iterable(
        map_tasks(partial(_send_job_tables, root, make_tables, direct_bytes), jobs, unit)
    ):
        parcels[receiver].append(parcel)
    return parcels


def receive_parcels(root: Path, parcels: Sequence[Parcel]) -> Iterator[pa.Table]:
    """Yield the table in each parcel. Raise :class:`UserError` if one is lost or damaged."""
    for start in range(0, len(parcels), _READ_BATCH):
        for data in map_blocks(
            root, lambda index: _read_parcel(root, parcels[index]), range(len(parcels))[start : start + _READ_BATCH]
        ):
            yield pa.ipc.open_stream(data).read_all()


def partition_by_receiver(rows: pa.Table, receivers: NDArray[np.integer]) -> AddressedTables:
    """Yield each receiver that has rows, with those rows in their original order.

    Args:
        receivers: The receiver of each row, ``[N]``. The numbers must be below 65 536.
    """
    order = np.argsort(receivers.astype(np.uint16), kind="stable")
    sizes = np.bincount(receivers)
    for receiver, row_indices in enumerate(np.split(order, sizes.cumsum())):
        if len(row_indices):
            yield receiver, rows.take(row_indices)


def remove_parcels(root: Path) -> None:
    """Delete all parcel files of a dataset, including those of earlier runs."""
    folder = root / CATALOGUE_FOLDER
    remove_files([folder / name for name in file_names(folder) if name.lstrip(".").startswith(_FILE_PREFIX)])


def _send_job_tables[JobT](
    root: Path, make_tables: Callable[[JobT], AddressedTables], direct_bytes: float, job: JobT
) -> list[tuple[int, Parcel]]:
    """Make the tables of one job, and return each as a pair of its receiver and its parcel.

    Args:
        direct_bytes: How many bytes may be returned directly. The first table that exceeds this, and all later ones, go
            into a file.
    """
    serialised_tables = ((receiver, _serialise_table(table)) for receiver, table in make_tables(job))
    parcels = list[tuple[int, Parcel]]()
    name = f"{_FILE_PREFIX}{secrets.token_hex(8)}.arrow"

    def write_rest(first: tuple[int, bytes], stream: BinaryIO) -> None:
        for receiver, data in chain([first], serialised_tables):
            parcels.append((receiver, _StoredParcel(name, stream.tell(), stream.write(data), zlib.crc32(data))))

    for addressed_data in serialised_tables:
        if (direct_bytes := direct_bytes - len(addressed_data[1])) >= 0:
            parcels.append(addressed_data)
        else:
            # `write_rest` consumes all remaining tables, so this also ends the loop.
            write_atomic(root / CATALOGUE_FOLDER / name, partial(write_rest, addressed_data))
    return parcels


def _serialise_table(table: pa.Table) -> bytes:
    """Return ``table`` in Arrow's IPC stream format."""
    with pa.ipc.new_stream(sink := pa.BufferOutputStream(), table.schema) as writer:
        writer.write_table(table)
    return bytes(sink.getvalue())


def _read_parcel(root: Path, parcel: Parcel) -> bytes:
    """Return the bytes of a parcel. Raise :class:`UserError` if its file is missing or has changed."""
    if isinstance(parcel, bytes):
        return parcel
    path = root / CATALOGUE_FOLDER / parcel.name
    with suppress(FileNotFoundError):
        if zlib.crc32(data := read_range(path, parcel.start, parcel.size)) == parcel.crc:
            return data
    raise UserError(f"{path} was deleted or changed during the search for duplicates; run the same command again")
