"""The tasks that run before and after a volume's shards are rewritten: one assigns each clip to a shard, and the other
records the result.

A slot's ``texts`` (prompt, person, licence and address) are None unless the clip belongs in the tar. A slot that is
created without a state is *gone*, which means that its clip is no longer in the export. A clip that is set aside or
waits to be extracted is in no tar, but keeps its slot if it has one, so that it can return to the same shard.
"""

import io
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pyarrow as pa

from faceloom.curation.card.card import find_address
from faceloom.exports.outcomes import SIDE_COLUMN, parse_fragment, read_fragment, store_fragment, without_files
from faceloom.exports.record import ExportRecord
from faceloom.exports.states import SET_ASIDE_STATES, ClipExportState, ExportSide, read_state
from faceloom.exports.tars.contents import GONE_STATE, MOVED_STATE, ShardSlot, read_slots, write_slots
from faceloom.exports.tars.tars import open_shard
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.format.clip_shards import LicenceCounts
from faceloom.shards.format.tracks import get_track_ids
from faceloom.shards.side_tables import people
from faceloom.shards.side_tables.people_of_samples import read_matching_face_tracks
from faceloom.storage.whole_files import map_blocks

SHARD_BYTES = 500_000_000
"""The approximate size that a shard should have."""
MIN_CLIPS_PER_SHAPE = 32
"""The number of clips that a shape needs within a volume to get its own shards. Rarer shapes share ``mixed`` shards,
unless the volume has only one shape, or already has a shard of that shape.
"""
_MAX_MEASURED_CLIPS = 32
"""The mean size of the new clips for one kind of shard is estimated from the files of at most this many of them."""
_MIXED = "mixed"
_LOST_MESSAGE = "was missing or damaged in its shard, and waits for the export to be run"


@dataclass(frozen=True)
class ShardVolume:
    """The input of the task that plans one volume.

    Attributes:
        outcomes: The Parquet bytes of each block's outcomes, keyed by the block's number.
        shards: The names of the volume's shards that exist or that ``shards.json`` lists.
        mismatched_shards: Those shards whose files do not match ``shards.json``.
    """

    number: int
    outcomes: Mapping[int, bytes]
    shards: Collection[str]
    mismatched_shards: Collection[str]
    renamed_samples: Mapping[str, Mapping[str, Any]]
    """For each exported clip whose sample now has another id in the dataset, that sample's ``clip_id`` and ``part``."""
    folder: Path
    """The folder of the volume's set."""
    side: ExportSide | None
    """The side whose clips the set holds, or None for all clips."""


