"""Read the samples of an export's shards by index, even while the export is being updated.

An update may rewrite a tar under the same name, but never moves a clip to another tar. The reader therefore remembers
its samples as *runs*, each of which is the selected samples of one ``(frames, height, width)`` shape in one tar, and
looks them up in the tar's current version.

The code reuses the dataset reader's handling of takedowns. A sample that has left the export becomes a *gap*: the other
samples keep their indices, and another sample is read in its place.

That reader, :class:`ShardedDataset`, relies on three objects, and this module substitutes each:

- The *join* (``join``) lists the blocks to read, each with one tar per layer. Here, each run is a block, and
  :data:`CLIP_LAYER` is the only layer.
- The *gaps* tell which samples are gone and which version of a tar is current. Here, they are :class:`_CurrentShards`.
- The *watcher* (``watch``) polls for changes. It replaces its ``gaps`` with a new object after each change, so
  comparing their identity reveals an update.
"""

import hashlib
import json
import logging
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import accumulate, groupby
from pathlib import Path
from typing import Any, NamedTuple

from faceloom.errors import UserError
from faceloom.reading.shapes import draw_replacements
from faceloom.shards.cache import ShardCache
from faceloom.shards.dataset import LayerFile
from faceloom.shards.format.clip_shards import CLIP_LAYER, SHARDS_NAME, ClipShape, ClipShardList
from faceloom.shards.format.own_arrays import find_own_layer
from faceloom.shards.index import DamageError
from faceloom.shards.reader import ShardedDataset
from faceloom.shards.reading import origin, skipped
from faceloom.shards.reading.files import DatasetFiles
from faceloom.shards.reading.gaps import GAP, TakedownGaps
from faceloom.shards.reading.join import BlockTars, FieldName, Join
from faceloom.shards.reading.open_shard import OpenShard
from faceloom.shards.reading.rows import LayerRows, parse_rows
from faceloom.shards.reading.watch import TakedownWatcher
from faceloom.storage.storage_errors import scrubbed
from faceloom.storage.threads import map_ahead

logger = logging.getLogger(__name__)

_NAMED_SHARDS = 256
"""The maximum number of shards for which a reader of the whole export records the clip ids of its runs.

With more shards, reading all indexes would delay the start, and the ids would bloat a loader's state.
"""
_UPDATE_TIMEOUT_S = 600
"""How long a failed read waits for an update of the export to finish."""
_POLL_INTERVAL_S = 2


class ShardRun(NamedTuple):
    """The selected samples of one shape in one tar, as they were when the reader was first opened."""

    shape: ClipShape
    file: str
    sha256: str
    samples: int
    """The number of samples."""
    ids: str = ""
    """The space-separated clip ids. If empty, the run consists of the first samples of its shape in the current tar."""


def list_runs(shard_list: ClipShardList) -> list[ShardRun]:
    """Return the runs that cover all samples of an export, without clip ids."""
    return [
        ShardRun(shape, shard.file, shard.sha256, count) for shard in shard_list.shards for shape, count in shard.shapes
    ]


def restore_shard_runs(state: Mapping[str, Any]) -> list[ShardRun]:
    """Return the runs that are stored in a loader's state. The list is empty if that loader did not read an export."""
    # The runs are stored under the key where the state of a dataset has its skipped samples.
    export_state = state.get(skipped.LEFT_OUT_KEY, {}).get(CLIP_LAYER, {})
    return [
        ShardRun(tuple(shape), *other_fields) for shape, *other_fields in json.loads(export_state.get("runs", "[]"))
    ]


