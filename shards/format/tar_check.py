"""Check one tar and its index against the record that lists them, and find the members whose bytes were altered.

An index is parsed only after its digest was checked. It then determines every byte of its tar: headers, data (by
crc32c), padding and end. So any altered byte is found and attributed to its member.
"""

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import BinaryIO

import google_crc32c

from faceloom.shards.dataset import LayerFile, index_path, tar_path
from faceloom.shards.format import ustar
from faceloom.shards.format.own_arrays import OWN_PREFIX
from faceloom.shards.index import DamageError, Entry, LayerIndex, parse_index
from faceloom.shards.schema import CLIP_ID, SCHEMA_VERSION, decode_field, stored_fields
from faceloom.storage.whole_files import read_bytes

_CHUNK_BYTES = 1 << 20


@dataclass(frozen=True)
class Problem:
    """One defect that verification has found.

    Attributes:
        file: The affected file, relative to the dataset.
        member: The affected member of a tar, if it is known.
    """

    file: str
    member: str | None
    message: str

    def __str__(self) -> str:
        return f"{self.file}: {self.member + ': ' if self.member else ''}{self.message}"


def check_tar(root: Path, listed: LayerFile, record: str) -> tuple[tuple[str, ...] | None, list[Problem]]:
    """Check a tar and its index byte by byte.

    Args:
        listed: The record's entry for the tar.
        record: The name of the record's file, for messages.

    Returns:
        The sample ids in the tar, in order, or None if the index cannot be trusted; and the problems of both files.
    """
    tar = tar_path(root, listed.part, listed.layer)
    index_file_path = index_path(root, listed.part, listed.layer)
    tar_file, index_file = (f"{file.parent.name}/{file.name}" for file in (tar, index_file_path))
    problems = []
    if listed.file != tar_file:
        problems.append(Problem(record, None, f"lists {listed.file!r} instead of {tar_file}"))

    index: LayerIndex | None = None
    try:
        if hashlib.sha256(data := read_bytes(index_file_path)).hexdigest() != listed.index_sha256:
            problems.append(Problem(index_file, None, f"damaged index: sha256 differs from {record}"))
        else:
            index = parse_index(index_file_path, data)
            # An index that contradicts itself cannot determine the bytes of the tar.
            contradictions = list(_check_index(index_file, index, listed, record))
            problems += contradictions
            index = None if contradictions else index
    except OSError as error:
        problems.append(Problem(index_file, None, cannot_read(error)))
    except DamageError as error:
        problems.append(Problem(index_file, None, str(error)))
    try:
        with tar.open("rb") as stream:
            problems += _check_tar_bytes(tar_file, stream, listed, index, record)
    except OSError as error:
        problems.append(Problem(tar_file, None, f"{cannot_read(error)}; its {listed.samples} samples are lost"))
    return index.keys if index else None, problems


def cannot_read(error: OSError) -> str:
    """Return a short phrase that says why a file could not be read."""
    return "missing" if isinstance(error, FileNotFoundError) else f"cannot be read: {error.strerror or error}"