def plan_volume(
    dataset: Path, out: Path, record: ExportRecord, admit: bool, volume: ShardVolume
) -> tuple[dict[str, int], bool, LicenceCounts]:
    """Update a volume's table of slots to say what its shards should hold. It is safe to repeat this.

    Args:
        admit: Whether clips that have no slot yet get one.

    Returns:
        The approximate size in bytes of each shard that must be rewritten, whether every exported clip has a slot, and
        the number of clips per source dataset and licence.
    """
    stored_slots = {slot.clip_id: slot for slot in read_slots(volume.folder, volume.number) or ()}
    unmatched_slots = dict(stored_slots)
    slots = list[ShardSlot]()
    new_slots = list[ShardSlot]()

    # A shard without slots means that the table was lost, so recover them from the tar.
    for shard in sorted(set(volume.shards) - {slot.shard for slot in stored_slots.values()}):
        with open_shard(volume.folder, shard) as (_, entries):
            for clip_id, clip_entries in entries.items():
                unmatched_slots.setdefault(
                    clip_id, ShardSlot(clip_id, shard, nbytes=sum(entry.nbytes for entry in clip_entries))
                )

    # A clip keeps its shard, unless it has left its tar and now returns with another shape.
    for wanted_slot in _iter_wanted_slots(dataset, out, record, volume):
        old_slot = unmatched_slots.pop(wanted_slot.clip_id, None)
        if old_slot is None or (
            wanted_slot.texts and old_slot.settled and not old_slot.texts and old_slot.shape != wanted_slot.shape
        ):
            new_slots += [wanted_slot] * bool(wanted_slot.texts)
            continue

        # A clip of the other set needs its slot only until it has left this tar.
        if wanted_slot.state == MOVED_STATE and old_slot.settled and not old_slot.texts:
            continue

        # A clip that is set aside or waiting keeps its old shape, which is compared when it returns.
        updated_slot = (
            wanted_slot
            if wanted_slot.texts
            else replace(wanted_slot, frames=old_slot.frames, height=old_slot.height, width=old_slot.width)
        )
        slots.append(
            replace(
                updated_slot,
                shard=old_slot.shard,
                nbytes=old_slot.nbytes,
                settled=old_slot.settled and old_slot.texts == updated_slot.texts,
            )
        )

    # A clip that is no longer wanted keeps a "gone" slot until its tar has been rewritten.
    slots += [
        ShardSlot(old_slot.clip_id, old_slot.shard, nbytes=old_slot.nbytes)
        for old_slot in unmatched_slots.values()
        if old_slot.texts or not old_slot.settled
    ]
    if admit:
        slots += list(_assign_shards(out, record, volume.number, slots, new_slots))
    # A shard without clips gets a blank slot, so that it is rewritten and thereby deleted.
    slots += [ShardSlot(shard, shard) for shard in set(volume.shards) - {slot.shard for slot in slots}]
    # Unsettle the slots of shards that do not match `shards.json`. Rewriting a damaged tar makes it look intact,
    # although it may have lost clips. If the run is killed before it records that loss, only these slots make the next
    # run check the tar again.
    slots = [replace(slot, settled=False) if slot.shard in volume.mismatched_shards else slot for slot in slots]
    if set(slots) != set(stored_slots.values()):
        write_slots(volume.folder, volume.number, slots)

    shard_bytes = _sum_bytes_by_shard(slots)

    # Rewrite the shards with an unsettled slot, and those that should hold clips but do not exist.
    outdated_shards = {slot.shard for slot in slots if not slot.settled}
    outdated_shards |= {slot.shard for slot in slots if slot.texts}.difference(volume.shards)
    licence_counts = Counter((slot.dataset, slot.licence) for slot in slots if slot.texts)
    origins = tuple((*dataset_and_licence, count) for dataset_and_licence, count in sorted(licence_counts.items()))
    return {shard: shard_bytes[shard] for shard in sorted(outdated_shards)}, admit or not new_slots, origins


def commit_volume(out: Path, folder: Path, rewritten: tuple[int, set[str]]) -> None:
    """Mark a volume's slots as settled after its shards were rewritten, and remove those of clips that have left.

    Lost clips are marked as waiting to be extracted again, both in their slots and in the outcomes.

    Args:
        folder: The folder of the volume's set.
        rewritten: The volume's number, and the ids of the clips that were lost or damaged.
    """
    volume, lost_clip_ids = rewritten
    stored_slots = read_slots(folder, volume) or ()
    slots = [replace(slot, settled=True) for slot in stored_slots if slot.state not in (GONE_STATE, MOVED_STATE)]
    for block in {slot.part for slot in slots if slot.clip_id in lost_clip_ids}:
        fragment = read_fragment(out, block)
        rows = [
            without_files(row, _LOST_MESSAGE) | {"stage": ClipExportState.WAITING}
            if row["clip_id"] in lost_clip_ids
            else row
            for row in fragment.to_pylist()
        ]
        store_fragment(out, block, pa.Table.from_pylist(rows, fragment.schema))
    write_slots(
        folder,
        volume,
        (replace(slot, state=ClipExportState.WAITING) if slot.clip_id in lost_clip_ids else slot for slot in slots),
    )


def _iter_wanted_slots(dataset: Path, out: Path, record: ExportRecord, volume: ShardVolume) -> Iterator[ShardSlot]:
    """Yield a slot, still without a shard, for each clip that is exported, set aside or waiting, in the dataset's order."""
    labels = _read_labels(dataset, {*volume.outcomes, *(twin["part"] for twin in volume.renamed_samples.values())})
    for block, data in volume.outcomes.items():
        for row in parse_fragment(out, block, io.BytesIO(data)).to_pylist():
            clip_id = row["clip_id"]
            state = read_state(row)
            if state is ClipExportState.EXPORTED and (side := row.get(SIDE_COLUMN)) != volume.side:
                # A clip that has just been extracted has no side yet, and waits in its loose files.
                yield ShardSlot(clip_id, "", MOVED_STATE if side else ClipExportState.WAITING, block)
            elif state is ClipExportState.EXPORTED:
                # If the dataset has given the sample a new id, its person and licence are found under that.
                sample_labels = labels.get(volume.renamed_samples.get(clip_id, row)["clip_id"], {})
                slot = ShardSlot(
                    clip_id,
                    state=state,
                    part=block,
                    frames=row.get("frames") or record.frames,
                    height=row["height"],
                    width=row["width"],
                    prompt=row["caption"],
                    person=sample_labels.get("person") or "",
                    person_name=sample_labels.get("person_name") or "",
                )

                if record.licences:
                    licence = sample_labels.get("licence") or "unknown"
                    address = find_address(sample_labels.get("labels"))
                    slot = replace(slot, dataset=sample_labels.get("dataset") or "", licence=licence, address=address)
                yield slot
            elif state in (*SET_ASIDE_STATES, ClipExportState.WAITING):
                yield ShardSlot(clip_id, "", state, block)


