"""Reads the shards of an export by number. An update rewrites a tar under its name, and moves no clip to another."""

import hashlib
import json
import logging
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import accumulate, groupby
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from faceloom._opening.shapes import draw_replacements
from faceloom.errors import UserError
from faceloom.shards._format.clip_shards import CLIP_LAYER, SHARDS_NAME, ClipShape, ClipShardList
from faceloom.shards._reading import origin, skipped
from faceloom.shards._reading.files import DatasetFiles
from faceloom.shards._reading.gaps import GAP, TakedownGaps
from faceloom.shards._reading.join import FieldName, Join, Part
from faceloom.shards._reading.ranges import map_ahead
from faceloom.shards._reading.rows import LayerRows, parse_rows
from faceloom.shards._reading.watch import TakedownWatcher
from faceloom.shards.cache import ShardCache
from faceloom.shards.dataset import LayerFile
from faceloom.shards.index import DamageError
from faceloom.shards.reader import ShardedDataset, _OpenShard
from faceloom.storage.storage_errors import scrubbed

logger = logging.getLogger("faceloom.shards.reader")

_NAMED_SHARDS = 256
"""With more, reading all indexes would delay the start, and the ids would bloat a loader's state."""
_PATIENCE_S = 600
_PAUSE_S = 2
_T = TypeVar("_T")


class ShardRun(NamedTuple):
    """The wanted samples of one shape in one tar, as they were when the reader began."""

    shape: ClipShape
    file: str
    sha256: str
    samples: int
    ids: str = ""
    """With spaces between them. Without them, the samples are the first of that shape in today's tar."""


def list_runs(listed: ClipShardList) -> list[ShardRun]:
    """All samples of an export."""
    return [ShardRun(shape, each.file, each.sha256, count) for each in listed.shards for shape, count in each.shapes]


def restore_shard_runs(state: Mapping[str, Any]) -> list[ShardRun]:
    """What a loader began with; nothing if it read no export."""
    stored = state.get(skipped.LEFT_OUT_KEY, {}).get(CLIP_LAYER, {})
    return [ShardRun(tuple(shape), *rest) for shape, *rest in json.loads(stored.get("runs", "[]"))]


class ExportShardReader(ShardedDataset):
    """The ``runs`` of the export ``root``, by default all, sorted by shape. A sample that leaves it counts as taken down."""

    _join: "_Runs"

    def __init__(
        self,
        root: Path,
        listed: ClipShardList,
        runs: Sequence[ShardRun] | None,
        fields: Sequence[str],
        cache: ShardCache | None,
    ) -> None:
        if not fields or not set(fields) <= set(listed.fields):
            raise UserError(f"{root} has the fields {', '.join(listed.fields)}; you asked for {list(fields)}")
        self._names = {field: FieldName(CLIP_LAYER, field) for field in fields}
        self._fields = tuple(fields)
        files = _Files(root, cache)
        today = _Today(listed)
        if runs is None:
            runs = list_runs(listed)
            if len(listed.shards) <= _NAMED_SHARDS:
                runs = list(map_ahead(lambda run: today.name_samples(run, files), runs))
        runs = tuple(sorted(runs))
        parts = tuple(today.make_part(number, run) for number, run in enumerate(runs))
        digest = hashlib.sha256(json.dumps([(run.shape, run.file, run.samples) for run in runs]).encode()).hexdigest()
        sizes = tuple(run.samples for run in runs)
        self._join = _Runs(files, (CLIP_LAYER,), digest, parts, sizes, gaps=today, runs=runs)
        self._watch = _Watch(files.root, "", seen=listed.checksum, gaps=today, looked=time.time(), cache=cache)
        self._watch.forget({run.sha256 for run in runs})
        self._is_named = True
        self._initialise_reading()

    @property
    def shapes(self) -> dict[ClipShape, tuple[int, ...]]:
        """The sizes of the runs of each."""
        groups = groupby(self._join.runs, lambda run: run.shape)
        return {shape: tuple(run.samples for run in runs) for shape, runs in groups}

    def _serialise_left_out(self) -> skipped.SkippedSamples:
        return {CLIP_LAYER: {"runs": json.dumps(self._join.runs)}}

    def _draw_stand_ins(self, i: int) -> Iterator[int]:
        own = int(i) % len(self)
        yield from draw_replacements([0, *accumulate(map(sum, self.shapes.values()))], own, "stand-in", own)

    def _read_sample(self, i: int) -> dict[str, Any]:
        while True:  # if another thread notices an update between two fields, they may be of different samples
            today = self._watch.gaps
            sample = super()._read_sample(i)
            if today is self._watch.gaps:
                return sample

    def _open_shard(self, join: Any, number: int, open_tar: Any) -> _OpenShard:
        if (run := join.runs[number]).file in join.gaps.shards:
            return super()._open_shard(join, number, open_tar)
        return _OpenShard(number, (), {}, {}, {}, set(range(run.samples)))


