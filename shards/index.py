"""The index of a tar: where each field of each sample is, so that it can be read without the rest."""

import hashlib
import io
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

import google_crc32c
import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.shards.dataset import SHARD_FOLDER, LayerFile, index_path, tar_path
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage._whole_files import parquet_source, read_bytes, read_range, write_atomic
from faceloom.storage.location import AnyPath, location

INDEX_SCHEMA = pa.schema(
    [
        pa.field("sample", pa.int32(), nullable=False),
        pa.field("key", pa.string(), nullable=False),
        pa.field("field", pa.string(), nullable=False),
        pa.field("offset", pa.int64(), nullable=False),
        pa.field("nbytes", pa.int64(), nullable=False),
        pa.field("dtype", pa.string()),
        pa.field("shape", pa.list_(pa.int32())),
        pa.field("crc32c", pa.uint32(), nullable=False),
    ]
)
_METADATA = "faceloom."


class DamageError(Exception):
    """A file of a dataset is not as it was written. The message names the file and, if known, the member."""


@dataclass(frozen=True)
class Entry:
    """One member of a tar: field ``field`` of sample number ``sample``, whose clip id is ``key``.

    ``offset`` and ``nbytes`` delimit the member's data in the tar. ``dtype`` and ``shape`` are those of an array,
    otherwise ``None``. An array's numbers are the last ``prod(shape) * itemsize`` bytes of the member.
    """

    sample: int
    key: str
    field: str
    offset: int
    nbytes: int
    dtype: str | None
    shape: tuple[int, ...] | None
    crc32c: int

    @property
    def member(self) -> str:
        """The member's name in the tar."""
        return f"{self.key}.{self.field}"


@dataclass(frozen=True)
class LayerIndex:
    """All entries of one tar, in the order of its members, and the tar's size and digest."""

    layer: str
    schema_version: int
    samples: int
    tar_bytes: int
    tar_sha256: str
    entries: tuple[Entry, ...]

    @cached_property
    def keys(self) -> tuple[str, ...]:
        """The clip id of each sample, in order."""
        return tuple(dict.fromkeys(entry.key for entry in self.entries))

    @cached_property
    def _by_name(self) -> dict[tuple[str, str], Entry]:
        return {(entry.key, entry.field): entry for entry in self.entries}

    def entry(self, key: str, field: str) -> Entry:
        """The entry of one field of one clip. Raises ``KeyError`` if this tar does not hold it."""
        return self._by_name[key, field]


def write_index(path: AnyPath, index: LayerIndex) -> None:
    """Write ``index`` as Parquet, atomically. It is not compressed, so its bytes do not depend on a codec's version."""
    write_atomic(location(path), _encode_index(index))


def _encode_index(index: LayerIndex) -> bytes:
    table = pa.Table.from_pylist([vars(entry) for entry in index.entries], schema=INDEX_SCHEMA)
    header = {
        "layer": index.layer,
        "schema_version": str(index.schema_version),
        "samples": str(index.samples),
        "tar_bytes": str(index.tar_bytes),
        "tar_sha256": index.tar_sha256,
    }
    table = table.replace_schema_metadata({_METADATA + name: value for name, value in header.items()})
    pq.write_table(table, stream := io.BytesIO(), compression="none", write_page_checksum=True)
    return stream.getvalue()


def read_index(path: AnyPath) -> LayerIndex:
    """Read what :func:`write_index` wrote. Raises :class:`DamageError` that names the file if that is not possible."""
    return _parse_index(location(path))


