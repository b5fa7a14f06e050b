"""Write and read the index of a tar, which lets a reader fetch one field of one sample without reading the rest.

The index is a Parquet file beside the tar. It has one row per tar member, with the member's position and its crc32c.
"""

import hashlib
import io
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

import google_crc32c
import pyarrow as pa
import pyarrow.parquet as pq

from faceloom.errors import UserError
from faceloom.host.messages.commands import quote_path
from faceloom.shards.dataset import SHARD_FOLDER, LayerFile, index_path, tar_path
from faceloom.shards.schema import BASE_LAYER
from faceloom.storage.location import AnyPath, location
from faceloom.storage.whole_files import parquet_source, read_bytes, read_range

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
_METADATA_PREFIX = "faceloom."


class DamageError(Exception):
    """A file of a dataset is missing, or is not as it was written. The message names the file and, if known, the member."""


def explain_damage(error: Exception, dataset: Path) -> UserError:
    """Return an error for the user, which reports damage in ``dataset`` and recommends verifying it."""
    return UserError(f"{error}; to find all damaged files, run: faceloom verify {quote_path(dataset)}")


@dataclass(frozen=True)
class Entry:
    """The index row for one member of a tar, which is one field of one sample.

    Attributes:
        sample: The position of the sample in the tar.
        key: The sample's id.
        offset: The position of the member's data in the tar, in bytes.
        nbytes: The size of the member's data. An array's values are its last ``prod(shape) * itemsize`` bytes, after
            decompression if the field ends in ``.gz``.
        dtype: The type of an array, or None for other files.
        shape: The shape of an array, or None for other files.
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
    """The index of one tar: its entries in the order of its members, and the tar's size and digest."""

    layer: str
    schema_version: int
    samples: int
    tar_bytes: int
    tar_sha256: str
    entries: tuple[Entry, ...]

    @cached_property
    def keys(self) -> tuple[str, ...]:
        """The id of each sample, in order."""
        return tuple(dict.fromkeys(entry.key for entry in self.entries))

    @cached_property
    def _entries_by_name(self) -> dict[tuple[str, str], Entry]:
        """The entries, keyed by sample id and field name."""
        return {(entry.key, entry.field): entry for entry in self.entries}

    def entry(self, key: str, field: str) -> Entry:
        """Return the entry of one field of the sample with the id ``key``. Raise ``KeyError`` if the tar lacks it."""
        return self._entries_by_name[key, field]


def encode_index(index: LayerIndex) -> bytes:
    """Serialise ``index`` as uncompressed Parquet, with the properties of the tar in the schema's metadata."""
    table = pa.Table.from_pylist([vars(entry) for entry in index.entries], schema=INDEX_SCHEMA)
    header = {
        "layer": index.layer,
        "schema_version": str(index.schema_version),
        "samples": str(index.samples),
        "tar_bytes": str(index.tar_bytes),
        "tar_sha256": index.tar_sha256,
    }
    table = table.replace_schema_metadata({_METADATA_PREFIX + name: value for name, value in header.items()})
    pq.write_table(table, stream := io.BytesIO(), compression="none", write_page_checksum=True)
    return stream.getvalue()


def read_index(path: AnyPath) -> LayerIndex:
    """Read an index file. Raise :class:`DamageError`, naming the file, if it is missing or unreadable."""
    return parse_index(location(path))


def parse_index(path: Path, data: bytes | None = None, keys: Collection[str] | None = None) -> LayerIndex:
    """Read and parse an index file.

    Args:
        data: The file's bytes, if the caller already has them. ``path`` is then used only in messages.
        keys: If given, only the samples with these ids get entries.

    Raises:
        DamageError: If the index is missing or unreadable.
    """
    table = read_index_table(path, data)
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
            layer=metadata[_METADATA_PREFIX + "layer"],
            schema_version=int(metadata[_METADATA_PREFIX + "schema_version"]),
            samples=int(metadata[_METADATA_PREFIX + "samples"]),
            tar_bytes=int(metadata[_METADATA_PREFIX + "tar_bytes"]),
            tar_sha256=metadata[_METADATA_PREFIX + "tar_sha256"],
            entries=tuple(entries),
        )
    except Exception as error:
        raise _make_unreadable_error(path, error) from error