class _Files(DatasetFiles):
    _record = SHARDS_NAME


class _Today(TakedownGaps):
    """One version of the list of shards."""

    def __init__(self, listed: ClipShardList) -> None:
        super().__init__()
        self.shards = {each.file: each for each in listed.shards}
        self.is_complete = listed.complete

    def is_removed(self, key: str) -> bool:
        return key == GAP

    def locate(self, file: LayerFile) -> tuple[LayerFile, ...]:
        return (file.model_copy(update=self.shards[file.file].model_dump(exclude={"shapes"})),)

    def make_part(self, number: int, run: ShardRun) -> Part:
        """Its ``bytes`` are the run's share of the tar. :meth:`locate` fills in the rest."""
        nbytes = shard.bytes * run.samples // shard.samples if (shard := self.shards.get(run.file)) else 0
        hashes = {"sha256": run.sha256, "index_sha256": run.sha256}
        file = LayerFile(part=number, layer=CLIP_LAYER, file=run.file, samples=run.samples, bytes=nbytes, **hashes)
        return Part({CLIP_LAYER: file}, file)

    def name_samples(self, run: ShardRun, files: DatasetFiles) -> ShardRun:
        with suppress(DamageError):  # it is reported when a sample is read
            index = files.read_index(*self.locate(self.make_part(0, run).base))
            return run._replace(ids=" ".join(self.list_samples(run, parse_rows(index, ()).keys)))
        return run

    def list_samples(self, run: ShardRun, keys: Sequence[str]) -> tuple[str, ...]:
        """The clip ids of ``run``, with gaps, from the ``keys`` of its tar."""
        shapes = (shape for shape, count in self.shards[run.file].shapes for _ in range(count))
        alike = {key: key for key, shape in zip(keys, shapes, strict=True) if shape == run.shape}
        wanted = run.ids.split() or [*alike, *[GAP] * run.samples][: run.samples]
        return tuple(alike.get(key, GAP) for key in wanted)


@dataclass(frozen=True, kw_only=True)
class _Runs(Join):
    """Each run is a part."""

    gaps: _Today
    runs: tuple[ShardRun, ...]

    def list_samples(self, part: Part, rows: Mapping[str, LayerRows]) -> tuple[str, ...]:
        return self.gaps.list_samples(self.runs[part.base.part], rows[CLIP_LAYER].keys)


class _Watch(TakedownWatcher):
    gaps: _Today

    def read_with_retry(self, read: Callable[[TakedownGaps], _T]) -> _T:
        """A rewritten tar is listed only when the whole update has ended, so a failed read waits for that."""
        for _ in range(_PATIENCE_S // _PAUSE_S):
            today = self.gaps
            try:
                return super().read_with_retry(read)
            except DamageError:
                if today is self.gaps and today.is_complete:
                    raise
            time.sleep(_PAUSE_S)
            self._refresh_if_stale(time.time() - _PAUSE_S)
        raise UserError(f"the shards of {self._root} are unfinished; wait for the export's command, or run it again")

    def forget(self, tars: set[str]) -> None:
        """Delete the cached copies of those ``tars``, given by sha256, that the export no longer has."""
        if old := tars - {each.sha256 for each in self.gaps.shards.values()}:
            logger.warning("%s was updated; clips that have left it are skipped", scrubbed(self._root))
            if self._cache is not None:
                self._cache._erase(old)

    def _update(self) -> None:
        if not origin.has_checksum(self._root, self._seen, SHARDS_NAME):
            data = origin.read_file(self._root, SHARDS_NAME)
            was = self.gaps
            listed = ClipShardList.from_bytes(data, Path(SHARDS_NAME), "run the export's command again")
            self.gaps, self._faults, self._seen = _Today(listed), set(), listed.checksum
            self.forget({each.sha256 for each in was.shards.values()})
