"""Reopen the source of a curated video, and refuse it if it is no longer the file that was curated.

A source is verified by the checksum in its ledger row, or by its :class:`SourceEvidence` if the row has none.

A :class:`LastSourceCache` fetches a source if it is remote, and keeps the latest copy and probe.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import pyarrow as pa

from faceloom.curation.clock import StepClock
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip
from faceloom.curation.pipeline.fetch import RESTORE, LastSourceCache
from faceloom.curation.pipeline.migrations.source_evidence import LedgerPlace, SourceEvidence
from faceloom.curation.stored_settings import recorded_config
from faceloom.shards.contents.ledger_table import LedgerTable
from faceloom.shards.dataset import DatasetRecord
from faceloom.shards.side_tables.sources import MovedSources
from faceloom.storage.transfers import StorageConfig, current
from faceloom.video.errors import FetchError, SourceChangedError, VideoError
from faceloom.video.probe import Probe

COLUMNS = ("clip_id", "of_clip", "dataset", "source_key", "path", "audio_path", "outcome", "file_checksum")
"""The ledger columns that :class:`SourceFinder` needs."""
_MAX_CACHED_SOURCES = 32
"""The number of sources whose probes a :class:`SourceOpener` remembers."""


@dataclass(frozen=True)
class CuratedSource:
    """The source of a curated video, and the means to verify it. Without a checksum or traces, any file is accepted.

    Attributes:
        clip: Names the source, with its current paths.
        checksum: The checksum in the ledger. That of a separate audio file follows after a ``+``.
        traces: Other evidence of the source's identity, for a row without a checksum.
        place: The video's ledger row, which has the size at which its frames were read.
    """

    clip: Clip
    checksum: str | None = None
    traces: SourceEvidence | None = None
    place: LedgerPlace | None = field(default=None, compare=False)

    def find_checksum(self) -> str | None:
        """Return the checksum from the ledger, or else from :attr:`traces`, or None."""
        return self.checksum or (self.traces.find_checksum() if self.traces else None)

    def probe(self, sources: LastSourceCache, clock: StepClock) -> Probe:
        """Fetch the file, verify it, and return its probe.

        Call ``sources.refuse_changed()`` when you have finished reading.

        The errors of :meth:`LocalSource.path` and of probing are passed on.

        Raises:
            SourceChangedError: If the file is not the one that was curated, or was curated without its crop.
        """
        source = sources.open(self.clip)
        path = source.path(clock)
        with clock.step("probe"):
            curated_checksum = self.find_checksum()
            current_checksum = source.read_checksum(clock)
            refusal = f"{self.clip.path} is not the file that was curated"

            # The audio file is verified later, by ``sources.with_audio``, against ``judged_audio``.
            if curated_checksum:
                video_checksum, _, sources.judged_audio = curated_checksum.partition("+")
                if current_checksum != video_checksum:
                    raise SourceChangedError(f"{refusal}: its checksum differs; {RESTORE}")
            probed = sources.probe(path)
            if self.place and self.place.ignored_crop(probed):
                raise SourceChangedError(
                    f"{self.clip.path} stores a crop, which was ignored when this dataset was built, so its samples may "
                    "show what the crop hides; build into a new folder, with --reuse to keep the other videos' analysis"
                )
            if not curated_checksum and self.traces and not self.traces.match(probed):
                raise SourceChangedError(f"{refusal}: its frames differ; {RESTORE}")
            return probed

    @contextmanager
    def open(self) -> Iterator[Probe]:
        """Fetch and verify the source, and yield its probe.

        Use :meth:`SourceOpener.open` for a source that is read repeatedly.
        """
        with closing(SourceOpener(current().config, 1)) as opener, opener.open(self) as (probed, _):
            yield probed


class SourceFinder:
    """Turns the ledger rows of a dataset into sources that can be opened. Create one for each command.

    Args:
        root: The dataset.
        config: The settings with which it was curated. By default, they are read from the dataset.
    """

    def __init__(self, root: Path, config: CurationConfig | None = None) -> None:
        self._root = root.absolute()
        self.moves = MovedSources(root)
        """The record of the sources that were moved or renamed since they were curated."""
        self._config = config or recorded_config(DatasetRecord.load(root).config)

    def find(self, rows: Sequence[Mapping[str, Any]], blocks: Sequence[int | None]) -> list[CuratedSource]:
        """Return the source of each ledger row, at its current path.

        Args:
            rows: Ledger rows with the :data:`COLUMNS`.
            blocks: The block of each row, or None if it is unknown.
        """
        table = pa.Table.from_pylist(rows, pa.schema(dict.fromkeys(COLUMNS, pa.string())))
        return list(map(self.describe, self.moves.update_paths(table).to_pylist(), blocks, strict=False))

    def describe(self, row: Mapping[str, Any], block: int | None) -> CuratedSource:
        """Return the source of one ledger row, given the number of its block.

        The row's paths must already be updated with :attr:`moves`.
        """
        clip = Clip(row["dataset"], row["source_key"], row["path"], audio_path=row["audio_path"])
        clip_id = row.get("of_clip") or row["clip_id"]
        traces = None
        if not row["file_checksum"] and block is not None:
            # Only a kept row has a sample. The row of a further sample names its input video in ``of_clip``, which is
            # null in the video's own row.
            sample = row["clip_id"] if row["outcome"] == "kept" else None
            traces = SourceEvidence(self._root, block, clip_id, sample, self._config.sample_video.crf)
        return CuratedSource(clip, row["file_checksum"], traces, LedgerPlace(self._root, block, clip_id))


class DuplicateSources:
    """The files that a dataset rejected for having the same bytes as another source. They can stand in for that source."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def probe(self, curated: CuratedSource, sources: LastSourceCache, clock: StepClock) -> Probe:
        """Fetch and verify a source, or else one of its duplicates, and return the probe.

        The ledger is read only if :meth:`CuratedSource.probe` fails for the source itself. If no duplicate works
        either, the original error is raised.
        """
        try:
            return curated.probe(sources, clock)
        except VideoError, FetchError:
            for path in self._duplicate_paths.get((curated.clip.dataset, curated.clip.source_key), ()):
                with suppress(VideoError, FetchError):
                    return replace(curated, clip=replace(curated.clip, path=path)).probe(sources, StepClock())
            raise

    @cached_property
    def _duplicate_paths(self) -> dict[tuple[str, str], set[str]]:
        """The current paths of the duplicates of each source, keyed by its dataset name and source key."""
        paths = defaultdict(set)
        moves = MovedSources(self._root)
        for _, rows in LedgerTable(self._root).iter_blocks(["dataset", "source_key", "path", "duplicate_of"]):
            if "duplicate_of" in rows.column_names:
                for row in moves.update_paths(rows.filter(rows["duplicate_of"].is_valid())).to_pylist():
                    paths[row["dataset"], row["duplicate_of"]].add(row["path"])
        return paths


