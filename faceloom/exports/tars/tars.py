"""Read and rewrite the shards (tars) of a packed export, one at a time.

A shard keeps its name when it is rewritten, and no clip moves to another shard of its set, so a kill never leaves a
clip in two tars. A clip that changes sets is first unpacked.

A slot's ``texts`` are None unless its clip belongs in the tar. The files of a clip that is set aside are unpacked into
the subfolder ``ASIDE``, so that it can be restored.
"""

import hashlib
import tarfile
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from itertools import chain, product
from pathlib import Path

import google_crc32c

from faceloom.errors import UserError
from faceloom.exports.s3 import remove_many
from faceloom.exports.states import SET_ASIDE_STATES
from faceloom.exports.storage import read_bytes_if_exists
from faceloom.exports.targets.target import ASIDE, Target
from faceloom.exports.tars import contents
from faceloom.exports.tars.contents import (
    MOVED_STATE,
    ShardSlot,
    locate_sets,
    locate_shard,
    parse_volume_number,
    read_slots,
)
from faceloom.exports.tars.samples import (
    LANDMARK_ARRAY_SPECS,
    SampleFiles,
    encode_landmarks_npz,
    list_fields,
    list_members,
    read_loose_files,
    write_loose_files,
)
from faceloom.shards.dataset import SHARD_FOLDER
from faceloom.shards.format.clip_shards import CLIP_LAYER, VALIDATION_FOLDER, ClipShape, ClipShard
from faceloom.shards.format.writer import Member, write_tar
from faceloom.shards.index import DamageError, Entry, parse_index, read_field, read_fields
from faceloom.storage.transfers import current, download
from faceloom.storage.urls import is_remote
from faceloom.storage.whole_files import map_blocks, remove_files

_CLIPS_PER_BATCH = 16
"""The number of clips that are fetched concurrently and held in memory."""


def rewrite_shard(out: Path, folder: Path, target: Target, shard: str) -> tuple[ClipShard | None, list[str]]:
    """Rewrite a tar so that it agrees with its slots. It is safe to repeat this.

    Each clip is taken from the old tar if possible, and otherwise from its loose files, which are then deleted. Clips
    that have been set aside are unpacked into the export's folder for such clips.

    Args:
        folder: The folder of the shard's set.

    Returns:
        The shard's entry for ``shards.json``, or None if it is now empty and has been deleted; and the ids of the clips
        that are lost or damaged.

    Raises:
        UserError: If the table of slots is missing or damaged.
    """
    if (slots := read_slots(folder, parse_volume_number(shard), shard=shard)) is None:
        raise UserError(
            f"the table for {shard} in {folder / contents.CONTENTS_FOLDER} cannot be read; run the same command again"
        )
    exported_slots = sorted((slot for slot in slots if slot.texts), key=lambda slot: (slot.shape, slot.clip_id))
    tar, index = locate_shard(folder, shard)
    shape_counts = Counter[ClipShape]()
    lost_clip_ids = []
    shard_record = None
    with open_shard(folder, shard) as (old_tar, entries):

        def read_packed(slot: ShardSlot) -> SampleFiles | None:
            with suppress(DamageError):
                if tuple(entry.field for entry in entries.get(slot.clip_id, ())) == list_fields(target):
                    return read_fields(old_tar, entries[slot.clip_id])
            return None

        def read_sample(position: int) -> SampleFiles | None:
            return read_packed(exported_slots[position]) or read_loose_files(
                out, target, exported_slots[position].clip_id
            )

        def iter_samples() -> Iterator[tuple[str, list[Member]]]:
            """Yield the id and the members of each clip, while counting the shapes and collecting the lost clips."""
            for start in range(0, len(exported_slots), _CLIPS_PER_BATCH):
                batch = exported_slots[start : start + _CLIPS_PER_BATCH]
                for slot, sample in zip(
                    batch, map_blocks(out, read_sample, range(start, start + len(batch))), strict=True
                ):
                    if sample is None:
                        lost_clip_ids.append(slot.clip_id)
                    else:
                        shape_counts[slot.shape] += 1
                        yield slot.clip_id, list_members(target, slot, sample)
            # Delete the index just before the tar is replaced, so that it never describes another tar.
            remove_files([index])

        for slot in slots:
            if slot.state in SET_ASIDE_STATES and (sample := read_packed(slot)):
                write_loose_files(out / ASIDE, target, slot, sample)
            elif slot.state == MOVED_STATE and (sample := read_packed(slot)):
                write_loose_files(out, target, slot, sample)

        # Peek at the first sample, because a shard without any is deleted. Exhausting the iterator has then deleted its
        # index.
        if (first_sample := next(samples := iter_samples(), None)) is None:
            remove_files([tar])
        else:
            tar_summary, index_bytes = write_tar(tar, index, CLIP_LAYER, chain([first_sample], samples))
            shard_record = ClipShard(
                file=f"{SHARD_FOLDER}/{tar.name}",
                samples=tar_summary.samples,
                bytes=tar_summary.tar_bytes,
                sha256=tar_summary.tar_sha256,
                index_sha256=hashlib.sha256(index_bytes).hexdigest(),
                shapes=tuple(shape_counts.items()),
            )

    remove_many(
        [out / name for slot in exported_slots if not slot.settled for name in target.list_clip_files(slot.clip_id)]
    )
    return shard_record, lost_clip_ids