class ExportShardReader(ShardedDataset):
    """A reader for the samples of an export, sorted by shape. A sample that leaves the export is treated as taken down.

    Args:
        shard_list: The export's current ``shards.json``.
        runs: The samples to read, or None for all.
        fields: The stored fields to read.
    """

    join: "_RunJoin"

    def __init__(
        self,
        root: Path,
        shard_list: ClipShardList,
        runs: Sequence[ShardRun] | None,
        fields: Sequence[str],
        cache: ShardCache | None,
    ) -> None:
        if not fields or not set(fields) <= set(shard_list.fields):
            has_own_array = any(map(find_own_layer, set(fields) - set(shard_list.fields)))
            hint = (
                "; an export does not contain the arrays of your own layers, so open its dataset"
                if has_own_array
                else ""
            )
            raise UserError(f"{root} has the fields {', '.join(shard_list.fields)}; you asked for {list(fields)}{hint}")

        # The base constructor would load a dataset's record, so it is not called. Its attributes are set here instead.
        self.names = {field: FieldName(CLIP_LAYER, field) for field in fields}
        self.requested_fields = tuple(fields)
        files = _Files(root, cache)
        current_shards = _CurrentShards(shard_list)
        if runs is None:
            runs = list_runs(shard_list)
            if len(shard_list.shards) <= _NAMED_SHARDS:
                runs = list(map_ahead(lambda run: current_shards.name_samples(run, files), runs))

        # Runs sort by shape first, which gives the samples of each shape consecutive indices.
        runs = tuple(sorted(runs))
        blocks = tuple(current_shards.make_block(number, run) for number, run in enumerate(runs))

        # The digest identifies the sample order of a loader that is resumed. It omits the tars' checksums and the clip
        # ids.
        digest = hashlib.sha256(json.dumps([(run.shape, run.file, run.samples) for run in runs]).encode()).hexdigest()
        sizes = tuple(run.samples for run in runs)
        self.join = _RunJoin(files, (CLIP_LAYER,), digest, blocks, sizes, gaps=current_shards, runs=runs)

        # The empty string stands for the checksum that a dataset had when reading began, which an export does not need.
        # `last_checksum` and `checked_at` describe the last poll.
        self.watch = _ExportWatcher(
            files.root, "", last_checksum=shard_list.checksum, gaps=current_shards, checked_at=time.time(), cache=cache
        )

        # Runs that were restored from a loader's state may name tars that have been rewritten since.
        self.watch.forget({run.sha256 for run in runs})
        # This flag of the base reader says that a loader's state must describe it even if no sample is skipped.
        self.is_named = True
        self.initialise_reading()

    @property
    def shapes(self) -> dict[ClipShape, tuple[int, ...]]:
        """The number of samples in each run, grouped by shape."""
        groups = groupby(self.join.runs, lambda run: run.shape)
        return {shape: tuple(run.samples for run in runs) for shape, runs in groups}

    def serialise_left_out(self) -> skipped.SkippedSamples:
        """Return the runs for a loader's state. They are the samples to read, whereas a dataset stores those to skip."""
        return {CLIP_LAYER: {"runs": json.dumps(self.join.runs)}}

    def draw_stand_ins(self, i: int) -> Iterator[int]:
        """Yield the other sample indices in the order in which they replace sample ``i``, those of its shape first."""
        index = int(i) % len(self)

        # The list holds the first index of each shape, and then the total. The last two arguments seed the order.
        yield from draw_replacements([0, *accumulate(map(sum, self.shapes.values()))], index, "stand-in", index)

    def read_sample(self, i: int) -> dict[str, Any]:
        """Read all fields of sample ``i`` from one version of the export."""
        while True:  # If another thread notices an update between two fields, they may be from different samples.
            shards_before = self.watch.gaps
            sample = super().read_sample(i)
            if shards_before is self.watch.gaps:
                return sample

    def open_shard(self, join: Any, number: int, open_tar: Any) -> OpenShard:
        """Open the tar of run ``number``. If the export no longer has it, return a shard that consists only of gaps."""
        if (run := join.runs[number]).file in join.gaps.shards:
            return super().open_shard(join, number, open_tar)

        # This shard has no clip ids, fields or tars, and the last argument marks all its rows as gaps.
        return OpenShard(number, (), {}, {}, {}, set(range(run.samples)))


class _Files(DatasetFiles):
    """Access to the files of an export, whose record is ``shards.json``."""

    record = SHARDS_NAME