def _read_labels(dataset: Path, block_numbers: Collection[int]) -> dict[str, dict[str, Any]]:
    """Return the person, source dataset, licence and labels of each sample in these blocks, keyed by clip id."""
    columns = ["of_clip", "track", "dataset", "licence", "labels"]
    if not (blocks := list(LedgerTable(dataset, sorted(block_numbers)).iter_samples(columns))):
        return {}
    rows = pa.concat_tables(blocks, promote_options="default")

    # People are recorded per face track, so add each sample's person through its ``track``.
    rows = people.join_people_columns(
        rows, read_matching_face_tracks(dataset, "track", get_track_ids(rows), ["track", *people.COLUMNS])
    )
    return {row["clip_id"]: row for row in rows.to_pylist()}


def _assign_shards(
    out: Path, record: ExportRecord, volume: int, existing_slots: Sequence[ShardSlot], new_slots: Sequence[ShardSlot]
) -> Iterator[ShardSlot]:
    """Yield the new slots, each with its shard and its estimated size.

    Shards are filled with consecutive clips, so that taking down one source rewrites few of them.
    """
    shape_counts = Counter(slot.shape for slot in (*existing_slots, *new_slots) if slot.texts)
    shard_bytes = _sum_bytes_by_shard(existing_slots)
    last_number_by_kind = dict[str, int]()
    slots_by_kind = defaultdict(list)
    for kind, _, digits in (shard.split("-") for shard in shard_bytes):
        last_number_by_kind[kind] = max(last_number_by_kind.get(kind, 0), int(digits))

    # A shard's kind is the first field of its name: a shape, or "mixed".
    for slot in new_slots:
        kind = f"{slot.width}x{slot.height}x{slot.frames}"
        slots_by_kind[
            kind
            if shape_counts[slot.shape] >= MIN_CLIPS_PER_SHAPE or len(shape_counts) == 1 or kind in last_number_by_kind
            else _MIXED
        ].append(slot)

    # Spread each kind's clips evenly over shards of about SHARD_BYTES.
    for kind, slots in slots_by_kind.items():
        format_name = f"{kind}-{volume:05d}-{{:04d}}".format
        number = last_number_by_kind.get(kind, 0)
        clip_bytes = _weigh(out, record, slots)
        # Fill up the last shard if it is small. Otherwise, every growth of the export would add another small one.
        number += shard_bytes[format_name(number)] >= SHARD_BYTES / 2
        existing_bytes = shard_bytes[format_name(number)]
        total_bytes = existing_bytes + clip_bytes * len(slots)
        num_shards = max(1, round(total_bytes / SHARD_BYTES))

        # A clip's shard follows from its byte offset, as a fraction of the total.
        for index, slot in enumerate(slots):
            yield replace(
                slot,
                shard=format_name(number + (existing_bytes + index * clip_bytes) * num_shards // total_bytes),
                nbytes=clip_bytes,
            )


def _weigh(out: Path, record: ExportRecord, slots: Sequence[ShardSlot]) -> int:
    """Estimate the mean size of these clips in bytes, from the files of an evenly spaced subset."""
    measured_slots = slots[:: -(-len(slots) // _MAX_MEASURED_CLIPS)]
    target = record.target
    files = [out / name for slot in measured_slots for name in target.list_clip_files(slot.clip_id)]

    def read_file_size(index: int) -> int:
        with suppress(FileNotFoundError):
            return files[index].stat().st_size
        return 0

    return max(1, sum(map_blocks(out, read_file_size, range(len(files)))) // len(measured_slots))


def _sum_bytes_by_shard(slots: Iterable[ShardSlot]) -> Counter[str]:
    """Return the estimated size in bytes of each shard, from its slots."""
    sizes = Counter[str]()
    for slot in slots:
        sizes[slot.shard] += slot.nbytes
    return sizes
