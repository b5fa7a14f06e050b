"""Finds the volumes whose outcomes, people or tars have changed, and lets tasks pack them. The driver reads no clip's row.

``shards.json`` forgets these volumes first, then their tables say what is to be done, and then the tars follow. So the
run after a kill finishes the work, even if the change was undone meanwhile.
"""

import hashlib
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import TypeVar

from faceloom.curation._analyse.store import hash_inputs
from faceloom.exports._mirror import OUTCOMES, mirror_fragments
from faceloom.exports._packing import contents
from faceloom.exports._packing.card import write_cards
from faceloom.exports._packing.contents import CONTENTS_FOLDER, format_table_name, parse_volume_number
from faceloom.exports._packing.samples import list_fields
from faceloom.exports._packing.tars import rewrite_shard
from faceloom.exports._packing.volumes import ShardVolume, commit_volume, plan_volume
from faceloom.exports._record import ExportRecord
from faceloom.exports._storage import open_file
from faceloom.exports.outcomes import fragment_path
from faceloom.runtime._tasks import is_connected, map_tasks
from faceloom.shards._decisions.cuts import find_renamed_samples
from faceloom.shards._decisions.replaced import read_replaced
from faceloom.shards._format.clip_shards import SHARDS_NAME, ClipShardList, find_clip_shards
from faceloom.shards._format.spreading import map_large_parts
from faceloom.shards._side_tables.people import PEOPLE_NAME
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
from faceloom.storage._remote_files import list_entries
from faceloom.storage._versions import get_etag, read_file_versions
from faceloom.storage._whole_files import file_names, file_sizes, make_folder, remove_temporaries
from faceloom.storage.location import is_remote

_Item = TypeVar("_Item")
_Result = TypeVar("_Result")
_OF_SHARD = re.compile(r"((?:\d+x\d+x\d+|mixed)-\d{5,}-\d{4,})\.(?:tar|parquet)")
_NUMBERED = re.compile(r"(?:part|volume)-(\d+)\.parquet")
_VOLUME_BYTES = 1 << 29
"""What the work on a volume's rows counts as, in the choice between cluster and driver."""


