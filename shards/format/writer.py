"""Write a deterministic WebDataset tar, and then its index, which says where each member is."""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple

import google_crc32c
import numpy as np

from faceloom.shards.dataset import SHARD_FOLDER, LayerFile, index_path, tar_path
from faceloom.shards.format import ustar
from faceloom.shards.format.own_arrays import OWN_PREFIX
from faceloom.shards.index import Entry, LayerIndex, describe_tar, encode_index
from faceloom.shards.schema import CLIP_ID, SCHEMA_VERSION, Field, decode_field, describe_own_field, stored_fields
from faceloom.storage.whole_files import make_folder, write_atomic


class Member(NamedTuple):
    """One encoded field of a sample, which becomes a member of the tar. Only an array has a ``dtype`` and a ``shape``."""

    field: str
    data: bytes
    dtype: str | None = None
    shape: tuple[int, ...] | None = None


def write_layer(folder: Path, block: int, layer: str, samples: Iterable[tuple[str, Mapping[str, bytes]]]) -> LayerFile:
    """Write ``folder/shards/part-NNNNN.<layer>.tar`` and its index, replacing any left by an interrupted run.

    Without samples the tar is empty, so that every block of a dataset has its file. Equal samples give equal bytes.

    Args:
        samples: Pairs of ``(clip_id, {field: encoded bytes})``, which are consumed one at a time and written in order.
            The first determines which optional fields all samples of the tar have.

    Returns:
        The entry with which the dataset's or layer's record lists the tar.

    Raises:
        ValueError: If a key is not a valid id or occurs twice, or if the fields are not exactly those of the layer, as
            :func:`faceloom.shards.schema.encode_field` encodes them. The message names the sample, and nothing is left
            on disk.
    """
    make_folder(folder / SHARD_FOLDER)
    index, index_bytes = write_tar(
        tar_path(folder, block, layer), index_path(folder, block, layer), layer, _iter_checked_samples(layer, samples)
    )
    return describe_tar(block, layer, index, index_bytes)


def write_tar(
    tar: Path, index_file: Path, layer: str, samples: Iterable[tuple[str, Sequence[Member]]]
) -> tuple[LayerIndex, bytes]:
    """Write a tar and then its index, each atomically. The samples are not checked against the schema.

    Args:
        samples: Pairs of a sample's key and its members.

    Returns:
        The index, and the bytes of its file.
    """
    entries: list[Entry] = []
    digest = hashlib.sha256()
    nbytes = 0

    def write(stream: BinaryIO) -> None:
        nonlocal nbytes
        for chunk in _iter_tar_chunks(samples, entries):
            stream.write(chunk)
            digest.update(chunk)
            nbytes += len(chunk)

    write_atomic(tar, write)
    index = LayerIndex(
        layer=layer,
        schema_version=SCHEMA_VERSION,
        samples=len({entry.key for entry in entries}),
        tar_bytes=nbytes,
        tar_sha256=digest.hexdigest(),
        entries=tuple(entries),
    )
    write_atomic(index_file, data := encode_index(index))
    return index, data


def _iter_tar_chunks(samples: Iterable[tuple[str, Sequence[Member]]], entries: list[Entry]) -> Iterator[bytes]:
    """Yield the bytes of the tar in order, and append the index row of each member to ``entries``."""
    position = 0
    for sample, (key, members) in enumerate(samples):
        for field, data, dtype, shape in members:
            offset = position + ustar.BLOCK
            entry = Entry(sample, key, field, offset, len(data), dtype, shape, google_crc32c.value(data))
            entries.append(entry)
            padding = ustar.padding(len(data))
            yield ustar.header(entry.member, len(data))
            yield data
            yield padding
            position = offset + len(data) + len(padding)
    yield ustar.END


def _iter_checked_samples(
    layer: str, samples: Iterable[tuple[str, Mapping[str, bytes]]]
) -> Iterator[tuple[str, list[Member]]]:
    """Check each sample against the schema of ``layer``, and yield its id with its members in the schema's order."""
    fields = stored_fields(layer, ())
    seen: set[str] = set()
    for sample, (key, values) in enumerate(samples):
        # The first sample decides which optional fields, such as optical flow, the whole tar has.
        if sample == 0:
            fields = stored_fields(layer, values)
        arrays = _check_sample(fields, key, values, seen)

        # In a user's layer, it also decides the types and shapes.
        if layer.startswith(OWN_PREFIX):
            own_fields = tuple(describe_own_field(field.name, arrays[field.name]) for field in fields)
            if sample and own_fields != fields:
                raise ValueError(f"sample {key}: its arrays have other types or shapes than those of the first sample")
            fields = own_fields
        members = [
            Member(
                field.name, values[field.name], field.dtype, None if field.dtype is None else arrays[field.name].shape
            )
            for field in fields
        ]
        yield key, members


def _check_sample(
    fields: Sequence[Field], key: str, values: Mapping[str, bytes], seen_keys: set[str]
) -> dict[str, np.ndarray]:
    """Return a sample's decoded arrays by field name. Raise ``ValueError`` if the sample is not valid.

    Args:
        fields: The fields that the sample must have.
        seen_keys: The ids of the tar's earlier samples. ``key`` is added to it.
    """
    if not CLIP_ID.fullmatch(key):
        raise ValueError(f"sample {key!r}: an id must be 16 lower-case hexadecimal digits")
    if key in seen_keys:
        raise ValueError(f"sample {key}: occurs twice in one shard")
    seen_keys.add(key)
    names = {field.name for field in fields}
    if names != set(values):
        raise ValueError(
            f"sample {key}: missing fields: {sorted(names - set(values))}, fields not in its layer: "
            f"{sorted(set(values) - names)}"
        )
    arrays = {}
    for name, data in values.items():
        try:
            value = decode_field(name, data)
        except ValueError as error:
            raise ValueError(f"sample {key}: {error}") from None
        if isinstance(value, np.ndarray):
            arrays[name] = value
        if name == "meta.json" and value["clip_id"] != key:
            raise ValueError(f"sample {key}: meta.json belongs to sample {value['clip_id']}")
    return arrays
