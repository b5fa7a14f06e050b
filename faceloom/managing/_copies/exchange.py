"""Takes tables from each task of one round to any task of the next, without passing much through the driver.

A sender writes one file into ``catalogue/``, and a receiver reads its range of each. So a lost node loses nothing. These
files are no volumes, so a takedown deletes those that a killed run has left.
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
from typing import BinaryIO, NamedTuple, TypeVar

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from faceloom.errors import UserError
from faceloom.runtime._tasks import map_tasks
from faceloom.shards._format.catalogue import CATALOGUE_FOLDER, may_have_catalogue
from faceloom.storage._whole_files import file_names, map_parts, read_range, remove_files, write_atomic

_PREFIX = "exchange-"
_DIRECT_BYTES = 64 << 20
"""So much of a round may go through the driver."""
_AT_ONCE = 16


class _Stored(NamedTuple):
    name: str
    start: int
    size: int
    crc: int


_Job = TypeVar("_Job")
Parcel = bytes | _Stored
AddressedTables = Iterator[tuple[int, pa.Table]]
"""Tables, each after the number of its receiver."""


def send_parcels(
    root: Path, make: Callable[[_Job], AddressedTables], jobs: Sequence[_Job], unit: str
) -> dict[int, list[Parcel]]:
    """Run ``make`` in a task for each job. Returns the parcels of each receiver that has any, in the order of ``jobs``."""
    direct = _DIRECT_BYTES / len(jobs) if jobs and may_have_catalogue(root) else inf
    parcels = defaultdict(list)
    for receiver, parcel in chain.from_iterable(map_tasks(partial(_send, root, make, direct), jobs, unit)):
        parcels[receiver].append(parcel)
    return parcels


def receive_parcels(root: Path, parcels: Sequence[Parcel]) -> Iterator[pa.Table]:
    """The table in each of ``parcels``. Raises :class:`UserError` if one is lost or damaged."""
    for start in range(0, len(parcels), _AT_ONCE):
        for data in map_parts(root, lambda at: _read(root, parcels[at]), range(len(parcels))[start : start + _AT_ONCE]):
            yield pa.ipc.open_stream(data).read_all()


def partition_by_receiver(rows: pa.Table, receivers: NDArray[np.integer]) -> AddressedTables:
    """Divide N ``rows`` among their ``receivers[N]``, which are below 65 536. The rows keep their order."""
    order = np.argsort(receivers.astype(np.uint16), kind="stable")
    sizes = np.bincount(receivers)
    for receiver, own in enumerate(np.split(order, sizes.cumsum())):
        if len(own):
            yield receiver, rows.take(own)


def remove_parcels(root: Path) -> None:
    """Delete all that was sent, also by earlier runs."""
    folder = root / CATALOGUE_FOLDER
    remove_files([folder / name for name in file_names(folder) if name.lstrip(".").startswith(_PREFIX)])


def _send(root: Path, make: Callable[[_Job], AddressedTables], direct: float, job: _Job) -> list[tuple[int, Parcel]]:
    packed = ((receiver, _pack(table)) for receiver, table in make(job))
    sent = list[tuple[int, Parcel]]()
    name = f"{_PREFIX}{secrets.token_hex(8)}.arrow"

    def write_rest(first: tuple[int, bytes], stream: BinaryIO) -> None:
        for receiver, data in chain([first], packed):
            sent.append((receiver, _Stored(name, stream.tell(), stream.write(data), zlib.crc32(data))))

    for each in packed:
        if (direct := direct - len(each[1])) >= 0:
            sent.append(each)
        else:
            write_atomic(root / CATALOGUE_FOLDER / name, partial(write_rest, each))
    return sent


def _pack(table: pa.Table) -> bytes:
    with pa.ipc.new_stream(sink := pa.BufferOutputStream(), table.schema) as writer:
        writer.write_table(table)
    return bytes(sink.getvalue())


def _read(root: Path, parcel: Parcel) -> bytes:
    if isinstance(parcel, bytes):
        return parcel
    path = root / CATALOGUE_FOLDER / parcel.name
    with suppress(FileNotFoundError):
        if zlib.crc32(data := read_range(path, parcel.start, parcel.size)) == parcel.crc:
            return data
    raise UserError(f"{path} was deleted or changed during the search for copies; run the same command again")