class ClipShardPacker:
    """Compares the shards of ``out``, whose lease the caller holds, with the outcomes of so many ``parts``.

    Clips that never had a shard get one only if ``admit``: when all are cut, so that no kill changes the tars. A clip that
    is to be cut again must leave its tar first. Everything here raises ``OSError`` and :class:`UserError`.
    """

    def __init__(self, dataset: Path, out: Path, record: ExportRecord, parts: int, *, admit: bool) -> None:
        self._dataset = dataset.absolute()
        self._out = out.absolute()
        self._admit = admit
        self._record = record.model_copy(update={"shards": ()})
        target = record.target
        self._list = find_clip_shards(out) or ClipShardList(fps=target.fps, fields=list_fields(target), complete=False)
        self._listed = {Path(each.file).stem: each for each in self._list.shards}
        self._parts = defaultdict[int, dict[int, str]](dict)
        for name, version in read_file_versions(out / OUTCOMES).items():
            if (found := _NUMBERED.fullmatch(name)) and (part := int(found[1])) < parts:
                self._parts[part // contents.PARTS_PER_VOLUME][part] = version
        people = _find_version(dataset / PEOPLE_NAME)
        # A list may have corrected licences.
        history = DatasetRecord.load(dataset).history if record.licences else ()
        amended = [at for at, each in enumerate(history) if each.cause == "labels"]
        self._hashes = {
            number: hash_inputs([people, sorted(own.items()), *amended]) for number, own in self._parts.items()
        }
        self._shards = defaultdict[int, set[str]](set)
        self._doubtful = defaultdict[int, set[str]](set)
        self._outdated = self._find_outdated()

    @property
    def has_work(self) -> bool:
        """Whether :meth:`pack` would write anything."""
        return bool(self._outdated) or (not self._list.complete and (self._admit or bool(self._listed)))

    def pack(self) -> int:
        """Returns the number of clips that were lost or damaged. They now wait to be cut."""
        if not self.has_work:
            return 0
        out = self._out
        outdated = self._outdated
        listed = self._listed
        packed = {name: made_of for name, made_of in self._list.volumes.items() if int(name) not in outdated}
        self._store(complete=False, volumes=dict(packed))
        make_folder(out / SHARD_FOLDER)
        plan = partial(plan_volume, self._dataset, out, self._record, self._admit)
        sizes = dict[str, int]()
        planned = self._map(plan, self._list_volumes(), "volume", len(outdated), len(outdated) * _VOLUME_BYTES)
        origins = dict(self._list.origins)
        for number, (own, is_whole, counts) in zip(outdated, planned, strict=True):
            sizes |= own
            origins[str(number)] = counts
            if is_whole and number in self._hashes:
                packed[str(number)] = self._hashes[number]
        lost = defaultdict[int, set[str]](set)
        rewrite = partial(rewrite_shard, out, self._record.target)
        rewritten = self._map(rewrite, sizes, "shard", len(sizes), sum(sizes.values()))
        for name, (shard, clips) in zip(sizes, rewritten, strict=True):
            lost[parse_volume_number(name)].update(clips)
            listed.pop(name, None)
            listed |= {name: shard} if shard else {}
            if clips:  # when they are cut again, the outcomes have the same hash as now
                packed.pop(str(parse_volume_number(name)), None)
        if sizes:  # before the tables forget which have changed
            self._store(shards=tuple(listed[name] for name in sorted(listed)))
        list(self._map(partial(commit_volume, out), lost.items(), "volume", len(lost), len(lost) * _VOLUME_BYTES))
        for folder in (out, out / SHARD_FOLDER, out / CONTENTS_FOLDER):
            remove_temporaries(folder)
        if self._record.licences:
            self._list = self._list.model_copy(
                update={"origins": {name: each for name, each in origins.items() if each}}
            )
        write_cards(self._dataset, out, self._list)
        self._store(complete=self._admit or bool(listed), volumes=packed)
        return sum(map(len, lost.values()))

    def _find_outdated(self) -> list[int]:
        sizes = file_sizes(self._out / SHARD_FOLDER)
        tables = file_names(self._out / CONTENTS_FOLDER)
        for name in {found[1] for found in map(_OF_SHARD.fullmatch, sizes) if found} | self._listed.keys():
            self._shards[parse_volume_number(name)].add(name)
            listed = self._listed.get(name)
            if not listed or sizes.get(f"{name}.tar") != listed.bytes or f"{name}.parquet" not in sizes:
                self._doubtful[parse_volume_number(name)].add(name)
        begun = {*self._shards, *(int(found[1]) for found in map(_NUMBERED.fullmatch, tables) if found)}
        return [
            number
            for number in sorted(begun.union(self._parts if self._admit else (), map(int, self._list.volumes)))
            if self._list.volumes.get(str(number), "") != self._hashes.get(number)
            or number in self._doubtful
            or (number in begun and format_table_name(number) not in tables)
        ]

    def _list_volumes(self) -> Iterator[ShardVolume]:
        out = self._out
        twins = find_renamed_samples(self._dataset, read_replaced(self._dataset))
        locate = mirror_fragments(out).__getitem__ if is_remote(out) else partial(fragment_path, out)
        for number in self._outdated:
            outcomes = {part: locate(part).read_bytes() for part in sorted(self._parts[number])}
            own = {old["clip_id"]: new for old, new in twins if old["part"] in outcomes}
            yield ShardVolume(number, outcomes, self._shards[number], self._doubtful[number], own)

    def _map(
        self, work: Callable[[_Item], _Result], items: Iterable[_Item], unit: str, total: int, nbytes: int
    ) -> Iterator[_Result]:
        if is_connected():
            return map_tasks(work, items, unit, total)
        return map_large_parts([self._dataset, self._out], work, items, total, nbytes, self._out)

    def _store(self, **changes: object) -> None:
        self._list = self._list.model_copy(update=changes)
        self._list.write(self._out / SHARDS_NAME)


def _find_version(file: Path) -> str:
    """As :func:`read_file_versions`, for one that may be large; empty if it is missing."""
    if is_remote(file) and (etag := get_etag(list_entries(file.parent).get(file.name, {}))):
        return etag
    try:
        with open_file(file) as stream:
            return hashlib.file_digest(stream, partial(hashlib.md5, usedforsecurity=False)).hexdigest()  # type: ignore[arg-type]
    except FileNotFoundError:
        return ""