def _parse_index(path: Path, data: bytes | None = None, keys: Collection[str] | None = None) -> LayerIndex:
    """``data`` are the file's bytes, if they are at hand. With ``keys``, the other samples get no entries."""
    table = _read_index_table(path, data)
    try:
        metadata = {name.decode(): value.decode() for name, value in table.schema.metadata.items()}
        if keys is not None:
            table = table.filter(pa.array([key in keys for key in table["key"].to_pylist()], pa.bool_()))
        columns = table.to_pydict()
        entries = [
            Entry(sample, key, field, offset, nbytes, dtype, None if shape is None else tuple(shape), crc32c)
            for sample, key, field, offset, nbytes, dtype, shape, crc32c in zip(
                *(columns[name] for name in INDEX_SCHEMA.names), strict=True
            )
        ]
        return LayerIndex(
            layer=metadata[_METADATA + "layer"],
            schema_version=int(metadata[_METADATA + "schema_version"]),
            samples=int(metadata[_METADATA + "samples"]),
            tar_bytes=int(metadata[_METADATA + "tar_bytes"]),
            tar_sha256=metadata[_METADATA + "tar_sha256"],
            entries=tuple(entries),
        )
    except Exception as error:
        raise _unreadable(path, error) from error


def _read_index_table(path: AnyPath, data: bytes | None = None) -> pa.Table:
    """The entries as a table, which is much faster if only a few are needed. Raises like :func:`read_index`."""
    try:
        source = parquet_source(location(path)) if data is None else pa.BufferReader(data)
        with pq.ParquetFile(source, page_checksum_verification=True) as file:
            table = file.read(use_threads=False)
        if not table.schema.equals(INDEX_SCHEMA):
            raise ValueError("its columns are not those of an index")
    except Exception as error:  # pyarrow reports a damaged file with half a dozen unrelated exception types
        raise _unreadable(path, error) from error
    return table


def _unreadable(path: AnyPath, error: Exception) -> DamageError:
    return DamageError(f"{path}: unreadable index ({type(error).__name__}: {_first_line(error)})")


def read_layer_file(root: AnyPath, part: int, layer: str = BASE_LAYER) -> LayerFile:
    """The row of ``dataset.json`` for a tar on disk. It is made from the tar's index; the tar is not read.

    Raises :class:`DamageError` if the index is missing or unreadable.
    """
    root = location(root)
    path = index_path(root, part, layer)
    return _describe_tar(part, layer, read_index(path), read_bytes(path))


def _describe_tar(part: int, layer: str, index: LayerIndex, index_bytes: bytes) -> LayerFile:
    return LayerFile(
        part=part,
        layer=layer,
        file=f"{SHARD_FOLDER}/{tar_path(Path(), part, layer).name}",
        samples=index.samples,
        bytes=index.tar_bytes,
        sha256=index.tar_sha256,
        index_sha256=hashlib.sha256(index_bytes).hexdigest(),
    )


def read_field(tar: AnyPath, entry: Entry) -> bytes:
    """The bytes of one field, from a single positioned read, checked against their crc32c.

    Raises :class:`DamageError` that names tar and member if the bytes are cut short or altered.
    """
    return _read_fields(location(tar), [entry])[entry.field]


def _read_fields(tar: Path, entries: Sequence[Entry]) -> dict[str, bytes]:
    """Like :func:`read_field`, for fields of one sample."""
    start = min(each.offset for each in entries)
    stop = max(each.offset + each.nbytes for each in entries)
    try:
        data = read_range(tar, start, stop - start)
    except FileNotFoundError:
        raise DamageError(f"{tar}: missing; {entries[0].member} cannot be read") from None
    return {
        each.field: _check_field(tar, each, data[each.offset - start : each.offset - start + each.nbytes])
        for each in entries
    }


def _check_field(tar: Path, entry: Entry, data: bytes) -> bytes:
    if len(data) != entry.nbytes:
        raise DamageError(f"{tar}: {entry.member} is cut short: {len(data)} of {entry.nbytes} bytes")
    if google_crc32c.value(data) != entry.crc32c:
        raise DamageError(f"{tar}: {entry.member} is damaged: its crc32c differs from the index")
    return data


def _first_line(error: Exception) -> str:
    return (str(error).splitlines() or [""])[0]
