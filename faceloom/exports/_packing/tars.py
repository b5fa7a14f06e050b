"""Reads and rewrites one shard. It keeps its name and no clip moves to another, so no kill leaves a clip in two tars."""

import hashlib
import tarfile
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from itertools import chain
from pathlib import Path

import google_crc32c

from faceloom.errors import UserError
from faceloom.exports._cutting.s3 import remove_many
from faceloom.exports._packing import contents
from faceloom.exports._packing.contents import ShardSlot, locate_shard, parse_volume_number, read_slots
from faceloom.exports._packing.samples import (
    LANDMARK_ARRAY_SPECS,
    SampleFiles,
    encode_landmarks_npz,
    list_fields,
    list_members,
    read_loose_files,
    write_loose_files,
)
from faceloom.exports._states import SET_ASIDE_STATES
from faceloom.exports._storage import read_bytes_if_exists
from faceloom.exports.targets import ASIDE, Target
from faceloom.shards._format.clip_shards import CLIP_LAYER, ClipShape, ClipShard
from faceloom.shards._format.writer import Member, write_tar
from faceloom.shards.dataset import SHARD_FOLDER
from faceloom.shards.index import DamageError, Entry, _parse_index, _read_fields, read_field
from faceloom.storage._whole_files import map_parts, remove_files
from faceloom.storage.location import is_remote
from faceloom.storage.transfers import current, download

_AT_ONCE = 16
"""Clips that are in memory, and fetched at the same time."""


def rewrite_shard(out: Path, target: Target, shard: str) -> tuple[ClipShard | None, list[str]]:
    """Make a tar agree with its slots. Returns it unless it is empty, and the clips that are lost. This may be repeated."""
    if (slots := read_slots(out, parse_volume_number(shard), shard=shard)) is None:
        raise UserError(
            f"the table for {shard} in {out / contents.CONTENTS_FOLDER} cannot be read; run the same command again"
        )
    wanted = sorted((slot for slot in slots if slot.texts), key=lambda slot: (slot.shape, slot.clip_id))
    (tar, index), shapes, lost, listed = locate_shard(out, shard), Counter[ClipShape](), [], None
    with open_shard(out, shard) as (old, entries):

        def read_packed(slot: ShardSlot) -> SampleFiles | None:
            with suppress(DamageError):
                if tuple(each.field for each in entries.get(slot.clip_id, ())) == list_fields(target):
                    return _read_fields(old, entries[slot.clip_id])
            return None

        def read(at: int) -> SampleFiles | None:
            return read_packed(wanted[at]) or read_loose_files(out, target, wanted[at].clip_id)

        def gather() -> Iterator[tuple[str, list[Member]]]:
            for first in range(0, len(wanted), _AT_ONCE):
                some = wanted[first : first + _AT_ONCE]
                for slot, sample in zip(some, map_parts(out, read, range(first, first + len(some))), strict=True):
                    if sample is None:
                        lost.append(slot.clip_id)
                    else:
                        shapes[slot.shape] += 1
                        yield slot.clip_id, list_members(target, slot, sample)
            remove_files([index])  # just before the tar is replaced, so that an index is never that of another tar

        for slot in slots:
            if slot.state in SET_ASIDE_STATES and (sample := read_packed(slot)):
                write_loose_files(out / ASIDE, target, slot, sample)
        if (head := next(samples := gather(), None)) is None:
            remove_files([tar])
        else:
            written, data = write_tar(tar, index, CLIP_LAYER, chain([head], samples))
            listed = ClipShard(
                file=f"{SHARD_FOLDER}/{tar.name}",
                samples=written.samples,
                bytes=written.tar_bytes,
                sha256=written.tar_sha256,
                index_sha256=hashlib.sha256(data).hexdigest(),
                shapes=tuple(shapes.items()),
            )
    remove_many([out / name for slot in wanted if not slot.settled for name in target._list_clip_files(slot.clip_id)])
    return listed, lost


@contextmanager
def open_shard(out: Path, shard: str) -> Iterator[tuple[Path, dict[str, list[Entry]]]]:
    """The tar as a local file, and its members by clip: none if it is missing. Raises ``OSError``."""
    tar, index = locate_shard(out, shard)
    local = current().scratch.file(".tar") if is_remote(out) else tar
    entries = defaultdict(list)
    try:
        with suppress(FileNotFoundError):
            if local is not tar:
                download(tar, local)
            for entry in _list_entries(local, index):
                entries[entry.key].append(entry)
        yield local, entries
    finally:
        if local is not tar:
            local.unlink(missing_ok=True)


def unpack_clips(out: Path, target: Target, clips: Mapping[str, int], folder: Path) -> None:
    """Copy these ``clips``, each with its block, from their shards into ``folder``."""
    shards = defaultdict(list)
    for volume in {block // contents.PARTS_PER_VOLUME for block in clips.values()}:
        for slot in read_slots(out, volume) or ():
            if slot.clip_id in clips:
                shards[slot.shard].append(slot)
    for shard, slots in shards.items():
        with open_shard(out, shard) as (tar, entries):
            for slot in slots:
                with suppress(DamageError, KeyError):
                    write_loose_files(folder, target, slot, _read_fields(tar, dict(entries)[slot.clip_id]))


def read_packed_video(out: Path, block: int, clip: str, part: str = "video") -> bytes | None:
    """The video, or another ``part``, of a clip of ``block``; None if no shard has it whole. Raises ``OSError``."""
    slots = read_slots(out, block // contents.PARTS_PER_VOLUME, clip_id=clip)
    return read_packed_part(locate_shard(out, slots[0].shard)[0], clip, part) if slots else None


def read_packed_part(tar: Path, clip: str, part: str) -> bytes | None:
    """A video or the landmarks of a clip, as they were cut; None if ``tar`` does not have them whole."""
    with suppress(DamageError, KeyError):
        index = _parse_index(tar.with_suffix(".parquet"), keys=[clip])
        if part == "landmarks":
            return encode_landmarks_npz(_read_fields(tar, [index.entry(clip, name) for name in LANDMARK_ARRAY_SPECS]))
        return read_field(tar, index.entry(clip, f"{part}.mp4"))
    return None


def _list_entries(tar: Path, index: Path) -> Iterator[Entry]:
    try:
        yield from _parse_index(index, read_bytes_if_exists(index) or b"").entries
    except DamageError:  # as after a kill between tar and index
        with suppress(tarfile.TarError), tarfile.open(tar, "r:") as members:
            for member in members:
                key, _, field = member.name.partition(".")
                if data := members.extractfile(member):
                    crc32c = google_crc32c.value(data.read())
                    yield Entry(0, key, field, member.offset_data, member.size, None, None, crc32c)