@contextmanager
def open_shard(out: Path, shard: str) -> Iterator[tuple[Path, dict[str, list[Entry]]]]:
    """Provide a shard's tar as a local file, together with its index entries by clip id. There are no entries if the
    tar is missing.

    A remote tar is downloaded, and the copy is deleted when the context exits.

    Raises:
        OSError: If the shard exists but cannot be read.
    """
    tar, index = locate_shard(out, shard)
    local_tar = current().scratch.file(".tar") if is_remote(out) else tar
    entries = defaultdict(list)
    try:
        with suppress(FileNotFoundError):
            if local_tar is not tar:
                download(tar, local_tar)
            for entry in _list_entries(local_tar, index):
                entries[entry.key].append(entry)
        yield local_tar, entries
    finally:
        if local_tar is not tar:
            local_tar.unlink(missing_ok=True)


def unpack_clips(out: Path, target: Target, clips: Mapping[str, int], folder: Path) -> None:
    """Copy clips from their shards into ``folder`` as loose files, skipping any that are missing or damaged.

    Args:
        clips: Maps each clip's id to the number of its block in the dataset.
    """
    slots_by_shard = defaultdict(list)
    volumes = {block // contents.BLOCKS_PER_VOLUME for block in clips.values()}
    for set_folder, volume in product(locate_sets(out, holds_out=target.holds_out).values(), volumes):
        for slot in read_slots(set_folder, volume) or ():
            if slot.clip_id in clips:
                slots_by_shard[set_folder, slot.shard].append(slot)
    for (set_folder, shard), slots in slots_by_shard.items():
        with open_shard(set_folder, shard) as (tar, entries):
            for slot in slots:
                # `entries` is a defaultdict, so it is copied to make a missing clip raise KeyError.
                with suppress(DamageError, KeyError):
                    write_loose_files(folder, target, slot, read_fields(tar, dict(entries)[slot.clip_id]))


def read_packed_file(out: Path, block: int, clip_id: str, part: str = "video") -> bytes | None:
    """Return one file of a packed clip, or None if no shard has it intact.

    Args:
        block: The number of the clip's block in the dataset.
        part: The kind of file: ``video``, a control video, or ``landmarks``.

    Raises:
        OSError: If the table of slots exists but cannot be read.
    """
    for folder in (out, out / VALIDATION_FOLDER):
        slots = read_slots(folder, block // contents.BLOCKS_PER_VOLUME, clip_id=clip_id)
        if slots and (data := read_packed_part(locate_shard(folder, slots[0].shard)[0], clip_id, part)):
            return data
    return None


def read_packed_part(tar: Path, clip_id: str, part: str) -> bytes | None:
    """Return a clip's video, control video or landmarks file as it was before packing, or None if this tar does not
    have it intact.
    """
    with suppress(DamageError, KeyError):
        index = parse_index(tar.with_suffix(".parquet"), keys=[clip_id])
        if part == "landmarks":
            return encode_landmarks_npz(read_fields(tar, [index.entry(clip_id, name) for name in LANDMARK_ARRAY_SPECS]))
        return read_field(tar, index.entry(clip_id, f"{part}.mp4"))
    return None


def _list_entries(tar: Path, index: Path) -> Iterator[Entry]:
    """Yield the entries of a tar's index. If the index is missing or damaged, scan the tar itself for them."""
    try:
        yield from parse_index(index, read_bytes_if_exists(index) or b"").entries
    except DamageError:  # This happens after a kill between writing the tar and writing its index.
        with suppress(tarfile.TarError), tarfile.open(tar, "r:") as members:
            for member in members:
                key, _, field = member.name.partition(".")
                if data := members.extractfile(member):
                    # The sample's position, and the dtype and shape of arrays, are not needed to read the bytes.
                    crc32c = google_crc32c.value(data.read())
                    yield Entry(0, key, field, member.offset_data, member.size, None, None, crc32c)
