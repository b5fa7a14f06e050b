"""Find what an earlier build has stored for a video, so that its analysis and its samples need not be computed again.

A block has one ledger file, or *fragment*, and one tar file, whose *index* says where each field of each sample lies. A
*fingerprint* is a hash of the settings and models behind one group of a sample's fields.
"""

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import lru_cache
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from faceloom.curation.additions import clip_ids_to_uint64
from faceloom.curation.analysis.store.tables import SEGMENTS
from faceloom.curation.ledger import manifest_rows, read_fragments
from faceloom.curation.manifest.clips import IDENTITY_COLUMNS, Clip, make_id
from faceloom.curation.pipeline.migrations.carried_samples import CarriedSample
from faceloom.curation.pipeline.migrations.source_evidence import was_analysed_uncropped
from faceloom.curation.pipeline.reuse_tally import VideoReuse
from faceloom.errors import UserError
from faceloom.shards.dataset import DatasetRecord, index_path, ledger_path, tar_path
from faceloom.shards.decisions.decisions import ReviewDecision
from faceloom.shards.decisions.places import list_committed_blocks
from faceloom.shards.index import DamageError, LayerIndex, read_field, read_index
from faceloom.shards.schema import BASE_LAYER
from faceloom.shards.side_tables.analysis import AnalysisError, BlockAnalysis, VideoTables, list_analysed_blocks
from faceloom.storage.location import location
from faceloom.storage.transfers import StorageConfig, attempts
from faceloom.storage.whole_files import read_bytes
from faceloom.video.probe import Probe

_FINGERPRINT_GROUPS_BY_FIELD = {
    "video.mp4": (),
    "meta.json": (),
    "landmarks.u16.npy": (),
    "flow.npy": ("flow",),
    "flow_pairs.npy": ("flow",),
    "face.jpg": ("face",),
    "reference.jpg": ("face",),
    "face_tokens.npy": ("face", "face_tokens"),
}
"""The sample fields that a new build can reuse, each with the groups whose fingerprints must match for that."""


