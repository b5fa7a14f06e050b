"""Read the members of a shard whose indexes are loaded, and check each against its crc32c.

A *shard* is one block of a dataset with the tars of all requested layers. One positioned read per field puts the values
of an array in place (``preadv``; the header of the array's file goes to a scratch buffer).

Files are read, not memory-mapped. For data that is used once, a mapping is no faster: 4.5 MB members on tmpfs take 0.8
to 1.0 ms with a fresh mapping and 0.7 to 0.9 ms with ``preadv``. A mapping takes 0.3 to 0.45 ms if the pages have been
touched before, which is rare in an epoch. A mapping also makes a process seem to grow by all it has read. And if a file
is truncated, a mapping kills the process (SIGBUS), while a read just returns less.
"""

import io
import os
import weakref
from collections.abc import Callable, Mapping
from dataclasses import dataclass

import google_crc32c
import numpy as np
import numpy.typing as npt

from faceloom.errors import UserError
from faceloom.host.files import read_into
from faceloom.shards.index import DamageError
from faceloom.shards.reading.files import DatasetFiles
from faceloom.shards.reading.gaps import read_first_available
from faceloom.shards.reading.ranges import TarMember
from faceloom.shards.reading.remote_tar import RemoteTar
from faceloom.shards.reading.rows import FieldRows
from faceloom.shards.schema import decompress


@dataclass(frozen=True)
class OpenShard:
    """A shard whose indexes have been read.

    Attributes:
        keys: The ids of its samples, including placeholders for gaps.
        fields: Its fields, by the names under which they were requested.
        local: For each layer, a function that returns the open tar. It is empty for a remote dataset.
        remote: For each layer, the tar under each path that it may have. It is empty for a local dataset.
    """

    number: int
    keys: tuple[str, ...]
    fields: Mapping[str, OpenField]
    local: dict[str, Callable[[], OpenTar]]
    remote: dict[str, list[RemoteTar]]
    gaps: set[int]
    """The rows that are skipped after takedowns."""


class OpenTar:
    """An open local tar. It is closed when its last reference goes, so never while a thread is reading it.

    Args:
        paths: The paths that the tar may have, relative to the dataset. The first one that can be opened is used.
    """

    def __init__(self, files: DatasetFiles, paths: tuple[str, ...], sha256: str) -> None:
        self.descriptor = read_first_available(paths, lambda file: files.open(file, sha256))
        weakref.finalize(self, os.close, self.descriptor).atexit = False


@dataclass(frozen=True)
class OpenField:
    """One field of an open shard. Its methods take the row of a sample within the shard.

    Attributes:
        tar: The name of the tar, for messages.
        rows: The field's rows in the tar's index.
        keys: The ids of the shard's samples.
        places: For each sample of the shard, its position in ``rows``, or -1 if it was removed from the tar.
    """

    tar: str
    rows: FieldRows
    keys: tuple[str, ...]
    places: npt.NDArray[np.int64]

    def shape(self, sample: int) -> tuple[int, ...] | None:
        """Return the shape of a sample's array, or None if the field is not an array."""
        return self.rows.array_shape(self.places[sample])

    def member(self, sample: int) -> TarMember:
        """Return the offset, size and checksum of a sample's member in the tar."""
        tar_row = self.places[sample]
        return TarMember(int(self.rows.offset[tar_row]), int(self.rows.nbytes[tar_row]), int(self.rows.crc32c[tar_row]))

    def read(
        self, sample: int, target: npt.NDArray[np.uint8] | None, fill: Callable[[list[memoryview], int], int]
    ) -> npt.NDArray[np.uint8]:
        """Read a sample's member and check its crc32c.

        Args:
            target: The buffer for an array's values, without the header of its file. If None, the whole member is read
                into a new buffer.
            fill: Fills a list of buffers from an offset in the tar, and returns the number of bytes read.

        Returns:
            The filled buffer.

        Raises:
            DamageError: If the member cannot be read, is truncated or is altered.
            UserError: If ``target`` does not have the size of the array.
        """
        tar_row = self.places[sample]
        nbytes = int(self.rows.nbytes[tar_row])
        member_name = f"{self.keys[sample]}.{self.rows.name}"
        if target is None:
            target = np.empty(nbytes, np.uint8)
        elif target.nbytes != self.rows.array_bytes(tar_row):
            raise UserError(
                f"{self.tar}: {member_name} has the shape {self.shape(sample)} and {self.rows.array_bytes(tar_row)} "
                f"bytes, but {target.nbytes} bytes are expected: samples of one batch must have equal shapes"
            )
        elif self.rows.is_compressed:
            return self._decompress_into(target, self.read(sample, None, fill))
        header = np.empty(nbytes - target.nbytes, np.uint8)
        try:
            num_bytes_read = fill([header.data, target.data], int(self.rows.offset[tar_row]))
        except OSError as error:
            raise DamageError(f"{self.tar}: {member_name} cannot be read: {error.strerror}") from error
        if num_bytes_read != nbytes:
            raise DamageError(f"{self.tar}: {member_name} is truncated: {num_bytes_read} of {nbytes} bytes")
        # This holds the interpreter's lock, but runs at 23 GB/s: 0.3 ms for a sample of 6.4 MB.
        if google_crc32c.extend(google_crc32c.value(header), target) != self.rows.crc32c[tar_row]:
            raise DamageError(f"{self.tar}: {member_name} is damaged: its crc32c differs from the index")
        return target

    def _decompress_into(self, target: npt.NDArray[np.uint8], member: npt.NDArray[np.uint8]) -> npt.NDArray[np.uint8]:
        """Fill ``target`` with the values of a compressed array, and return it. Raise :class:`DamageError` if they do not
        fit.
        """
        try:
            content = decompress(self.rows.name, member.tobytes(), target.nbytes)
            target[:] = np.frombuffer(content, np.uint8, offset=len(content) - target.nbytes)
        except ValueError as error:
            raise DamageError(f"{self.tar}: {error}") from None
        return target


def find_tar_rows(keys: tuple[str, ...], tar_keys: tuple[str, ...]) -> npt.NDArray[np.int64]:
    """Return the position of each of ``keys`` in ``tar_keys``, or -1 for a sample that is no longer in the tar."""
    if keys == tar_keys:
        return np.arange(len(keys))
    row_by_key = {key: row for row, key in enumerate(tar_keys)}
    return np.array([row_by_key.get(key, -1) for key in keys], np.int64)


def fill_from_bytes(data: bytes, buffers: list[memoryview]) -> int:
    """Fill ``buffers`` one after the other from ``data``, and return the number of bytes copied."""
    return sum(map(io.BytesIO(data).readinto, buffers))


def fill_from_tar(tar: OpenTar, buffers: list[memoryview], offset: int) -> int:
    """Fill ``buffers`` one after the other from ``offset`` in the tar, and return the number of bytes read."""
    total_bytes = 0
    while buffers and (num_bytes := read_into(tar.descriptor, buffers, offset + total_bytes)):
        total_bytes += num_bytes
        while buffers and num_bytes >= buffers[0].nbytes:
            num_bytes -= buffers.pop(0).nbytes
        if buffers:  # A read may be short: after a signal on a network drive, or above 2 GiB.
            buffers[0] = buffers[0][num_bytes:]
    return total_bytes