def _check_index(file: str, index: LayerIndex, listed: LayerFile, record_name: str) -> Iterator[Problem]:
    """Yield the ways in which an index contradicts the record's entry ``listed``, the schema or itself.

    The index must be the one that the writer makes for these samples. Its crc32c values are not checked here.
    """
    index_header = (index.layer, index.schema_version, index.samples, index.tar_bytes, index.tar_sha256)
    if index_header != (listed.layer, SCHEMA_VERSION, listed.samples, listed.bytes, listed.sha256):
        yield Problem(file, None, f"its metadata does not match {record_name}")
    try:
        fields = stored_fields(listed.layer, {entry.field for entry in index.entries})
    except ValueError as error:
        yield Problem(file, None, str(error))
        return
    if len(index.entries) != listed.samples * len(fields) or len(index.keys) != listed.samples:
        yield Problem(
            file,
            None,
            f"has {len(index.entries)} rows for {len(index.keys)} samples, but should have {listed.samples} samples",
        )
        return

    # The schema leaves the types and shapes of a user's arrays open, but all samples must be like the first.
    if listed.layer.startswith(OWN_PREFIX):
        fields = tuple(
            replace(field, dtype=entry.dtype, shape=entry.shape)
            for field, entry in zip(fields, index.entries, strict=False)
        )

    # Recompute where each member must be. Its data follows a header block, and is padded to a whole block.
    offset = ustar.BLOCK
    for number, entry in enumerate(index.entries):
        field = fields[number % len(fields)]
        sample = number // len(fields)
        actual = (entry.sample, entry.key, entry.field, entry.offset, entry.dtype)
        expected = (sample, index.keys[sample], field.name, offset, field.dtype)
        if actual != expected or not field.fits(entry.shape) or entry.nbytes < 0:
            yield Problem(file, entry.member, "this row is inconsistent with the schema or the rows before it")
            return
        if not CLIP_ID.fullmatch(entry.key):
            yield Problem(file, entry.member, "the key is not a valid sample id")
            return
        offset += entry.nbytes + len(ustar.padding(entry.nbytes)) + ustar.BLOCK
    if offset - ustar.BLOCK + len(ustar.END) != listed.bytes:
        yield Problem(file, None, f"its members do not add up to a tar of {listed.bytes} bytes")


def _check_tar_bytes(
    file: str, stream: BinaryIO, listed: LayerFile, index: LayerIndex | None, record_name: str
) -> Iterator[Problem]:
    """Read a whole tar, and yield a problem for each member or other region that is not as it was written.

    Args:
        listed: The record's entry for the tar.
        index: The trusted index. If None, only the tar's size and sha256 are checked.
    """
    digest = hashlib.sha256()
    is_damage_located = False
    size = stream.seek(0, 2)
    stream.seek(0)
    for entry in index.entries if index else ():
        member = stream.read(ustar.BLOCK + entry.nbytes + len(ustar.padding(entry.nbytes)))
        digest.update(member)
        message = _describe_member_damage(entry, member)
        if message:
            is_damage_located = True
            yield Problem(file, entry.member, message)
        if stream.tell() < entry.offset + entry.nbytes:
            yield Problem(
                file, None, f"truncated: {size} of {listed.bytes} bytes; nothing after {entry.member} can be read"
            )
            return
    if index:
        end = stream.read(len(ustar.END))
        digest.update(end)
        if end != ustar.END:
            is_damage_located = True
            yield Problem(file, None, "the end of the archive is altered")
    while chunk := stream.read(_CHUNK_BYTES):
        digest.update(chunk)

    # A wrong sha256 is reported only if no more precise problem explains it.
    if size != listed.bytes:
        yield Problem(file, None, f"has {size} bytes, but {record_name} lists {listed.bytes}")
    elif digest.hexdigest() != listed.sha256 and not is_damage_located:
        yield Problem(file, None, f"altered: sha256 differs from {record_name}, but the altered member is not known")


def _describe_member_damage(entry: Entry, member: bytes) -> str | None:
    """Return what is wrong with the bytes of one member (header, data and padding), or None if nothing is."""
    end = ustar.BLOCK + entry.nbytes
    header = member[: ustar.BLOCK]
    data = member[ustar.BLOCK : end]
    padding = member[end:]
    if len(header) < ustar.BLOCK or len(data) < entry.nbytes:
        return f"truncated: {len(data)} of {entry.nbytes} bytes"
    if header != ustar.header(entry.member, entry.nbytes):
        return "its tar header is altered"
    if google_crc32c.value(data) != entry.crc32c:
        return "its data is altered: crc32c differs from the index"
    if padding != ustar.padding(entry.nbytes):
        return "the padding after its data is altered"
    try:
        value = decode_field(entry.field, data)
    except ValueError as error:
        return str(error)
    if entry.field == "meta.json" and value["clip_id"] != entry.key:
        return f"describes another sample, {value['clip_id']}"
    return None