@dataclass(frozen=True, eq=False)
class ReusableAnalysis:
    """An index of the videos whose analysis an earlier build has stored.

    Attributes:
        root: The earlier dataset.
        ids: The ids of its N analysed videos as integers, in ascending order.
        blocks: The block of each of these videos, ``[N]``.
        fingerprints: The dataset's fingerprints, by group.
    """

    root: str
    ids: NDArray[np.uint64]
    blocks: NDArray[np.int32]
    fingerprints: Mapping[str, str]
    indexes: Mapping[int, str]
    """The sha256 of each block's tar index, if the dataset is complete."""
    latest_ids: Mapping[str, str]
    """The latest id of each video that was processed again, keyed by its id without a revision."""
    reusable_groups: frozenset[str] = frozenset()
    """The groups of fields that the new build makes in the same way. :meth:`for_build` sets this."""
    trims: Mapping[str, Sequence[ReviewDecision]] = field(default_factory=dict)
    """The windows that reviewers have trimmed by hand, keyed by the video's id without a revision."""
    carried_samples: Mapping[str, Sequence[CarriedSample]] = field(default_factory=dict)
    """The stored samples that take the place of a video's automatically chosen windows, with the same keys."""
    other_builds: tuple["ReusableAnalysis", ...] = ()
    """Further builds, for the videos that this one lacks."""

    @classmethod
    def from_datasets(cls, dataset: Path, *others: Path) -> "ReusableAnalysis":
        """Index the analysed videos of ``dataset`` by reading its ledger. The ``others`` serve as fallbacks, in order.

        Raises:
            UserError: If a ledger fragment cannot be read.
        """
        # Use the blocks that have both a stored analysis and a ledger fragment, which marks a block as finished.
        blocks = sorted(set(list_analysed_blocks(dataset)).intersection(list_committed_blocks(dataset)))
        record = DatasetRecord.load(dataset)
        ids_by_block = []
        revised = {}

        # A video's further samples have rows too, which name the video in ``of_clip``, and which ``manifest_rows``
        # drops. The identity columns are those from which an id is computed. They are needed to find a revised video's
        # original id.
        columns = ["clip_id", "of_clip", *(IDENTITY_COLUMNS if record.revisions else ())]
        for rows in map(manifest_rows, read_fragments([ledger_path(dataset, block) for block in blocks], columns)):
            ids_by_block.append(clip_ids_to_uint64(rows["clip_id"].to_pylist()))
            if "revision" not in rows.column_names:
                continue
            for row in rows.filter(pc.is_valid(rows["revision"])).to_pylist():
                revised[make_id(**{name: row[name] for name in IDENTITY_COLUMNS if name != "revision"})] = row[
                    "clip_id"
                ]

        ids = np.concatenate([np.empty(0, np.uint64), *ids_by_block])
        order = np.argsort(ids)
        block_numbers = np.repeat(np.array(blocks, np.int32), [*map(len, ids_by_block)])

        # Groups of fields may have tar files of their own, called layers. Reusable fields are read from the base layer.
        indexes = {file.part: file.index_sha256 for file in record.shards if file.layer == BASE_LAYER}
        return cls(
            str(dataset.absolute()),
            ids[order],
            block_numbers[order],
            dict(record.fingerprints),
            indexes,
            revised,
            other_builds=tuple(map(cls.from_datasets, others)),
        )

    @classmethod
    def from_trims(cls, trims: Mapping[str, Sequence[ReviewDecision]]) -> "ReusableAnalysis":
        """Create an empty index that only carries reviewers' trims, for a run that applies them and reuses no analysis."""
        return cls("", np.empty(0, np.uint64), np.empty(0, np.int32), {}, {}, {}, trims=trims)

    def for_build(self, fingerprints: Mapping[str, str]) -> "ReusableAnalysis":
        """Return a copy that knows which groups of fields a new build with these fingerprints can reuse."""
        matching_groups = frozenset(group for group, _ in fingerprints.items() & self.fingerprints.items())
        return replace(
            self,
            reusable_groups=matching_groups,
            other_builds=tuple(other.for_build(fingerprints) for other in self.other_builds),
        )

    def choose_build(self, clip: Clip) -> "ReusableAnalysis":
        """Return the first of this build and its fallbacks that has analysed ``clip``, or this build if none has."""
        return next(
            (
                build
                for build in (self, *self.other_builds)
                if build.block_of(build.get_latest_clip_id(clip)) is not None
            ),
            self,
        )

    def get_latest_clip_id(self, clip: Clip) -> str:
        """Return the id of the video's latest revision in the earlier build, or its id without a revision if it has none."""
        base_id = replace(clip, revision=None).clip_id
        return self.latest_ids.get(base_id, base_id)

    def block_of(self, clip_id: str) -> int | None:
        """Return the number of the block that has the video, or None if no block with a stored analysis has it."""
        numeric_id = clip_ids_to_uint64([clip_id])[0]
        position = int(np.searchsorted(self.ids, numeric_id))
        return int(self.blocks[position]) if position < len(self.ids) and self.ids[position] == numeric_id else None

    def find(self, clip: Clip, source: str, probed: Probe | None = None) -> tuple[VideoTables, VideoReuse]:
        """Load the stored analysis of ``clip``.

        Args:
            source: The checksum that the video's file has now.
            probed: The file's properties. The source counts as changed if it was analysed without the crop that it
                stores.

        Returns:
            The analysis tables under the video's current id, and a report. The tables are empty if nothing can be
            reused. The report then says so if the analysis is damaged or the source has changed.
        """
        block = self.block_of(clip_id := self.get_latest_clip_id(clip))
        try:
            tables = {} if block is None else _open_block_analysis(self, block).read_clip_tables(clip_id)
        except AnalysisError as error:
            return {}, VideoReuse(damage=str(error))

        # This table has a row for each segment, with the checksum that the source had then.
        if SEGMENTS.name in tables and set(tables[SEGMENTS.name]["source"].to_pylist()) != {source}:
            return {}, VideoReuse(changed=True)
        if probed and SEGMENTS.name in tables and was_analysed_uncropped(tables[SEGMENTS.name], probed):
            return {}, VideoReuse(changed=True)
        renamed_tables = {
            name: rows.set_column(0, "clip_id", pa.repeat(clip.clip_id, len(rows))) for name, rows in tables.items()
        }
        return renamed_tables, VideoReuse()

    def read_reusable_fields(self, clip_id: str, storage: StorageConfig, sample: str) -> dict[str, bytes]:
        """Return the encoded fields of an earlier sample that the new build can reuse. Unreadable fields are left out.

        Args:
            clip_id: The id of the input video in the earlier build.
            sample: The id of a sample that was extracted from that video.
        """
        block = self.block_of(clip_id)
        fields = {}
        with attempts(storage):
            if block is None or (index := _load_block_index(self, block)) is None:
                return {}
            tar = tar_path(location(self.root), block)
            for name in (
                name for name, groups in _FINGERPRINT_GROUPS_BY_FIELD.items() if self.reusable_groups.issuperset(groups)
            ):
                with suppress(KeyError, DamageError, OSError, UserError):
                    fields[name] = read_field(tar, index.entry(sample, name))
        return fields


@lru_cache(maxsize=1)
def _load_block_index(earlier: ReusableAnalysis, block: int) -> LayerIndex | None:
    """Load the tar index of a block.

    Return None if it is damaged, or if it belongs to another dataset, to which the fingerprints would not apply.
    """
    path = index_path(location(earlier.root), block)
    try:
        # An unfinished dataset has recorded no hashes yet, so its index is accepted as it is.
        is_expected_index = earlier.indexes.get(block) in (None, hashlib.sha256(read_bytes(path)).hexdigest())
        return read_index(path) if is_expected_index else None
    except DamageError, OSError, UserError:
        return None


@lru_cache(maxsize=1)
def _open_block_analysis(earlier: ReusableAnalysis, block: int) -> BlockAnalysis:
    """Open the stored analysis of a block.

    The last one is cached, because a worker's next video is often in the same block.
    """
    return BlockAnalysis(location(earlier.root), block)