class _CurrentShards(TakedownGaps):
    """One version of the export's list of shards. It takes the role that the list of takedowns has for a dataset."""

    def __init__(self, shard_list: ClipShardList) -> None:
        super().__init__()
        self.shards = {shard.file: shard for shard in shard_list.shards}
        self.is_complete = shard_list.complete

    def is_removed(self, key: str) -> bool:
        """Return whether ``key`` marks a sample that has left the export."""
        return key == GAP

    def locate(self, file: LayerFile) -> tuple[LayerFile, ...]:
        """Return the entry of a tar with its current size and checksums, as a tuple of one."""
        return (file.model_copy(update=self.shards[file.file].model_dump(exclude={"shapes"})),)

    def make_block(self, number: int, run: ShardRun) -> BlockTars:
        """Describe a run as block ``number`` of a dataset, which is the form that the base reader expects.

        The block's ``bytes`` are the run's proportion of the tar. :meth:`locate` later supplies the tar's real values.
        """
        nbytes = shard.bytes * run.samples // shard.samples if (shard := self.shards.get(run.file)) else 0
        hashes = {"sha256": run.sha256, "index_sha256": run.sha256}
        file = LayerFile(part=number, layer=CLIP_LAYER, file=run.file, samples=run.samples, bytes=nbytes, **hashes)
        return BlockTars({CLIP_LAYER: file}, file)

    def name_samples(self, run: ShardRun, files: DatasetFiles) -> ShardRun:
        """Return ``run`` with its clip ids filled in from the tar's index, or unchanged if the index is damaged."""
        with suppress(DamageError):  # The damage is reported when a sample is read.
            index = files.read_index(*self.locate(self.make_block(0, run).base))
            return run._replace(ids=" ".join(self.list_samples(run, parse_rows(index, ()).keys)))
        return run

    def list_samples(self, run: ShardRun, keys: Sequence[str]) -> tuple[str, ...]:
        """Return the clip ids of ``run``, with ``GAP`` for each sample that is gone, given the current tar's ``keys``."""
        # A tar holds its samples grouped by shape, in the order of its `shapes`, which gives the shape of each key.
        shapes = (shape for shape, count in self.shards[run.file].shapes for _ in range(count))
        ids_of_shape = {key: key for key, shape in zip(keys, shapes, strict=True) if shape == run.shape}

        # A run without recorded ids takes the first samples of its shape, and is padded with gaps if there are too few.
        run_ids = run.ids.split() or [*ids_of_shape, *[GAP] * run.samples][: run.samples]
        return tuple(ids_of_shape.get(key, GAP) for key in run_ids)


@dataclass(frozen=True, kw_only=True)
class _RunJoin(Join):
    """The reader's list of samples, in which each run is one block."""

    gaps: _CurrentShards
    runs: tuple[ShardRun, ...]

    def list_samples(self, block: BlockTars, rows: Mapping[str, LayerRows]) -> tuple[str, ...]:
        """Return the clip ids of the run that ``block`` stands for, with ``GAP`` for each sample that is gone."""
        return self.gaps.list_samples(self.runs[block.base.part], rows[CLIP_LAYER].keys)


class _ExportWatcher(TakedownWatcher):
    """Polls ``shards.json`` for updates of the export."""

    gaps: _CurrentShards

    def read_with_retry[T](self, read: Callable[[TakedownGaps], T]) -> T:
        """Call ``read``, and retry if it finds damage while the export is being updated.

        A rewritten tar is listed only once the whole update has finished, so until then it looks damaged.

        Raises:
            UserError: If the update does not finish within :data:`_UPDATE_TIMEOUT_S`.
        """
        for _ in range(_UPDATE_TIMEOUT_S // _POLL_INTERVAL_S):
            shards_before = self.gaps
            try:
                return super().read_with_retry(read)
            except DamageError:
                # The damage is real if no update has happened during the read, and none is in progress.
                if shards_before is self.gaps and shards_before.is_complete:
                    raise
            time.sleep(_POLL_INTERVAL_S)
            self.refresh_if_stale(time.time() - _POLL_INTERVAL_S)
        raise UserError(
            f"the shards of {self.root} are unfinished; wait for the export command to finish, or run it again"
        )

    def forget(self, tars: set[str]) -> None:
        """Warn if any tar with one of these SHA-256 checksums has left the export, and delete its cached copy."""
        if outdated := tars - {shard.sha256 for shard in self.gaps.shards.values()}:
            logger.warning("%s was updated; clips that were removed from it are skipped", scrubbed(self.root))
            if self.cache is not None:
                self.cache.erase(outdated)

    def update(self) -> None:
        """Reload ``shards.json`` if it has changed, and evict the replaced tars from the cache."""
        # `seen` is the checksum that the shard list had at the last poll.
        if not origin.has_checksum(self.root, self.seen, SHARDS_NAME):
            data = origin.read_file(self.root, SHARDS_NAME)
            previous_shards = self.gaps
            shard_list = ClipShardList.from_bytes(data, Path(SHARDS_NAME), "run the export command again")
            self.gaps = _CurrentShards(shard_list)

            # `faults` are the errors that no update explained, and which therefore trigger no further poll. Forget
            # them.
            self.faults = set()
            self.seen = shard_list.checksum
            self.forget({shard.sha256 for shard in previous_shards.shards.values()})