def read_index_table(path: AnyPath, data: bytes | None = None) -> pa.Table:
    """Read an index as an Arrow table, which is much faster than building its entries if only a few are needed.

    Args:
        data: The file's bytes, if the caller already has them.

    Raises:
        DamageError: If the index is missing or unreadable.
    """
    try:
        source = parquet_source(location(path)) if data is None else pa.BufferReader(data)
        with pq.ParquetFile(source, page_checksum_verification=True) as file:
            table = file.read(use_threads=False)
        if not table.schema.equals(INDEX_SCHEMA):
            raise ValueError("its columns are not those of an index")
    except Exception as error:  # pyarrow reports a damaged file with half a dozen unrelated exception types
        raise _make_unreadable_error(path, error) from error
    return table


def _make_unreadable_error(path: AnyPath, error: Exception) -> DamageError:
    """Create the error for an index that cannot be read or parsed."""
    return DamageError(f"{path}: unreadable index ({type(error).__name__}: {_get_first_line(error)})")


def read_layer_file(root: AnyPath, block: int, layer: str = BASE_LAYER) -> LayerFile:
    """Return the entry with which a record such as ``dataset.json`` lists a stored tar.

    It is made from the tar's index, and the tar itself is not read.

    Raises:
        DamageError: If the index is missing or unreadable.
    """
    root = location(root)
    path = index_path(root, block, layer)
    return describe_tar(block, layer, read_index(path), read_bytes(path))


def describe_tar(block: int, layer: str, index: LayerIndex, index_bytes: bytes) -> LayerFile:
    """Create the record's entry for a tar, from its index and the bytes of its index file."""
    return LayerFile(
        part=block,
        layer=layer,
        file=f"{SHARD_FOLDER}/{tar_path(Path(), block, layer).name}",
        samples=index.samples,
        bytes=index.tar_bytes,
        sha256=index.tar_sha256,
        index_sha256=hashlib.sha256(index_bytes).hexdigest(),
    )


def read_field(tar: AnyPath, entry: Entry) -> bytes:
    """Read the bytes of one field with a single positioned read, and check them against their crc32c.

    Raises:
        DamageError: If the tar is missing, or the bytes are truncated or altered. The message names the tar and the
            member.
    """
    return read_fields(location(tar), [entry])[entry.field]


def read_fields(tar: Path, entries: Sequence[Entry]) -> dict[str, bytes]:
    """Read several fields of one sample with a single positioned read, and return their checked bytes by field name.

    Raises:
        DamageError: If the tar is missing, or a field is truncated or altered.
    """
    start = min(entry.offset for entry in entries)
    stop = max(entry.offset + entry.nbytes for entry in entries)
    try:
        data = read_range(tar, start, stop - start)
    except FileNotFoundError:
        raise DamageError(f"{tar}: missing; {entries[0].member} cannot be read") from None
    return {
        entry.field: _check_field(tar, entry, data[entry.offset - start : entry.offset - start + entry.nbytes])
        for entry in entries
    }


def _check_field(tar: Path, entry: Entry, data: bytes) -> bytes:
    """Return ``data`` if it has the size and the crc32c that ``entry`` lists. Otherwise raise :class:`DamageError`."""
    if len(data) != entry.nbytes:
        raise DamageError(f"{tar}: {entry.member} is truncated: {len(data)} of {entry.nbytes} bytes")
    if google_crc32c.value(data) != entry.crc32c:
        raise DamageError(f"{tar}: {entry.member} is damaged: its crc32c differs from the index")
    return data


def _get_first_line(error: Exception) -> str:
    """Return the first line of an error's message."""
    return (str(error).splitlines() or [""])[0]
