"""Bring a packed export's tars up to date: find the volumes whose outcomes, people or tars have changed, and repack
them in tasks.

The process that runs the command passes the fragments to the tasks unparsed.

The order of the writes makes this safe to kill. First, ``shards.json`` drops its hashes of the changed volumes. Then
their tables record what has to be done, and finally the tars are rewritten. So the next run finishes the work, even if
the change has been undone in the meantime.
"""

import hashlib
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path

from faceloom.curation.analysis.store.cache import hash_inputs
from faceloom.exports.mirror import OUTCOMES, mirror_fragments
from faceloom.exports.outcomes import fragment_path
from faceloom.exports.record import ExportRecord
from faceloom.exports.states import ExportSide
from faceloom.exports.storage import open_file
from faceloom.exports.tars import contents
from faceloom.exports.tars.card import write_cards
from faceloom.exports.tars.contents import CONTENTS_FOLDER, format_table_name, locate_sets, parse_volume_number
from faceloom.exports.tars.samples import list_fields
from faceloom.exports.tars.tars import rewrite_shard
from faceloom.exports.tars.volumes import ShardVolume, commit_volume, plan_volume
from faceloom.runtime.tasks import is_connected, map_tasks
from faceloom.shards.catalogue.parallel_map import map_large_blocks
from faceloom.shards.dataset import SHARD_FOLDER, DatasetRecord
from faceloom.shards.decisions.replaced import read_replaced
from faceloom.shards.decisions.trims import find_renamed_samples
from faceloom.shards.format.clip_shards import SHARDS_NAME, ClipShardList, find_clip_shards
from faceloom.shards.side_tables.people import PEOPLE_NAME
from faceloom.storage.remote_files import list_entries
from faceloom.storage.urls import is_remote
from faceloom.storage.versions import get_etag, read_file_versions
from faceloom.storage.whole_files import file_names, file_sizes, make_folder, remove_temporaries

_SHARD_FILE_PATTERN = re.compile(r"((?:\d+x\d+x\d+|mixed)-\d{5,}-\d{4,})\.(?:tar|parquet)")
"""Matches the file name of a tar or its index, and captures the shard's name."""
_TABLE_NAME_PATTERN = re.compile(r"(?:part|volume)-(\d+)\.parquet")
"""Matches the file name of a block's outcomes or of a volume's table, and captures the number."""
_VOLUME_BYTES = 1 << 29
"""The size in bytes that is assumed for the work on one volume's rows, when choosing between the cluster and this
process.
"""


class ClipShardPacker:
    """Compares an export's shards with its outcomes, and rewrites those that differ.

    The caller must hold the export's lease. Creating and using a packer can raise ``OSError`` and :class:`UserError`.

    Args:
        out: The export's folder.
        record: The export's options. Its ``licences`` says whether samples carry their licence.
        num_blocks: The number of blocks in the dataset.
        admit: Whether clips that never had a shard get one. Pass True only when all clips have been extracted, so that an
            interruption cannot change how they are packed. A run without it is still needed before extraction, because a
            clip that is to be extracted again must first leave its tar.
    """

    def __init__(self, dataset: Path, out: Path, record: ExportRecord, num_blocks: int, *, admit: bool) -> None:
        self._dataset = dataset.absolute()
        self._create_packer = partial(_SetPacker, self._dataset, out.absolute(), record, num_blocks)
        self._sets = locate_sets(out.absolute(), holds_out=record.target.holds_out)
        self._admit = admit

    @property
    def has_work(self) -> bool:
        """Whether :meth:`pack` would write anything."""
        return any(packer.has_work for packer in self._iter_packers(admit=self._admit))

    def pack(self) -> int:
        """Rewrite the outdated shards, their tables, the README and ``shards.json``.

        Returns:
            The number of clips that turned out to be lost or damaged. They now wait to be extracted again.
        """
        # A clip that changes sides must have left its old set before the other admits it.
        rounds = (False, True) if self._admit and len(self._sets) > 1 else (self._admit,)
        return sum(packer.pack() for admit in rounds for packer in self._iter_packers(admit=admit))

    def _iter_packers(self, *, admit: bool) -> Iterator["_SetPacker"]:
        """Yield a packer for each set."""
        for side, folder in self._sets.items():
            yield self._create_packer(side, folder, admit=admit)