class SourceOpener:
    """Opens curated sources one after another, and caches the recent ones.

    Args:
        copies: The number of most recent sources whose fetched copies are kept. The probes of more local files are
            remembered.
    """

    def __init__(self, storage: StorageConfig, copies: int) -> None:
        self._storage = storage
        self._copies = copies
        self._caches: dict[str, LastSourceCache] = {}
        """The cache of each recent source by path, with the most recently used one last."""

    @contextmanager
    def open(self, judged: CuratedSource) -> Iterator[tuple[Probe, LastSourceCache]]:
        """Fetch and verify a source. Yield its probe, and the cache whose ``with_audio`` attaches its audio file.

        The errors of :meth:`CuratedSource.probe` are passed on.

        Raises:
            SourceChangedError: If the file is not the curated one, or changes during the ``with`` block.
        """
        path = judged.clip.path

        # Move this source to the end, as the most recently used. Closing an older cache releases its copy, but keeps
        # its probe.
        sources = self._caches[path] = (
            self._caches.pop(path) if path in self._caches else LastSourceCache(self._storage)
        )
        for older_cache in list(self._caches.values())[: -self._copies]:
            older_cache.close()
        if len(self._caches) > _MAX_CACHED_SOURCES:
            del self._caches[next(iter(self._caches))]
        try:
            yield judged.probe(sources, StepClock()), sources
        except VideoError as error:
            error.args = (sources.scrub_message(str(error)),)
            raise
        finally:
            sources.refuse_changed()

    def close(self) -> None:
        """Release all fetched copies."""
        for sources in self._caches.values():
            sources.close()
