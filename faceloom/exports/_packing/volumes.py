"""The tasks before and after the shards of a volume are rewritten: they give each clip its slot, and record the result."""

import io
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pyarrow as pa

from faceloom.curation._card.card import find_address
from faceloom.exports._packing.contents import GONE_STATE, ShardSlot, read_slots, write_slots
from faceloom.exports._packing.tars import open_shard
from faceloom.exports._record import ExportRecord
from faceloom.exports._states import SET_ASIDE_STATES, ClipExportState, read_state
from faceloom.exports.outcomes import _parse_fragment, _store_fragment, read_fragment, without_files
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._format.clip_shards import LicenceCounts
from faceloom.shards._format.tracks import get_track_ids
from faceloom.shards._side_tables import people
from faceloom.shards._side_tables.people_of_samples import read_matching_lanes
from faceloom.storage._whole_files import map_parts

SHARD_BYTES = 500_000_000
FEWEST_CLIPS = 32
"""Shapes with fewer clips in a volume share their shards."""
_WEIGHED = 32
"""The files of so many clips tell the size of all that go into the same shards."""
_MIXED = "mixed"
_LOST = "was missing or damaged in its shard, and waits for the export to be run"


@dataclass(frozen=True)
class ShardVolume:
    """The bytes of its ``outcomes`` by part, its ``shards``, and those that are not as listed."""

    number: int
    outcomes: Mapping[int, bytes]
    shards: Collection[str]
    doubtful: Collection[str]
    twins: Mapping[str, Mapping[str, Any]]
    """For a clip whose sample has another id today, that ``clip_id`` and its ``part``."""


def plan_volume(
    dataset: Path, out: Path, record: ExportRecord, admit: bool, volume: ShardVolume
) -> tuple[dict[str, int], bool, LicenceCounts]:
    """Store what the shards should hold. New clips get slots only if ``admit``. This may be repeated.

    Returns about how many bytes each shard has that must be rewritten, whether every clip has its slot, and their origins.
    """
    before = {slot.clip_id: slot for slot in read_slots(out, volume.number) or ()}
    known, slots, new = dict(before), list[ShardSlot](), list[ShardSlot]()
    for shard in sorted(set(volume.shards) - {slot.shard for slot in before.values()}):
        with open_shard(out, shard) as (_, entries):  # the table was lost
            for clip, own in entries.items():
                known.setdefault(clip, ShardSlot(clip, shard, nbytes=sum(each.nbytes for each in own)))
    for wanted in _list_wanted(dataset, out, record, volume):
        old = known.pop(wanted.clip_id, None)
        if old is None or (wanted.texts and old.settled and not old.texts and old.shape != wanted.shape):
            new += [wanted] * bool(wanted.texts)
            continue
        kept = wanted if wanted.texts else replace(wanted, frames=old.frames, height=old.height, width=old.width)
        slots.append(replace(kept, shard=old.shard, nbytes=old.nbytes, settled=old.settled and old.texts == kept.texts))
    slots += [
        ShardSlot(old.clip_id, old.shard, nbytes=old.nbytes) for old in known.values() if old.texts or not old.settled
    ]
    if admit:
        slots += list(_assign_shards(out, record, volume.number, slots, new))
    # A shard without clips gets a blank slot, by which it is deleted.
    slots += [ShardSlot(shard, shard) for shard in set(volume.shards) - {slot.shard for slot in slots}]
    # Once it is rewritten, a damaged tar looks whole. After a kill, only this tells that it may lack clips.
    slots = [replace(slot, settled=False) if slot.shard in volume.doubtful else slot for slot in slots]
    if set(slots) != set(before.values()):
        write_slots(out, volume.number, slots)
    sizes = _sum_bytes(slots)
    outdated = {slot.shard for slot in slots if not slot.settled}
    outdated |= {slot.shard for slot in slots if slot.texts}.difference(volume.shards)
    counts = Counter((slot.dataset, slot.licence) for slot in slots if slot.texts)
    origins = tuple((*names, count) for names, count in sorted(counts.items()))
    return {shard: sizes[shard] for shard in sorted(outdated)}, admit or not new, origins


