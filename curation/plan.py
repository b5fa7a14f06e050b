"""The plan of a curation run, which :func:`faceloom.curation.preflight.prepare` makes and ``run.py`` carries out."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from faceloom.curation.additions import Additions
from faceloom.curation.config import CurationConfig
from faceloom.curation.manifest.clips import Clip, Manifest
from faceloom.curation.pipeline.fetch import list_files
from faceloom.curation.planning.blocks import get_new_clip_seconds, map_block_sizes
from faceloom.curation.planning.revisions import hash_manifest_sources
from faceloom.curation.planning.segments import SplitManifest
from faceloom.shards.dataset import RECORD_NAME, DatasetRecord, LaterRun


@dataclass(frozen=True)
class CurationPlan:
    """The plan of a curation run: its entries, its settings and fingerprints, and the blocks that are already done.

    Attributes:
        out: The dataset folder.
        limit: The number of entries at the start of the manifest that are used, or None for all.
        record: The record that describes the dataset during this run.
        done: The numbers of the committed blocks.
    """

    config: CurationConfig
    manifest: Manifest
    out: Path
    limit: int | None
    record: DatasetRecord
    done: frozenset[int]
    to_fetch: tuple[str, ...]
    """The models that this machine lacks and that can be downloaded."""
    additions: Additions | None = None
    """The new entries, if the dataset has entries of earlier manifests or takedowns. If None, the whole manifest is used."""
    record_name: str = RECORD_NAME
    """The name of the file that holds ``record`` until the run is complete."""
    segments: SplitManifest | None = None
    """The split of long videos into segments, if ``video.piece_s`` is set. ``manifest`` and ``limit`` then refer to the
    segments.
    """
    earlier_record: DatasetRecord | None = None
    """The record that the dataset had when the run was planned, or None if the run starts afresh."""
    _given: Manifest | None = None
    """The manifest as the user passed it, before segments and revisions were applied."""
    missing_models: tuple[str, ...] = ()
    """One message per missing model, with how to get it. A plan with such messages can be shown, but not run."""
    later_run: LaterRun | None = None
    """This run's version, settings and fingerprints, if the dataset was begun with former algorithms and blocks are
    left to write. The record lists those blocks under it, and otherwise still describes the first run.
    """

    @property
    def original_manifest(self) -> Manifest:
        """The manifest as the user passed it, before segments and revisions were applied."""
        return self._given or self.manifest

    def clip_seconds_by_block(self) -> dict[int, NDArray[np.float64]]:
        """Return the duration of each entry of this manifest's blocks, by block number, or an empty dict without segments."""
        if self.segments is None:
            return {}
        return self._split_by_block(get_new_clip_seconds(self.segments, self.additions))

    def hash_sources_by_block(self) -> dict[int, NDArray[np.uint64]]:
        """Return the hash of each entry's source, by block number, or an empty dict without segments."""
        if self.segments is None or not len(self.segments.seconds):
            return {}
        sources = hash_manifest_sources(self.segments.manifest, len(self.segments.seconds))
        is_new = self.additions.is_new if self.additions else None
        return self._split_by_block(sources if is_new is None else sources[is_new])

    def _split_by_block[T: np.generic](self, values: NDArray[T]) -> dict[int, NDArray[T]]:
        """Divide an array with a value for each entry of this manifest's blocks, by block number."""
        block_sizes = map_block_sizes(self.record.manifest)
        block_ends = np.cumsum(list(block_sizes.values()), dtype=int)
        return dict(zip(block_sizes, np.split(values, block_ends), strict=False))

    @property
    def blocks_left(self) -> int:
        """The number of blocks that are not committed yet."""
        return self.record.manifest.blocks - len(self.done)

    @property
    def finished(self) -> bool:
        """Whether the dataset is complete and no block is left to process."""
        return self.record.complete and self.blocks_left == 0

    def blocks(self) -> Iterator[tuple[int, list[Clip]]]:
        """Yield the number and the entries of each block of this manifest that is not committed yet."""
        block_sizes = map_block_sizes(self.record.manifest)
        is_pending = np.repeat([number not in self.done for number in block_sizes], list(block_sizes.values())).astype(
            bool
        )
        clips = (
            self.manifest.iter_chosen_clips(is_pending) if self.additions is None else self.additions.new(is_pending)
        )
        for number, size in block_sizes.items():
            if number not in self.done and (block := list(islice(clips, size))):
                yield number, block

    def list_first_files(self) -> list[str]:
        """Return the files of the first entry that is left to process, or an empty list if there is none."""
        return next((list_files(clips[0]) for _, clips in self.blocks()), [])

    @property
    def never_written(self) -> list[int]:
        """The blocks of earlier manifests that were never written. Their entries, if still listed, are in later blocks."""
        return [block for block in range(len(self.record.manifest.earlier)) if block not in self.done]