class _SetPacker:
    """Updates one set of shards, as :class:`ClipShardPacker` describes.

    Args:
        side: The side whose clips the set holds, or None for all clips.
        folder: The folder of the set.
    """

    def __init__(
        self,
        dataset: Path,
        out: Path,
        record: ExportRecord,
        num_blocks: int,
        side: ExportSide | None,
        folder: Path,
        *,
        admit: bool,
    ) -> None:
        self._dataset = dataset
        self._out = out
        self._side = side
        self._folder = folder
        self._admit = admit

        # The record is sent to every task, so remove its hashes of the dataset's tars, which grow with the dataset.
        self._record = record.model_copy(update={"shards": ()})
        target = record.target
        self._shard_list = find_clip_shards(folder) or ClipShardList(
            fps=target.fps, fields=list_fields(target), complete=False
        )
        self._listed_shards = {Path(shard.file).stem: shard for shard in self._shard_list.shards}

        # Hash everything that each volume is packed from: its blocks' outcomes, the people, and any corrected labels.
        self._blocks = defaultdict[int, dict[int, str]](dict)
        """For each volume, maps the number of each committed block to a text that changes with its outcomes."""
        for name, version in read_file_versions(out / OUTCOMES).items():
            if (match := _TABLE_NAME_PATTERN.fullmatch(name)) and (block := int(match[1])) < num_blocks:
                self._blocks[block // contents.BLOCKS_PER_VOLUME][block] = version
        people_version = _read_file_version(dataset / PEOPLE_NAME)
        # A later manifest may have corrected the licences. The dataset's history records each such change with the
        # cause "labels".
        history = DatasetRecord.load(dataset).history if record.licences else ()
        label_changes = [index for index, event in enumerate(history) if event.cause == "labels"]
        self._volume_hashes = {
            volume: hash_inputs([people_version, sorted(versions.items()), *label_changes])
            for volume, versions in self._blocks.items()
        }

        self._shard_names = defaultdict[int, set[str]](set)
        self._doubtful_shards = defaultdict[int, set[str]](set)
        self._outdated = self._find_outdated()
        """The numbers of the volumes that must be repacked."""

    @property
    def has_work(self) -> bool:
        """Whether :meth:`pack` would write anything."""
        # An incomplete `shards.json` also needs a run, provided that the run would mark it as complete.
        return bool(self._outdated) or (not self._shard_list.complete and (self._admit or bool(self._listed_shards)))

    def pack(self) -> int:
        """Update the set, and return the number of clips that turned out to be lost or damaged."""
        if not self.has_work:
            return 0
        out = self._out
        folder = self._folder
        make_folder(folder)
        outdated_volumes = self._outdated
        listed_shards = self._listed_shards

        # Forget the hashes of the outdated volumes first, so that a killed run leaves them outdated.
        packed_hashes = {
            name: volume_hash
            for name, volume_hash in self._shard_list.volumes.items()
            if int(name) not in outdated_volumes
        }
        self._store(complete=False, volumes=dict(packed_hashes))
        make_folder(folder / SHARD_FOLDER)

        # Record in each volume's table what its shards should hold.
        plan = partial(plan_volume, self._dataset, out, self._record, self._admit)
        shard_sizes = dict[str, int]()
        plans = self._map_in_tasks(
            plan, self._list_volumes(), "volume", len(outdated_volumes), len(outdated_volumes) * _VOLUME_BYTES
        )

        # `origins` holds each volume's number of clips per source dataset and licence. A volume's hash is stored only
        # if all its exported clips have a shard, so that it otherwise stays outdated.
        origins = dict(self._shard_list.origins)
        for volume, (volume_shard_sizes, is_fully_assigned, licence_counts) in zip(
            outdated_volumes, plans, strict=True
        ):
            shard_sizes |= volume_shard_sizes
            origins[str(volume)] = licence_counts
            if is_fully_assigned and volume in self._volume_hashes:
                packed_hashes[str(volume)] = self._volume_hashes[volume]

        # Rewrite the shards that differ from their tables.
        lost_clips = defaultdict[int, set[str]](set)
        rewrite = partial(rewrite_shard, out, folder, self._record.target)
        results = self._map_in_tasks(rewrite, shard_sizes, "shard", len(shard_sizes), sum(shard_sizes.values()))
        for name, (shard, lost_clip_ids) in zip(shard_sizes, results, strict=True):
            lost_clips[parse_volume_number(name)].update(lost_clip_ids)
            listed_shards.pop(name, None)
            listed_shards |= {name: shard} if shard else {}
            if (
                lost_clip_ids
            ):  # Once they are extracted again, the outcomes will have the same hash as now, so do not store it.
                packed_hashes.pop(str(parse_volume_number(name)), None)
        if shard_sizes:  # Store the new checksums before the tables forget which shards have changed.
            self._store(shards=tuple(listed_shards[name] for name in sorted(listed_shards)))
        # Record in the tables that the tars agree with them. `lost_clips` has an entry, which may be empty, for every
        # volume with a rewritten shard.
        list(
            self._map_in_tasks(
                partial(commit_volume, out, folder),
                lost_clips.items(),
                "volume",
                len(lost_clips),
                len(lost_clips) * _VOLUME_BYTES,
            )
        )

        for written_folder in (folder, folder / SHARD_FOLDER, folder / CONTENTS_FOLDER):
            remove_temporaries(written_folder)
        if self._record.licences:
            self._shard_list = self._shard_list.model_copy(
                update={"origins": {name: volume_counts for name, volume_counts in origins.items() if volume_counts}}
            )
        self._write_cards()
        self._store(complete=self._admit or bool(listed_shards), volumes=packed_hashes)
        return sum(map(len, lost_clips.values()))

    def _write_cards(self) -> None:
        """Write the export's README, which describes all its sets, unless the training set does not exist yet."""
        shard_lists = {
            side: self._shard_list if side is self._side else find_clip_shards(folder)
            for side, folder in locate_sets(self._out, holds_out=self._record.target.holds_out).items()
        }
        held_out = shard_lists.pop(ExportSide.VALIDATION, None)
        (shard_list,) = shard_lists.values()
        if shard_list is not None:
            write_cards(self._dataset, self._out, shard_list, held_out)

    def _find_outdated(self) -> list[int]:
        """Return the numbers of the volumes that must be repacked, in ascending order.

        This also records each volume's shards, and which of them are *doubtful*: not in ``shards.json``, missing, of
        the wrong size, or without an index.
        """
        file_bytes = file_sizes(self._folder / SHARD_FOLDER)
        table_names = file_names(self._folder / CONTENTS_FOLDER)
        for name in {
            match[1] for match in map(_SHARD_FILE_PATTERN.fullmatch, file_bytes) if match
        } | self._listed_shards.keys():
            self._shard_names[parse_volume_number(name)].add(name)
            listed_shard = self._listed_shards.get(name)
            if (
                not listed_shard
                or file_bytes.get(f"{name}.tar") != listed_shard.bytes
                or f"{name}.parquet" not in file_bytes
            ):
                self._doubtful_shards[parse_volume_number(name)].add(name)
        begun_volumes = {
            *self._shard_names,
            *(int(match[1]) for match in map(_TABLE_NAME_PATTERN.fullmatch, table_names) if match),
        }

        # A volume is outdated if its inputs have another hash than when it was packed, if it has a doubtful shard, or
        # if its table is lost. One that was never packed is considered only with `admit`.
        return [
            volume
            for volume in sorted(
                begun_volumes.union(self._blocks if self._admit else (), map(int, self._shard_list.volumes))
            )
            if self._shard_list.volumes.get(str(volume), "") != self._volume_hashes.get(volume)
            or volume in self._doubtful_shards
            or (volume in begun_volumes and format_table_name(volume) not in table_names)
        ]

    def _list_volumes(self) -> Iterator[ShardVolume]:
        """Yield the input of the planning task for each outdated volume."""
        out = self._out

        # A sample gets a new id when a reviewer trims another clip from the same segment of its source. The export keeps
        # the old id, so the task needs the new one (the twin) to look up the person and the licence.
        renamed_samples = find_renamed_samples(self._dataset, read_replaced(self._dataset))
        locate_outcomes = mirror_fragments(out).__getitem__ if is_remote(out) else partial(fragment_path, out)
        for volume in self._outdated:
            outcomes = {block: locate_outcomes(block).read_bytes() for block in sorted(self._blocks[volume])}
            volume_twins = {
                old_row["clip_id"]: new_row for old_row, new_row in renamed_samples if old_row["part"] in outcomes
            }
            yield ShardVolume(
                volume,
                outcomes,
                self._shard_names[volume],
                self._doubtful_shards[volume],
                volume_twins,
                self._folder,
                self._side,
            )

    def _map_in_tasks[ItemT, ResultT](
        self, work: Callable[[ItemT], ResultT], items: Iterable[ItemT], unit: str, total: int, nbytes: int
    ) -> Iterator[ResultT]:
        """Apply a function to each item, and yield the results in order.

        The work runs on the Ray cluster if this process is connected to one. Otherwise :func:`map_large_blocks` decides
        where it runs.

        Args:
            unit: What an item is called in the progress display.
            total: The number of items.
            nbytes: The approximate size of all items' data.
        """
        if is_connected():
            return map_tasks(work, items, unit, total)
        return map_large_blocks([self._dataset, self._out], work, items, total, nbytes, self._out)

    def _store(self, **changes: object) -> None:
        """Change these fields of the list of shards, and write ``shards.json``."""
        self._shard_list = self._shard_list.model_copy(update=changes)
        self._shard_list.write(self._folder / SHARDS_NAME)


def _read_file_version(file: Path) -> str:
    """Return a text that changes with a file's content, which is its ETag or MD5, or an empty string if the file is
    missing.

    Unlike :func:`read_file_versions`, this does not load the file into memory.
    """
    if is_remote(file) and (etag := get_etag(list_entries(file.parent).get(file.name, {}))):
        return etag
    try:
        with open_file(file) as stream:
            return hashlib.file_digest(stream, partial(hashlib.md5, usedforsecurity=False)).hexdigest()  # type: ignore[call-overload,no-any-return]
    except FileNotFoundError:
        return ""
