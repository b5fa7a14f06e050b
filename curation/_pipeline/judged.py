"""Opens the source of a row of the ledger, and only if it is still the file that was judged."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cached_property, lru_cache
from pathlib import Path
from typing import Any

import pyarrow as pa

from faceloom.curation._clock import StepClock
from faceloom.curation._cut.comparing import source_matches_sample
from faceloom.curation._pipeline.fetch import RESTORE, FetchError, SourceChangedError, _LastSourceCache
from faceloom.curation.config import CurationConfig, recorded_config
from faceloom.curation.footage.video import Probe, VideoError
from faceloom.curation.manifest.clips import Clip
from faceloom.shards._contents.clips import ClipTable
from faceloom.shards._side_tables.sources import MovedSources
from faceloom.shards._side_tables.stored_checksums import read_block_checksums
from faceloom.shards.dataset import DatasetRecord, index_path, tar_path
from faceloom.shards.index import DamageError, read_field, read_index
from faceloom.shards.schema import decode_field
from faceloom.storage.transfers import StorageConfig, current

COLUMNS = ("clip_id", "of_clip", "dataset", "source_key", "path", "audio_path", "outcome", "file_checksum")
"""Of the ledger: what :class:`SourceFinder` needs."""
_REMEMBERED = 32


@dataclass(frozen=True)
class _Traces:
    """What a row without a checksum has left in a block: the analysis of its ``clip``, and perhaps a ``sample``."""

    root: Path
    part: int
    clip: str
    sample: str | None
    crf: int

    def find_checksum(self) -> str | None:
        return _read_checksums(self.root, self.part).get(self.clip)

    def match(self, probed: Probe) -> bool:
        """False only if the sample has other pictures than ``probed``."""
        if self.sample is None:
            return True
        try:
            index = read_index(index_path(self.root, self.part))
            tar = tar_path(self.root, self.part)
            meta, video = (read_field(tar, index.entry(self.sample, name)) for name in ("meta.json", "video.mp4"))
        except (DamageError, KeyError):
            return True
        return source_matches_sample(probed, decode_field("meta.json", meta), video, self.crf)


@dataclass(frozen=True)
class CuratedSource:
    """A source, with today's paths in ``clip``, and what tells it from other files. Without that, any file is taken."""

    clip: Clip
    checksum: str | None = None
    traces: _Traces | None = None
    salvage: bool = False

    def find_checksum(self) -> str | None:
        """Released versions stored it only in the analysis."""
        return self.checksum or (self.traces.find_checksum() if self.traces else None)

    def probe(self, sources: _LastSourceCache, clock: StepClock) -> Probe:
        """Fetch and check the file. When all is read, call ``sources.refuse_changed``.

        Raises :class:`SourceChangedError` for another file, and the errors of :meth:`LocalSource.path` and of probing.
        """
        source = sources.open(self.clip)
        path = source.path(clock)
        with clock.step("probe"):
            then = self.find_checksum()
            now = source.read_checksum(clock)
            refusal = f"{self.clip.path} is not the file that was curated"
            if then:
                of_video, _, sources.judged_audio = then.partition("+")
                if now != of_video:
                    raise SourceChangedError(f"{refusal}: it has other bytes; {RESTORE}")
            probed = sources.probe(path, self.salvage)
            if not then and self.traces and not self.traces.match(probed):
                raise SourceChangedError(f"{refusal}: it has other pictures; {RESTORE}")
            return probed

    @contextmanager
    def open(self) -> Iterator[Probe]:
        """As :meth:`Opener.open`, for a source that is read only once."""
        with closing(SourceOpener(current().config, 1)) as opener, opener.open(self) as (probed, _):
            yield probed


class SourceFinder:
    """Finds the sources of the dataset ``root``, which was curated with ``config``. Make one for each command."""

    def __init__(self, root: Path, config: CurationConfig | None = None) -> None:
        self._root = root.absolute()
        self.moves = MovedSources(root)
        self._config = config or recorded_config(DatasetRecord.load(root).config)

    def find(self, rows: Sequence[Mapping[str, Any]], parts: Sequence[int | None]) -> list[CuratedSource]:
        """The source of each of these ``rows`` of the ledger, which are in the blocks ``parts``."""
        table = pa.Table.from_pylist(rows, pa.schema(dict.fromkeys(COLUMNS, pa.string())))
        return list(map(self.describe, self.moves.update_paths(table).to_pylist(), parts))

    def describe(self, row: Mapping[str, Any], part: int | None) -> CuratedSource:
        """The same for one row that has followed the ``moves`` already."""
        clip = Clip(row["dataset"], row["source_key"], row["path"], audio_path=row["audio_path"])
        traces = None
        if not row["file_checksum"] and part is not None:
            sample = row["clip_id"] if row["outcome"] == "kept" else None
            traces = _Traces(self._root, part, row["of_clip"] or row["clip_id"], sample, self._config.sample_video.crf)
        return CuratedSource(clip, row["file_checksum"], traces, self._config.video.salvage)


class DuplicateSources:
    """The files that the dataset ``root`` has rejected for having the bytes of another source. They can stand in for it."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def probe(self, judged: CuratedSource, sources: _LastSourceCache, clock: StepClock) -> Probe:
        """As :meth:`Judged.probe`. Only if that fails is the ledger read."""
        try:
            return judged.probe(sources, clock)
        except (VideoError, FetchError):
            for path in self._paths.get((judged.clip.dataset, judged.clip.source_key), ()):
                with suppress(VideoError, FetchError):
                    return replace(judged, clip=replace(judged.clip, path=path)).probe(sources, StepClock())
            raise

    @cached_property
    def _paths(self) -> dict[tuple[str, str], set[str]]:
        paths = defaultdict(set)
        moves = MovedSources(self._root)
        for _, rows in ClipTable(self._root).iter_blocks(["dataset", "source_key", "path", "duplicate_of"]):
            if "duplicate_of" in rows.column_names:
                for row in moves.update_paths(rows.filter(rows["duplicate_of"].is_valid())).to_pylist():
                    paths[row["dataset"], row["duplicate_of"]].add(row["path"])
        return paths


class SourceOpener:
    """Opens sources in turn. It keeps the last ``copies`` that were fetched, and the probes of more local files."""

    def __init__(self, storage: StorageConfig, copies: int) -> None:
        self._storage = storage
        self._copies = copies
        self._open: dict[str, _LastSourceCache] = {}  # the one that was used last comes last

    @contextmanager
    def open(self, judged: CuratedSource) -> Iterator[tuple[Probe, _LastSourceCache]]:
        """The source, and what adds its audio file. Raises like :meth:`Judged.probe`, also if it changes in the block."""
        path = judged.clip.path
        sources = self._open[path] = self._open.pop(path) if path in self._open else _LastSourceCache(self._storage)
        for older in list(self._open.values())[: -self._copies]:
            older.close()
        if len(self._open) > _REMEMBERED:
            del self._open[next(iter(self._open))]
        try:
            yield judged.probe(sources, StepClock()), sources
        except VideoError as error:
            error.args = (sources.scrub_message(str(error)),)
            raise
        finally:
            sources.refuse_changed()

    def close(self) -> None:
        """Remove the copies."""
        for sources in self._open.values():
            sources.close()


@lru_cache(maxsize=256)
def _read_checksums(root: Path, part: int) -> dict[str, str]:
    return {row["clip_id"]: row["source"] for row in read_block_checksums(root, part).to_pylist()}