def commit_volume(out: Path, rewritten: tuple[int, set[str]]) -> None:
    """Record that the shards of a volume are ``rewritten``, and let the clips that were lost there wait to be cut."""
    volume, lost = rewritten
    slots = [replace(slot, settled=True) for slot in read_slots(out, volume) or () if slot.state != GONE_STATE]
    for part in {slot.part for slot in slots if slot.clip_id in lost}:
        fragment = read_fragment(out, part)
        rows = [
            without_files(row, _LOST) | {"stage": ClipExportState.WAITING} if row["clip_id"] in lost else row
            for row in fragment.to_pylist()
        ]
        _store_fragment(out, part, pa.Table.from_pylist(rows, fragment.schema))
    write_slots(
        out, volume, (replace(slot, state=ClipExportState.WAITING) if slot.clip_id in lost else slot for slot in slots)
    )


def _list_wanted(dataset: Path, out: Path, record: ExportRecord, volume: ShardVolume) -> Iterator[ShardSlot]:
    """The clips that have or keep a slot, in the dataset's order."""
    labels = _read_labels(dataset, {*volume.outcomes, *(twin["part"] for twin in volume.twins.values())})
    for part, data in volume.outcomes.items():
        for row in _parse_fragment(out, part, io.BytesIO(data)).to_pylist():
            clip = row["clip_id"]
            state = read_state(row)
            if state is ClipExportState.EXPORTED:
                shape = row.get("frames") or record.frames, row["height"], row["width"]
                own = labels.get(volume.twins.get(clip, row)["clip_id"], {})
                person = own.get("person") or "", own.get("person_name") or ""
                slot = ShardSlot(clip, "", state, part, *shape, 0, row["caption"], *person)
                if record.licences:
                    licence = own.get("licence") or "unknown"
                    address = find_address(own.get("labels"))
                    slot = replace(slot, dataset=own.get("dataset") or "", licence=licence, address=address)
                yield slot
            elif state in (*SET_ASIDE_STATES, ClipExportState.WAITING):
                yield ShardSlot(clip, "", state, part)


def _read_labels(dataset: Path, parts: Collection[int]) -> dict[str, dict[str, Any]]:
    """The person and the origin of each sample."""
    columns = ["of_clip", "track", "dataset", "licence", "labels"]
    if not (blocks := list(ClipTable(dataset, sorted(parts)).iter_samples(columns))):
        return {}
    rows = pa.concat_tables(blocks, promote_options="default")
    rows = people.join_people_columns(
        rows, read_matching_lanes(dataset, "track", get_track_ids(rows), ["track", *people.COLUMNS])
    )
    return {row["clip_id"]: row for row in rows.to_pylist()}


def _assign_shards(
    out: Path, record: ExportRecord, volume: int, placed: Sequence[ShardSlot], new: Sequence[ShardSlot]
) -> Iterator[ShardSlot]:
    """``new`` with shards. Neighbours stay together, so that the takedown of a source touches few."""
    counts = Counter(slot.shape for slot in (*placed, *new) if slot.texts)
    sizes = _sum_bytes(placed)
    last = dict[str, int]()
    groups = defaultdict(list)
    for kind, _, digits in (shard.split("-") for shard in sizes):
        last[kind] = max(last.get(kind, 0), int(digits))
    for slot in new:
        kind = f"{slot.width}x{slot.height}x{slot.frames}"
        groups[kind if counts[slot.shape] >= FEWEST_CLIPS or len(counts) == 1 or kind in last else _MIXED].append(slot)
    for kind, slots in groups.items():
        name = f"{kind}-{volume:05d}-{{:04d}}".format
        number = last.get(kind, 0)
        each = _weigh(out, record, slots)
        number += sizes[name(number)] >= SHARD_BYTES / 2  # a small one is filled up, or each growth would add another
        held = sizes[name(number)]
        total = held + each * len(slots)
        shards = max(1, round(total / SHARD_BYTES))
        for at, slot in enumerate(slots):
            yield replace(slot, shard=name(number + (held + at * each) * shards // total), nbytes=each)


def _weigh(out: Path, record: ExportRecord, slots: Sequence[ShardSlot]) -> int:
    """The mean bytes of a clip."""
    some = slots[:: -(-len(slots) // _WEIGHED)]
    target = record.target
    files = [out / name for slot in some for name in target._list_clip_files(slot.clip_id)]

    def measure(at: int) -> int:
        with suppress(FileNotFoundError):
            return files[at].stat().st_size
        return 0

    return max(1, sum(map_parts(out, measure, range(len(files)))) // len(some))


def _sum_bytes(slots: Iterable[ShardSlot]) -> Counter[str]:
    sizes = Counter[str]()
    for slot in slots:
        sizes[slot.shard] += slot.nbytes
    return sizes
